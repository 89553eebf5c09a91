//! Dispatches commands. Each command has its own file.

mod activate;
mod append;
mod attempt_failed;
mod control;
mod deliver;
mod erasure;
mod feed;
mod fire_timers;
mod handover;
mod import;
mod index;
mod ingest;
mod invoke;
mod leader_start;
mod letter;
mod meta;
mod occupy;
mod outbox_ack;
mod schedule;
mod signal;
mod timer_run;
mod turn;

use abide_model::command::{Body, Command};
use abide_model::id::PartitionId;
use abide_model::view::ReadError;

use crate::txn::Txn;

pub(crate) fn apply(txn: &mut Txn<'_>, command: Command) -> Result<(), ReadError> {
    let request = command.request;
    match command.body {
        Some(Body::LeaderStart(start)) => leader_start::apply(txn, &start),
        Some(Body::Meta(order)) => meta::apply(txn, request, order),
        Some(_) if txn.partition() == PartitionId::META => {
            meta::refuse_other(txn, request);
            Ok(())
        }
        Some(Body::Invoke(invoke)) => invoke::apply(txn, request, *invoke),
        Some(Body::Turn(turn)) => turn::apply(txn, request, turn),
        Some(Body::Append(append)) => append::apply(txn, append),
        Some(Body::AttemptFailed(failed)) => attempt_failed::apply(txn, request, failed),
        Some(Body::Signal(signal)) => signal::apply(txn, request, signal),
        Some(Body::Control(control)) => control::apply(txn, request, &control),
        Some(Body::FireTimers(_)) => fire_timers::apply(txn),
        Some(Body::TimerRun(run)) => timer_run::apply(txn, *run),
        Some(Body::Occupy(command)) => occupy::apply(txn, request, &command),
        Some(Body::Deliver(delivery)) => deliver::apply(txn, delivery),
        Some(Body::OutboxAck(ack)) => outbox_ack::apply(txn, ack),
        Some(Body::Letter(order)) => letter::apply(txn, request, &order),
        Some(Body::Schedule(order)) => schedule::apply(txn, request, *order),
        Some(Body::Erasure(order)) => erasure::apply(txn, request, *order),
        Some(Body::Import(order)) => import::apply(txn, request, order),
        Some(Body::Feed(order)) => feed::apply(txn, request, order),
        Some(Body::Ingest(batch)) => ingest::apply(txn, request, *batch),
        Some(Body::Handover(order)) => handover::announce(txn, &order),
        Some(Body::Relay(relay)) => handover::relay(txn, request, *relay),
        Some(Body::Yield(order)) => handover::end(txn, *order),
        Some(Body::Activate(row)) => activate::apply(txn, &row),
        Some(Body::NameBuild(named)) => activate::name(txn, named.build),
        Some(Body::Index(order)) => {
            index::apply(txn, request, *order);
            Ok(())
        }
        // Skipping a command of a newer build would make replicas diverge.
        None => {
            Err(ReadError("a command in the log is of a kind this build does not know: start the newer build".into()))
        }
    }
}
