//! Relates a due schedule to the programs of the nodes, which differ during a deploy.
//!
//! A schedule waits while its handler exists only on other nodes, as during the deploy that adds it. It stays due and
//! stores no runs, so no work piles up. It fires once a node with the handler leads. If no node has the handler any
//! more, its runs fail.
//!
//! A declared schedule skips its times while the active build does not declare it. It must not run them later, because
//! that build may have run the same job under another name.

use std::time::Duration;

use abide_model::command::{CatchUp, ScheduleDefinition, ScheduleFire};
use abide_model::id::Millis;
use abide_model::table::ScheduleRow;
use abide_model::{limits, transaction};
use abide_schedule::Spec;
use tokio::time::Instant;

use crate::cluster::wire::NodeStatus;
use crate::cluster::{Cluster, CodeName};
use crate::schedule::Runner;

/// Time for which a wait counts as part of a healthy deploy, in ms. A longer one becomes the schedule's fault.
const QUIET_WAIT_MS: u64 = 600_000;
/// Time for which the program of a silent node still counts, because the node may only be restarting.
const RESTART_MAX: Duration = Duration::from_secs(120);
const FAULT: &str = "the run waits for its handler, which the partition's leader lacks: finish the deploy";

/// Returns whether a program has declared the schedule, and the `active` build does not. It is 0 if the partition admits
/// all builds.
pub(super) fn is_undeclared(row: &ScheduleRow, active: u64, cluster: &Cluster) -> bool {
    let Some(definition) = row.definition.as_ref().filter(|definition| definition.declared) else { return false };
    let name = CodeName::Schedule(&definition.name);

    // The settings of a node may decide whether it declares a schedule, so the other nodes of the build count too.
    let declares = |status: &NodeStatus| status.names.contains(&name.hash());
    let is_declared_elsewhere = if active == 0 {
        has_program(cluster, declares)
    } else {
        // An outage of such a node, however long, is no deploy.
        cluster.statuses().values().any(|report| report.status.handlers_build == active && declares(&report.status))
    };
    !cluster.own_names().contains(name) && !is_declared_elsewhere
}

/// Returns whether a schedule has only one time, and some node declares it. Skipping that time would end it for good.
pub(super) fn is_single_run_of_other_build(row: &ScheduleRow, cluster: &Cluster) -> bool {
    let is_single = |definition: &ScheduleDefinition| matches!(definition.spec.parse(), Ok(Spec::At(_)));
    row.definition
        .as_ref()
        .is_some_and(|definition| is_single(definition) && cluster.declares_schedule(&definition.name))
}

/// Returns whether this node lacks a handler of a due schedule, and another node has it.
pub(super) fn must_wait(row: &ScheduleRow, runner: &Runner, cluster: &Cluster) -> bool {
    let is_due = row.firing || row.next_queued().is_some();
    let Some(definition) = row.definition.as_ref().filter(|_| is_due) else { return false };

    handlers(definition).iter().any(|(service, handler)| {
        let name = CodeName::Handler { service, handler };

        // The names include kept versions, which start no new runs on any node.
        let is_known_here = runner.has_handler(service, handler) || cluster.own_names().contains(name);
        !is_known_here && has_program(cluster, |status| status.names.contains(&name.hash()))
    })
}

/// Returns the firing that records a long wait as a fault, once. It leaves the schedule due at the same time.
pub(super) fn report_long_wait(row: &ScheduleRow, now: Millis) -> Option<ScheduleFire> {
    let is_long = row.firing && Millis(row.due).plus(QUIET_WAIT_MS) < now;
    let is_reported = row.last_fault == FAULT && row.failing_since > 0;
    if !is_long || is_reported {
        return None;
    }

    Some(ScheduleFire {
        due: row.due,
        next: row.due,
        missed_until: row.missed_until,
        fault: FAULT.to_owned(),
        ..ScheduleFire::default()
    })
}

/// Lets one late run start even with [`CatchUp::Skip`], if the schedule has waited for its code. The previous leader
/// leaves no record of a short wait, so a node that still lacks the handler is the evidence.
pub(super) fn allow_late_run(row: &mut ScheduleRow, cluster: &Cluster, now: Millis) {
    let is_late = Millis(row.due).plus(limits::SCHEDULE_LATE_MS) < now;
    let Some(definition) = row.definition.as_mut() else { return };
    if !is_late || definition.catch_up() != CatchUp::Skip {
        return;
    }

    let has_waited = handlers(definition).iter().any(|(service, handler)| {
        let name = CodeName::Handler { service, handler };
        cluster.own_names().contains(name) && has_program(cluster, |status| !status.names.contains(&name.hash()))
    });
    if has_waited {
        definition.set_catch_up(CatchUp::One);
    }
}

/// Returns the service and handler of the schedule's target, or of each part of its transaction.
fn handlers(definition: &ScheduleDefinition) -> Vec<(String, String)> {
    let ScheduleDefinition { service, handler, input, .. } = definition;
    if !transaction::is_target(service, handler) {
        return vec![(service.clone(), handler.clone())];
    }

    // The firing reports a malformed transaction.
    let parts = transaction::parse(input).unwrap_or_default();
    parts.into_iter().map(|part| (part.service, part.handler)).collect()
}

/// Returns whether `matches` accepts a running or restarting node with a program.
fn has_program(cluster: &Cluster, matches: impl Fn(&NodeStatus) -> bool) -> bool {
    let now = Instant::now();
    cluster
        .statuses()
        .values()
        .any(|report| report.silent(now) < RESTART_MAX && !report.status.names.is_empty() && matches(&report.status))
}
