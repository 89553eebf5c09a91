//! Batches of the client inside the process.

use abide_sdk::client::{Accepted, OutgoingRequest, TransportError};
use bytes::Bytes;

use super::{LocalTransport, acceptance, result};
use crate::engine::{Delivery, ItemAnswer, ItemError, ItemRequest};
use crate::request::client_error::refused;

impl LocalTransport {
    pub(super) async fn batch<T>(
        &self,
        requests: Vec<OutgoingRequest>,
        delivery: Delivery,
        convert: impl Fn(ItemAnswer) -> Result<T, TransportError>,
    ) -> Vec<Result<T, TransportError>> {
        self.engine.follower_starts().wait(&requests).await;
        let mut items = Vec::with_capacity(requests.len());
        let admit = |request| {
            self.check_request(&request)?;
            items.push(ItemRequest { invoke: self.request(request), retry_age: None });
            Ok(())
        };
        let checks: Vec<Result<(), TransportError>> = requests.into_iter().map(admit).collect();
        let mut outcomes = self.engine.batch_outcomes(items, delivery).await.into_iter();
        let mut next = |()| convert(outcomes.next().expect("each item has an outcome").map_err(item_refused)?);
        checks.into_iter().map(|check| check.and_then(&mut next)).collect()
    }
}

pub(super) fn output(answer: ItemAnswer, reads_causes: bool) -> Result<Bytes, TransportError> {
    let ItemAnswer::Completed(completion) = answer else { unreachable!("a call ends with a completion") };
    result(completion.outcome, reads_causes)
}

pub(super) fn accepted(answer: ItemAnswer) -> Result<Accepted, TransportError> {
    let ItemAnswer::Accepted(accepted) = answer else { unreachable!("a send ends with its acceptance") };
    Ok(acceptance(accepted))
}

fn item_refused(error: ItemError) -> TransportError {
    match error {
        ItemError::Engine(error) => refused(None, error),
        ItemError::Refused { refusal, invocation } => refused(Some(invocation), refusal.into()),
        ItemError::HeldBack => TransportError::Overloaded { message: error.to_string(), retry_after: None },
        ItemError::RetryTooLate => TransportError::OutcomeUnknown { id: None, message: error.to_string() },
    }
}
