//! The `--check` mode of a program that calls `serve`. It starts no node and opens no data folder.

mod flags;
mod progress;
mod remote;

use std::ffi::OsString;
use std::io::Write;

use abide_api::Time;
pub use abide_engine::check::NewBuild;
use abide_engine::check::{CheckError, CheckReport, CheckSource, SnapshotSource, Verdict, check_source};
use serde::Serialize;

use self::flags::{CheckFlags, USAGE};
use self::progress::ProgressBar;
use self::remote::ClusterSource;
pub use crate::node::crashes::fingerprint;

const EXIT_SAFE: u8 = 0;
const EXIT_FINDINGS: u8 = 1;
/// The check could not read everything, or the flags are wrong.
const EXIT_UNCHECKED: u8 = 2;

/// Builds have no order, so the check cannot detect that it prepares a rollback.
const OLDER_BUILD_HINT: &str = "\
This report calls the checked build \"new\". If you are about to roll back to it, your verdict is `Deploy`, and
`Rollback` is about returning to the running build. Then skip the remedies that delete data, indexes or schedules.
";

const SUMMARY_HINT: &str = "`--details` explains the risks and notes. If this build is older and you roll back to it, your verdict is `Deploy`.";

const HIDDEN_VALUES_HINT: &str = "This report omits stored values. `--show-values` adds them.\n";

/// The output of `--json`.
#[derive(Serialize)]
struct JsonReport<'a> {
    safe: bool,
    /// The time of the oldest snapshot, unless a cluster was read.
    #[serde(skip_serializing_if = "Option::is_none")]
    snapshot_time: Option<Time>,
    #[serde(flatten)]
    report: &'a CheckReport,
}

/// Returns whether the command line asks for a check.
#[must_use]
pub fn is_requested(flags: &[OsString]) -> bool {
    flags.iter().any(|flag| flag.to_string_lossy().split('=').next() == Some("--check"))
}

/// Checks `build`, writes the report to `out` and returns the exit code. Errors and the progress go to standard error.
pub fn run(build: &NewBuild, flags: &[OsString], out: &mut dyn Write) -> u8 {
    // The exit code carries the result even if the output is closed.
    let mut print = |text: &dyn std::fmt::Display| drop(writeln!(out, "{text}"));
    if flags.iter().any(|flag| flag == "--help" || flag == "-h") {
        print(&USAGE);
        return EXIT_SAFE;
    }
    let parsed = CheckFlags::parse(flags, |name| std::env::var(name).ok()).map_err(|error| error.to_string());
    let checked = parsed.and_then(|flags| {
        // The caller may be inside a runtime, whose threads must not block on another one.
        let outcome = std::thread::scope(|scope| scope.spawn(|| check(build, &flags)).join());
        let outcome = outcome.map_err(|_| "the check panicked".to_owned())?;
        Ok((outcome.map_err(|error| error.to_string())?, flags))
    });
    let ((mut report, snapshot_time), flags) = match checked {
        Ok(checked) => checked,
        Err(reason) => {
            if flags.iter().any(|flag| flag == "--json") {
                print(&serde_json::json!({ "safe": false, "error": reason }));
            }
            let _ = writeln!(std::io::stderr(), "cannot check: {}", reason.replace(char::is_control, " "));
            return EXIT_UNCHECKED;
        }
    };
    for id in &flags.accepted {
        // A script may keep an id after its data is gone, so this is no error.
        if report.findings.iter().chain(&report.rollback.risks).all(|finding| finding.id != *id) {
            let _ = writeln!(std::io::stderr(), "`--accept` matches no finding or risk: {}", id.escape_debug());
        }
        report.accept(id);
    }
    let safe = report.is_safe() && (!flags.requires_rollback || report.rollback.verdict == Verdict::Safe);
    if flags.is_json {
        let json = serde_json::to_string_pretty(&JsonReport { safe, snapshot_time, report: &report });
        print(&json.expect("the report consists of JSON types"));
    } else {
        if let Some(time) = snapshot_time {
            print(&format_args!("The oldest snapshot is from {time}. Later changes are not checked.\n"));
        }
        let has_advice = !(report.is_safe() && report.notes.is_empty() && report.rollback.risks.is_empty());
        let is_summary = safe && !flags.shows_details && !flags.shows_values;
        if has_advice {
            print(&if is_summary { SUMMARY_HINT } else { OLDER_BUILD_HINT });
        }
        let has_stored_cause = report.findings.iter().any(|finding| finding.count > 0);
        if has_stored_cause && !flags.shows_values {
            print(&HIDDEN_VALUES_HINT);
        }
        if is_summary {
            print(&report.summary());
        } else {
            print(&report);
        }
    }
    if safe { EXIT_SAFE } else { EXIT_FINDINGS }
}

/// Returns the report, and the time of the oldest snapshot if it is about snapshots.
fn check(build: &NewBuild, flags: &CheckFlags) -> Result<(CheckReport, Option<Time>), CheckError> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(|error| CheckError::Source(format!("cannot start threads: {error}")))?;
    // The output often ends up in the logs of CI, which more people can read than the state.
    let build = NewBuild { hides_values: !flags.shows_values, ..build.clone() };
    let read = |source: &dyn CheckSource| {
        let bar = ProgressBar::new();
        check_source(&build, source, &|progress| bar.show(progress))
    };
    if flags.is_url() {
        return Ok((read(&ClusterSource::open(flags, runtime.handle())?)?, None));
    }
    let snapshots = SnapshotSource::open(&flags.source, flags.cluster.as_deref(), runtime.handle())?;
    Ok((read(&snapshots)?, Some(Time(snapshots.created_at()))))
}
