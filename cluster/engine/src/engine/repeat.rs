//! Prepares the record of an order that runs an ended invocation again.
//!
//! The proposer only reads: it finds the invocation's end, its earlier repeats and its dead letter. The machine compares
//! and writes the [record](abide_model::repeat), so an outdated read causes a refusal and never a second run.

use std::ops::ControlFlow;

use abide_api::{Finish, Invocation};
use abide_inspect::LetterSearch;
use abide_macros::boxed;
use abide_model::id::InvocationId;
use abide_model::level;
use abide_model::repeat::{EndedInvocation, Repeat, receipt_key};
use abide_model::table::{Completions, Receipts};
use abide_model::view::{RawView, View as _};
use bytes::Bytes;

use super::Engine;
use crate::request::EngineError;

/// The most repeats that a search for the latest one follows. After a longer chain, an order is refused with the id of
/// a later repeat, which the operator can run again instead.
const CHAIN_MAX: usize = 64;

impl Engine {
    /// Returns the invocation that last repeated `invocation`. Its document has that only if its result is retained.
    #[boxed]
    pub async fn repeat_of(&self, invocation: &Invocation) -> Result<Option<InvocationId>, EngineError> {
        let (Ok(id), Some(ended_at)) = (invocation.id.parse(), invocation.completed_at) else { return Ok(None) };
        if invocation.expires_at.is_some() {
            return Ok(invocation.repeated_as.as_deref().and_then(|repeat| repeat.parse().ok()));
        }
        let key = receipt_key(id, ended_at.0.0);
        let receipt =
            self.0.reader.inspect(self.0.router.partition(id), move |view| view.get::<Receipts>(&key)).await?;
        Ok(receipt.and_then(|receipt| receipt.invocation()))
    }

    /// Follows the repeats of the repeat `first`, and returns the last one.
    #[boxed]
    pub async fn latest_repeat(&self, first: InvocationId) -> Result<InvocationId, EngineError> {
        let mut latest = first;
        for _ in 1..CHAIN_MAX {
            let Some(ended) = self.find_ended(latest).await? else { break };
            let Some(next) = self.repeat_of(&ended).await? else { break };
            latest = next;
        }
        Ok(latest)
    }

    /// Returns the repeat that an order for `id` records, or `None` below [`level::RECORDED_REPEATS`].
    ///
    /// `again` is the latest repeat that the operator has seen and confirmed.
    #[boxed]
    pub async fn plan_repeat(
        &self,
        id: InvocationId,
        again: Option<InvocationId>,
    ) -> Result<Option<Box<Repeat>>, EngineError> {
        if !self.cluster().level().has(level::RECORDED_REPEATS) {
            return Ok(None);
        }
        // The machine decides even if the order must fail, because its idempotency key may already have an answer.
        let unconfirmed = |original| Ok(Some(Box::new(Repeat { original, superseded: None })));
        let Some(ended) = self.find_ended(id).await? else {
            return unconfirmed(EndedInvocation { id: binary(id), ..EndedInvocation::default() });
        };
        let mut original = self.with_letter(id, &ended).await?;

        let (Some(again), Some(first)) = (again, self.repeat_of(&ended).await?) else { return unconfirmed(original) };
        if self.latest_repeat(first).await? != again {
            return unconfirmed(original);
        }
        original.repeated_as = binary(first);

        let mut superseded = None;
        if let Some(latest) = self.find_ended(again).await? {
            superseded = Some(self.with_letter(again, &latest).await?);
        }
        Ok(Some(Box::new(Repeat { original, superseded })))
    }

    /// Like [`Engine::control`], but a restart confirms any earlier repeat. A test means each order that it gives.
    #[cfg(feature = "testing")]
    #[boxed]
    pub async fn control_confirmed(
        &self,
        id: InvocationId,
        order: super::Order,
    ) -> Result<abide_model::effect::Answer, EngineError> {
        let mut again = None;
        if matches!(order, super::Order::Restart { .. })
            && let Some(ended) = self.find_ended(id).await?
            && let Some(first) = self.repeat_of(&ended).await?
        {
            again = Some(self.latest_repeat(first).await?);
        }
        self.control_once(id, order, None, again).await
    }

    /// Returns the document of an ended invocation, from the tables or from any node's memory.
    async fn find_ended(&self, id: InvocationId) -> Result<Option<Invocation>, EngineError> {
        let read =
            move |view: &dyn RawView| Ok(view.get::<Completions>(&id)?.map(|row| abide_inspect::completed(id, row)));
        if let Some(stored) = self.0.reader.inspect(self.0.router.partition(id), read).await? {
            return Ok(Some(stored));
        }
        let found = self.search().describe_with_recent(id).await?;
        Ok(found.map(|details| details.summary).filter(|invocation| invocation.completed_at.is_some()))
    }

    /// Describes the ended invocation `id` for the machine, with the number of its dead letter.
    async fn with_letter(&self, id: InvocationId, invocation: &Invocation) -> Result<EndedInvocation, EngineError> {
        let service = invocation.target_service_name.clone();
        let ended_at = invocation.completed_at.map_or(0, |at| at.0.0);
        let mut letter = None;
        if invocation.completion_result == Some(Finish::Failure) {
            letter = self.find_letter(id, LetterSearch::new(service.clone(), id, ended_at)).await?;
        }
        Ok(EndedInvocation { id: binary(id), ended_at, repeated_as: Bytes::new(), service, letter })
    }

    async fn find_letter(&self, id: InvocationId, mut search: LetterSearch) -> Result<Option<u64>, EngineError> {
        let partition = self.0.router.partition(id);
        loop {
            match self.0.reader.inspect(partition, move |view| search.step(view)).await? {
                ControlFlow::Break(number) => return Ok(number),
                ControlFlow::Continue(rest) => search = rest,
            }
        }
    }
}

fn binary(id: InvocationId) -> Bytes {
    Bytes::copy_from_slice(&id.to_bytes())
}
