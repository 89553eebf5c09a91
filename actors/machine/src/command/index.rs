//! Adds or drops an index. See [`crate::rule::index`].

use abide_model::effect::Effect;
use abide_model::index::IndexOrder;

use crate::rule;
use crate::txn::Txn;

pub(super) fn apply(txn: &mut Txn<'_>, request: u64, order: IndexOrder) {
    let answer = rule::index::carry_out(txn, order);
    txn.emit(Effect::Answered { request, answer });
}
