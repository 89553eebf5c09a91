//! The state that the drivers of a node share.
//!
//! | state | rule |
//! |---|---|
//! | the log and the disk's health | batches of several drivers share a sync ([`super::disk::LogWriter`]) |
//! | the state store | keys begin with the partition, so each driver writes its own checkpoints |
//! | the cut and the meta tables | [`super::replicas::Replicas::follow_node`] reads them before every proposal |
//! | the node's status | the first driver sends it ([`StatusBoard`]) |
//! | limits on attempts | a driver that frees a slot wakes the driver that receives it |
//! | messages between partitions | they use the queues of peer inputs, and losses are repaired as between nodes |

use std::sync::Arc;

use super::attempts::{Relayer, SharedBudgets};
use super::peers::{PeerQueues, StatusBoard};
use super::settings::DriverSettings;
use crate::cluster::Cluster;
use crate::metrics::DriverMetrics;

/// The handles from which the components of a driver take their copies.
pub(super) struct Shared {
    pub(super) settings: DriverSettings,
    pub(super) cluster: Cluster,
    pub(super) metrics: Arc<DriverMetrics>,
    pub(super) siblings: PeerQueues,
    pub(super) board: StatusBoard,
    pub(super) budgets: SharedBudgets,
    pub(super) relayer: Relayer,
}
