//! Creates or drops a feed. See [`crate::rule::feed`].

use abide_model::effect::Effect;
use abide_model::feed::FeedCommand;
use abide_model::view::ReadError;

use crate::rule;
use crate::txn::Txn;

pub(super) fn apply(txn: &mut Txn<'_>, request: u64, command: FeedCommand) -> Result<(), ReadError> {
    let answer = rule::feed::carry_out(txn, command)?;
    txn.emit(Effect::Answered { request, answer });
    Ok(())
}
