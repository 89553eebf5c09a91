//! Operator orders for invocations.

use abide_model::command::{Control, Verb};
use abide_model::id::{InvocationId, Millis};
use bytes::Bytes;

/// The code version with which an invocation continues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Deployment {
    /// The version it is pinned to.
    Keep,
    /// The current version of its service.
    Latest,
    /// This version, which must be bound.
    Version(String),
}

impl Deployment {
    fn version(self) -> Option<String> {
        match self {
            Self::Keep => None,
            Self::Latest => Some(String::new()),
            Self::Version(version) => Some(version),
        }
    }
}

/// An order for one invocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// Requests a stop and lets compensation run.
    Cancel,
    /// Ends the invocation and its callees immediately.
    Kill,
    /// Stops further attempts until the invocation is resumed.
    Pause,
    /// Retries a paused or backing-off invocation now.
    Resume { deployment: Deployment },
    /// Removes a completed invocation.
    Purge,
    /// Removes the journal of a completed invocation and keeps its result.
    PurgeJournal,
    /// Runs a completed invocation again under a new id.
    Restart {
        /// The last journal entry to copy. 0 copies only the input.
        from: u32,
        deployment: Deployment,
    },
    /// Changes the start time of a scheduled invocation.
    Reschedule { at: Millis },
}

impl Order {
    /// A restart gets the id `fresh`, which must be in the target's partition.
    pub(super) fn into_command(self, target: InvocationId, fresh: InvocationId) -> Control {
        match self {
            Self::Cancel => Control::new(target, Verb::Cancel),
            Self::Kill => Control::new(target, Verb::Kill),
            Self::Pause => Control::new(target, Verb::Pause),
            Self::Purge => Control::new(target, Verb::Purge),
            Self::PurgeJournal => Control::new(target, Verb::PurgeJournal),
            Self::Resume { deployment } => {
                Control { version: deployment.version(), ..Control::new(target, Verb::Resume) }
            }
            Self::Restart { from, deployment } => Control {
                new_id: Bytes::copy_from_slice(&fresh.to_bytes()),
                keep: from.saturating_add(1),
                version: deployment.version(),
                ..Control::new(target, Verb::Restart)
            },
            Self::Reschedule { at } => Control { execute_at: at.0, ..Control::new(target, Verb::Reschedule) },
        }
    }

    /// Returns the choice of code, if the order has one.
    pub(super) fn deployment_mut(&mut self) -> Option<&mut Deployment> {
        match self {
            Self::Resume { deployment } | Self::Restart { deployment, .. } => Some(deployment),
            _ => None,
        }
    }

    pub(super) fn named_version(&self) -> Option<&str> {
        match self {
            Self::Resume { deployment: Deployment::Version(version) }
            | Self::Restart { deployment: Deployment::Version(version), .. } => Some(version),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use abide_model::id::PartitionKey;

    #[test]
    fn orders_become_commands() {
        let target = InvocationId { partition_key: PartitionKey(1), unique: 1 };
        let fresh = InvocationId { partition_key: PartitionKey(1), unique: 2 };
        let command = |order: Order| order.into_command(target, fresh);
        assert_eq!(command(Order::Cancel), Control::new(target, Verb::Cancel));
        assert_eq!(command(Order::Resume { deployment: Deployment::Keep }).version, None);
        assert_eq!(command(Order::Resume { deployment: Deployment::Latest }).version.as_deref(), Some(""));
        let restart = command(Order::Restart { from: 2, deployment: Deployment::Version("v2".into()) });
        assert_eq!((restart.keep, restart.version.as_deref()), (3, Some("v2")));
        assert_eq!(restart.new_id.as_ref(), fresh.to_bytes());
        assert_eq!(command(Order::Restart { from: u32::MAX, deployment: Deployment::Keep }).keep, u32::MAX);
        assert_eq!(command(Order::Reschedule { at: Millis(7) }).execute_at, 7);
    }
}
