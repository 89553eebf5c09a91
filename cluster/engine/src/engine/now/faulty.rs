//! Reports holds and slow calls. It reads only this node's memory, so it needs neither a quorum nor a handler thread.

use abide_api::input::quote;
use abide_api::{BlockedCall, Hold, HoldKind, Now, ProblemKind, ProblemRow, Severity};
use abide_model::hold::{self as stored, CodePhase, CopyMark, HoldScope};

use super::{Overview, ROWS_MAX, quoted, rejections, truncated};
use crate::engine::NodeCall;

impl Overview {
    /// Drops the rows of requests that a hold rejects, because a reader needs only the hold.
    pub fn hide_repeats(now: &mut Now) {
        let holds: Vec<_> = now.problems.iter().filter(|row| row.kind == ProblemKind::Hold).cloned().collect();
        now.problems.retain(|row| !holds.iter().any(|hold| rejections::is_caused_by(row, hold)));
    }

    /// Adds the problems that [`Self::stored_work`] omits.
    pub fn add_faulty_code(&self, now: &mut Now) {
        now.problems.extend(self.holds.copy_mark().as_deref().map(copy_row));
        let holds: Vec<_> = self.holds.list().iter().map(hold_row).collect();
        let calls = self.holds.slow_calls().iter().map(call_row).collect();
        for mut rows in [holds, calls] {
            rows.sort_by_key(|row| row.severity);
            let rows = truncated(now, rows, ROWS_MAX);
            now.problems.extend(rows);
        }
    }
}

fn copy_row(copy: &CopyMark) -> ProblemRow {
    let mut cause = format!("this cluster is a copy of {} for tests, and saves no backups", copy.source);
    if !copy.released.is_empty() {
        let released: Vec<_> = copy.released.iter().map(ToString::to_string).collect();
        cause.push_str(&format!("; released: {}", released.join(", ")));
    }
    let name = "copy".to_owned();
    ProblemRow { kind: ProblemKind::Cluster, severity: Severity::Note, name, cause, ..ProblemRow::default() }
}

fn hold_row(stored: &stored::Hold) -> ProblemRow {
    let hold = Hold::from(stored);
    let resume = hold.resume_command();
    let action = match (hold.cause, &hold.culprit) {
        (HoldKind::Quarantined, Some(id)) => {
            format!("deploy a fix to every member, or kill {id} if it is stored and run `{resume}`")
        }
        (HoldKind::Quarantined, None) => {
            format!("deploy a fix to every member, or remove the cause and run `{resume}`")
        }
        (HoldKind::Stuck, Some(id)) => {
            format!("wait for the call, deploy a fix, or kill {id} if it is stored and run `{resume}`")
        }
        _ if stored.is_crash_pause() => {
            "find the crash in the node's log; pause a handler whose threads or tasks cause it".to_owned()
        }
        _ if stored.cause() == stored::HoldCause::Startup => format!(
            "pause or fix the faulty code and restart the node; `{resume}` also ends all holds within that scope"
        ),
        (HoldKind::Stuck, None) => {
            format!("wait for the call, deploy a fix, or remove the cause and run `{resume}`")
        }
        (HoldKind::Restored, _) => format!(
            "it can reach the original's customers, so it and all schedules wait for `abide resume SERVICE` or `{resume}`"
        ),
        (HoldKind::Paused, _) if hold.is_import() => {
            "wait for the import, or run it again if it has stopped".to_owned()
        }
        (HoldKind::Paused | HoldKind::Unknown, _) => format!("stored work waits until you run `{resume}`"),
    };
    let detail = match hold.cause {
        HoldKind::Quarantined => "quarantined",
        HoldKind::Stuck => "stuck",
        HoldKind::Restored => "restored",
        HoldKind::Paused | HoldKind::Unknown => "paused",
    };
    ProblemRow {
        kind: ProblemKind::Hold,
        severity: if hold.cause.is_intended() { Severity::Warning } else { Severity::Bad },
        detail: Some(detail.to_owned()),
        name: hold.subject(),
        cause: hold.condition(),
        since: Some(hold.since),
        action: Some(action),
        hold: Some(Box::new(hold)),
        ..row_of(&stored.scope)
    }
}

fn call_row(NodeCall { node, call }: &NodeCall) -> ProblemRow {
    let blocked = BlockedCall::new(*node, call);
    let subject = blocked.step.as_ref().map_or(call.phase().subject().to_owned(), |step| format!("step `{step}`"));
    let action = match call.phase() {
        CodePhase::Step => "blocking work needs `cx.run_blocking` and a timeout of its own; kill a flow that hangs, and restart the node to free its thread".to_owned(),
        CodePhase::Check => "look for a lock or a loop in the type's `Default`, `Deserialize` or `migrate`".to_owned(),
        _ => {
            let code = quote(&call.site.for_all_keys().to_string());
            format!(
                "look for a lock, a loop or blocking I/O; `abide pause {code}` stops further calls, and a restart frees the thread"
            )
        }
    };
    ProblemRow {
        kind: ProblemKind::SlowCall,
        severity: Severity::Warning,
        name: blocked.scope.clone(),
        cause: format!("{subject} blocks a thread of {node}"),
        since: Some(blocked.since),
        action: Some(action),
        call: Some(Box::new(blocked)),
        ..row_of(&call.site)
    }
}

fn row_of(HoldScope { service, handler, key, .. }: &HoldScope) -> ProblemRow {
    let mut filter = "status=pending,running,backing-off,suspended".to_owned();
    for (name, value) in [("service", service), ("handler", handler), ("key", key)] {
        if !value.is_empty() {
            filter.push_str(&format!(" {name}={}", quoted(value)));
        }
    }
    ProblemRow {
        count: 1,
        service: (!service.is_empty()).then(|| service.clone()),
        handler: (!handler.is_empty()).then(|| handler.clone()),
        filter: Some(filter),
        ..ProblemRow::default()
    }
}
