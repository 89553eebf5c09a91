//! Accepts an invocation from the ingress. See [`crate::rule::accept`].

use abide_model::command::Invoke;
use abide_model::view::ReadError;

use crate::rule::accept::{self, First};
use crate::txn::Txn;

pub(super) fn apply(txn: &mut Txn<'_>, request: u64, invoke: Invoke) -> Result<(), ReadError> {
    accept::accept(txn, request, invoke, First::Due)
}

#[cfg(test)]
mod tests;
