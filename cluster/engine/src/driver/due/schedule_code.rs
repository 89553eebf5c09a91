//! Lets a due schedule wait while its handler exists only on other nodes, as during the deploy that adds it.
//!
//! The schedule stays due and stores no runs, so no work piles up. It fires once a node with the handler leads. If no
//! node has the handler any more, its runs fail.

use std::time::Duration;

use abide_model::command::{CatchUp, ScheduleDefinition, ScheduleFire};
use abide_model::id::Millis;
use abide_model::table::ScheduleRow;
use abide_model::{limits, transaction};
use tokio::time::Instant;

use crate::cluster::{Cluster, CodeName};
use crate::schedule::Runner;

/// Time for which a wait counts as part of a healthy deploy, in ms. A longer one becomes the schedule's fault.
const QUIET_WAIT_MS: u64 = 600_000;
/// Time for which the program of a silent node still counts, because the node may only be restarting.
const RESTART_MAX: Duration = Duration::from_secs(120);
const FAULT: &str = "the run waits for its handler, which the partition's leader lacks: finish the deploy";

/// Returns whether this node lacks a handler of a due schedule, and another node has it.
pub(super) fn must_wait(row: &ScheduleRow, runner: &Runner, cluster: &Cluster) -> bool {
    let is_due = row.firing || row.next_queued().is_some();
    let Some(definition) = row.definition.as_ref().filter(|_| is_due) else { return false };

    handlers(definition).iter().any(|(service, handler)| {
        let name = CodeName::Handler { service, handler };

        // The names include kept versions, which start no new runs on any node.
        let is_known_here = runner.has_handler(service, handler) || cluster.own_names().contains(name);
        !is_known_here && has_program(cluster, |names| names.contains(&name.hash()))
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
        cluster.own_names().contains(name) && has_program(cluster, |names| !names.contains(&name.hash()))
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

/// Returns whether the program of a running or restarting node has names that `matches` accepts.
fn has_program(cluster: &Cluster, matches: impl Fn(&[u64]) -> bool) -> bool {
    let now = Instant::now();
    cluster.statuses().values().any(|report| {
        let names = &report.status.names;
        report.silent(now) < RESTART_MAX && !names.is_empty() && matches(names)
    })
}
