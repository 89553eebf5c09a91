//! Idempotency keys for operators' orders. The partition that applies an order stores its [`Receipt`] in the same
//! command.

use abide_macros::boxed;
use abide_model::command::{Body, Control, Receipt};
use abide_model::effect::Answer;
use abide_model::id::{InvocationId, PartitionId};
use abide_model::table::Receipts;
use abide_model::view::View as _;

use super::{Engine, fresh_id};
use crate::request::EngineError;

/// An idempotency key for one kind of order and one subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OrderKey(InvocationId);

impl OrderKey {
    #[must_use]
    pub fn new(order: &str, subject: &str, key: &str) -> Self {
        // The length separates the subject from the key.
        Self(InvocationId::idempotent(order, Some(subject), &subject.len().to_string(), key))
    }

    pub(super) fn receipt(self, created: InvocationId) -> Box<Receipt> {
        Box::new(Receipt::new(self.0, created))
    }
}

impl Engine {
    /// Reserves a key for a batch of orders. Returns `false` if an earlier request has reserved it.
    #[boxed]
    pub async fn reserve(&self, key: OrderKey) -> Result<bool, EngineError> {
        let own = fresh_id(key.0.partition_key);
        let body = Body::Control(Control { receipt: Some(key.receipt(own)), ..Control::default() });
        Ok(!matches!(self.0.router.propose_at(own.partition_key, body).await?, Answer::Created(first) if first != own))
    }

    /// Returns whether [`Engine::reserve`] has reserved a key.
    #[boxed]
    pub async fn is_reserved(&self, key: OrderKey) -> Result<bool, EngineError> {
        Ok(self.created_with(Some(key), self.0.router.partition(key.0)).await?.is_some())
    }

    /// Returns the invocation that an earlier order with this key created in `partition`.
    pub(super) async fn created_with(
        &self,
        key: Option<OrderKey>,
        partition: PartitionId,
    ) -> Result<Option<InvocationId>, EngineError> {
        let Some(OrderKey(key)) = key.filter(|_| partition.0 < self.partitions()) else { return Ok(None) };
        Ok(self
            .0
            .reader
            .inspect(partition, move |view| view.get::<Receipts>(&key))
            .await?
            .and_then(|receipt| receipt.invocation()))
    }
}
