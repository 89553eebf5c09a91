//! Limits the work without a key that each driver keeps ([`abide_host::locality`]).
//!
//! The limit follows the other drivers' load. Work therefore stays while all are equally busy, however busy they are,
//! and spreads when one has clearly more than the rest.

use std::collections::BTreeMap;

use abide_host::locality::{LeadingDriver, LocalityPlan};
use abide_model::id::PartitionId;
use abide_model::table::NodeState;
use tokio::time::Instant;

use super::index::owner_of;
use crate::cluster::Cluster;
use crate::cluster::wire::NodeStatus;

/// The load that a driver keeps even if all others are idle.
const KEPT_LOAD_MIN: usize = 16;
/// The load that a driver keeps if it is the only one. A larger backlog spreads, so that new nodes can share it.
const SOLE_DRIVER_LOAD_MAX: usize = 4_096;
/// The load that a driver keeps beyond [`KEPT_LOAD_MIN`], in percent of the other drivers' mean.
const KEPT_LOAD_PERCENT: usize = 125;
/// The partitions that a node must lead to keep work, in percent of an even share.
const LED_PERCENT_MIN: usize = 50;

/// Returns the plan of the node that reports `own`.
pub(super) fn plan(cluster: &Cluster, own: &NodeStatus, partitions: u32) -> LocalityPlan {
    let is_active = cluster.wanted().nodes.get(&cluster.node()).is_some_and(|row| row.state() == NodeState::Active);
    if !is_active || own.avoids_leading() {
        return LocalityPlan::default();
    }
    let now = Instant::now();
    let reports = cluster.statuses();
    let others = reports.iter().filter(|(node, report)| **node != cluster.node() && report.is_alive(now));
    let statuses: Vec<&NodeStatus> = others.map(|(_, report)| &*report.status).collect();
    let led = led_by_driver(own);
    let led_count: usize = led.values().map(Vec::len).sum();
    let nodes = statuses.len() + 1;
    if led_count * nodes * 100 < partitions as usize * LED_PERCENT_MIN {
        return LocalityPlan::default();
    }
    // A driver that leads nothing cannot take work, so it does not count as idle.
    let mut loads = Vec::new();
    for status in statuses {
        loads.extend(led_by_driver(status).into_keys().map(|driver| load_of(status, driver)));
    }
    let remote_mean = loads.iter().sum::<usize>().checked_div(loads.len());
    let own_total: usize = led.keys().map(|driver| load_of(own, *driver)).sum();
    let siblings = led.len().saturating_sub(1);
    let drivers = led.into_iter().map(|(number, led)| {
        // Siblings count only if no other node leads, because a busy node's drivers would raise each other's limit.
        let mean = remote_mean.or_else(|| (own_total - load_of(own, number)).checked_div(siblings));
        let load_max = mean.map_or(SOLE_DRIVER_LOAD_MAX, |mean| KEPT_LOAD_MIN + mean * KEPT_LOAD_PERCENT / 100);
        LeadingDriver { number, led, load_max }
    });
    LocalityPlan { partitions, drivers: drivers.collect() }
}

fn led_by_driver(status: &NodeStatus) -> BTreeMap<usize, Vec<PartitionId>> {
    let mut by_driver = BTreeMap::<usize, Vec<PartitionId>>::new();
    let led = status.replicas.iter().filter(|replica| replica.leads).map(|replica| PartitionId(replica.partition));
    for partition in led.filter(|partition| *partition != PartitionId::META) {
        by_driver.entry(owner_of(partition, status.drivers().max(1))).or_default().push(partition);
    }
    by_driver
}

fn load_of(status: &NodeStatus, driver: usize) -> usize {
    status.driver_loads.get(driver).map_or(0, |load| *load as usize)
}

#[cfg(test)]
#[cfg(feature = "testing")]
mod tests;
