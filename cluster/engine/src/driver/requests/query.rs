//! Requests to a partition from the ingress, the admin API, local clients and other nodes.

use std::sync::Weak;

use abide_host::{Completion, Refusal, Responder};
use abide_model::command::{Body, Invoke};
use abide_model::effect::Answer;
use abide_model::erasure::KeySelection;
use abide_model::id::{InvocationId, PartitionId};
use abide_model::view::{RawView, ReadError};
use abide_storage::{IndexSnapshot, TableSnapshot};
use tokio::sync::oneshot;

use crate::request::{Accepted, Freshness};

/// Reads a partition's tables and answers the caller, or passes on the refusal. It runs on the driver thread, so it
/// must read a bounded number of rows.
pub(crate) type Inspection = Box<dyn FnOnce(Result<&dyn RawView, Refusal>) -> Result<(), ReadError> + Send>;

/// The indexes of a partition.
pub(crate) struct IndexView {
    pub(crate) rows: IndexSnapshot,
    /// The keys whose rows only await their removal.
    pub(crate) erased: Vec<KeySelection>,
    /// Empty unless the read is linear.
    pub(crate) unapplied: Vec<abide_inspect::UnappliedPart>,
}

/// Which copy of a send the leader received. `since` is an index that was applied before the first copy left.
#[derive(Debug)]
pub(crate) enum SendCopy {
    /// No other copy exists, or its sender knew no index.
    Unchecked,
    /// A forwarded first copy. If a retry may have overtaken it, it is dropped and `start_over` receives a newer index.
    First { since: u64, start_over: oneshot::Sender<u64> },
    /// With `retained`, the retention outlasts the retries, so the tables would still show an earlier copy.
    Retry { since: u64, retained: bool },
}

/// A request to the tables of a partition. An [`Invoke`] is boxed, because each move would copy about 500 bytes.
#[allow(clippy::large_enum_variant, reason = "every query is boxed as a whole")]
pub(crate) enum Query {
    /// Accepts an invocation and answers with its result. See [`abide_host::DirectCall::leadership`].
    Call { partition: PartitionId, invoke: Box<Invoke>, leadership: Option<u64>, responder: Responder },
    /// Accepts an invocation and answers once it is committed.
    Send {
        partition: PartitionId,
        invoke: Box<Invoke>,
        copy: SendCopy,
        responder: oneshot::Sender<Result<Accepted, Refusal>>,
    },
    /// Waits for an invocation's result.
    Attach { partition: PartitionId, id: InvocationId, responder: Responder },
    /// Returns an invocation's result, if it has one.
    Output { partition: PartitionId, id: InvocationId, responder: oneshot::Sender<Result<Option<Completion>, Refusal>> },
    /// Retries a call that may have run. `since` is an index that was applied before its first copy left.
    Again { partition: PartitionId, invoke: Box<Invoke>, since: u64, responder: Responder },
    /// The first copy of a forwarded call, with `since` as in [`Query::Again`]. If a retry may have overtaken it, it is
    /// dropped and `forgotten` receives a newer index.
    PassedOn {
        partition: PartitionId,
        invoke: Box<Invoke>,
        since: u64,
        forgotten: oneshot::Sender<u64>,
        responder: Responder,
    },
    /// Runs a shared turn on the local replica once that is fresh enough.
    Read { partition: PartitionId, invoke: Box<Invoke>, freshness: Freshness, responder: Responder },
    /// Inspects the tables. `caller` is alive while the result is awaited.
    Inspect { partition: PartitionId, inspection: Inspection, caller: Weak<()> },
    /// Takes a snapshot of the tables with these tags once the local replica is fresh enough.
    Tables {
        partition: PartitionId,
        tags: &'static [u8],
        freshness: Freshness,
        responder: oneshot::Sender<Result<TableSnapshot, Refusal>>,
    },
    /// Takes a snapshot of the indexes once the local replica is fresh enough.
    Indexes { partition: PartitionId, freshness: Freshness, responder: oneshot::Sender<Result<IndexView, Refusal>> },
    /// A signal or an operator's order.
    Control { partition: PartitionId, body: Body, responder: oneshot::Sender<Result<Answer, Refusal>> },
}

impl Query {
    /// Answers the query with `refusal`.
    pub(crate) fn refuse(self, refusal: Refusal) {
        // Send errors are ignored, because the caller may have stopped waiting.
        match self {
            Self::Call { responder, .. }
            | Self::Attach { responder, .. }
            | Self::Read { responder, .. }
            | Self::Again { responder, .. }
            | Self::PassedOn { responder, .. } => {
                let _ = responder.send(Err(refusal));
            }
            Self::Send { responder, .. } => drop(responder.send(Err(refusal))),
            Self::Output { responder, .. } => drop(responder.send(Err(refusal))),
            Self::Control { responder, .. } => drop(responder.send(Err(refusal))),
            Self::Tables { responder, .. } => drop(responder.send(Err(refusal))),
            Self::Indexes { responder, .. } => drop(responder.send(Err(refusal))),
            // An inspection without tables reads nothing, so it cannot fail.
            Self::Inspect { inspection, .. } => drop(inspection(Err(refusal))),
        }
    }

    /// Returns whether the query changes nothing and its caller has gone.
    pub(super) fn is_abandoned_read(&self) -> bool {
        match self {
            Self::Attach { responder, .. } | Self::Read { responder, .. } => responder.is_closed(),
            Self::Output { responder, .. } => responder.is_closed(),
            Self::Tables { responder, .. } => responder.is_closed(),
            Self::Indexes { responder, .. } => responder.is_closed(),
            Self::Inspect { caller, .. } => caller.strong_count() == 0,
            _ => false,
        }
    }

    pub(crate) fn invoke(&self) -> Option<&Invoke> {
        match self {
            Self::Call { invoke, .. }
            | Self::Send { invoke, .. }
            | Self::Again { invoke, .. }
            | Self::PassedOn { invoke, .. }
            | Self::Read { invoke, .. } => Some(invoke),
            _ => None,
        }
    }

    pub(crate) fn partition(&self) -> PartitionId {
        match self {
            Self::Call { partition, .. }
            | Self::Send { partition, .. }
            | Self::Attach { partition, .. }
            | Self::Output { partition, .. }
            | Self::Again { partition, .. }
            | Self::PassedOn { partition, .. }
            | Self::Read { partition, .. }
            | Self::Tables { partition, .. }
            | Self::Indexes { partition, .. }
            | Self::Inspect { partition, .. }
            | Self::Control { partition, .. } => *partition,
        }
    }
}
