//! Repeats the unfinished items of a batch after a crash.

use abide_sdk::client::{Accepted, AcceptedStatus, BoxFuture, OutgoingRequest, Transport, TransportError};
use bytes::Bytes;
use futures_util::FutureExt as _;

use super::WorldTransport;
use crate::client::LocalTransport;

type ItemResults<T> = Vec<Result<T, TransportError>>;

impl WorldTransport {
    pub(super) async fn batch_of_calls(&self, mut requests: Vec<OutgoingRequest>) -> ItemResults<Bytes> {
        let new = self.make_all_repeatable(&mut requests).await;
        let mut results = self.repeat_batch(&requests, LocalTransport::call_batch).await;
        for position in new {
            // The retry of a new run conflicts with its own first attempt.
            if let Some(run) = self.workflow(&requests[position])
                && matches!(results[position], Err(TransportError::Rejected { code: 409, .. }))
            {
                results[position] = self.attach(run).await;
            }
        }
        results
    }

    pub(super) async fn batch_of_sends(&self, mut requests: Vec<OutgoingRequest>) -> ItemResults<Accepted> {
        let new = self.make_all_repeatable(&mut requests).await;
        let mut results = self.repeat_batch(&requests, LocalTransport::send_batch).await;
        for position in new {
            // The test sent the request only once, so hide the duplicate that a retry caused.
            if let Ok(accepted) = &mut results[position] {
                accepted.status = AcceptedStatus::Accepted;
            }
        }
        results
    }

    /// Returns the positions of the requests that cannot be duplicates of earlier ones.
    async fn make_all_repeatable(&self, requests: &mut [OutgoingRequest]) -> Vec<usize> {
        let mut runs = std::collections::HashSet::new();
        let mut new = Vec::new();
        for (position, request) in requests.iter_mut().enumerate() {
            let is_new = match self.workflow(request) {
                Some(run) => runs.insert(run) && self.is_known(run).await == Ok(false),
                None => self.make_repeatable(request),
            };
            new.extend(is_new.then_some(position));
        }
        new
    }

    async fn repeat_batch<T: Clone + Send + 'static>(
        &self,
        requests: &[OutgoingRequest],
        submit: for<'a> fn(&'a LocalTransport, Vec<OutgoingRequest>) -> BoxFuture<'a, ItemResults<T>>,
    ) -> ItemResults<T> {
        let ended = TransportError::Overloaded { message: "the world has ended".into(), retry_after: None };
        let mut results = vec![Err(ended); requests.len()];
        let mut open: Vec<usize> = (0..requests.len()).collect();
        loop {
            let incarnation = self.shared.incarnation();
            let items: Vec<_> = open.iter().map(|position| requests[*position].clone()).collect();
            let Ok((answers, _)) = self.ask(|transport| submit(transport, items.clone()).map(Ok).boxed()).await else {
                return results;
            };
            for (position, answer) in open.iter().zip(answers) {
                results[*position] = answer;
            }
            open.retain(|position| {
                matches!(
                    results[*position],
                    Err(TransportError::OutcomeUnknown { .. } | TransportError::Overloaded { .. })
                )
            });
            if open.is_empty() || self.shared.incarnation() == incarnation {
                return results;
            }
        }
    }
}
