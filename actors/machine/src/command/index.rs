//! Adds or drops an index. See [`crate::rule::index`].

use abide_model::effect::Effect;
use abide_model::index::IndexCommand;

use crate::rule;
use crate::txn::Txn;

pub(super) fn apply(txn: &mut Txn<'_>, request: u64, command: IndexCommand) {
    let answer = rule::index::carry_out(txn, command);
    txn.emit(Effect::Answered { request, answer });
}
