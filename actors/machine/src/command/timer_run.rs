//! Starts a run of a due repeating timer. See [`crate::rule::repeating_timer`].

use abide_model::timer::TimerRun;
use abide_model::view::ReadError;

use crate::rule::repeating_timer;
use crate::txn::Txn;

pub(super) fn apply(txn: &mut Txn<'_>, command: TimerRun) -> Result<(), ReadError> {
    repeating_timer::start_run(txn, command)
}
