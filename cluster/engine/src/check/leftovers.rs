//! Reports the gates and kept versions that no flow needs any more.

use std::collections::BTreeSet;

use super::Finding;
use super::FindingKind::{Needed, Stuck, Unchecked, Unneeded};
use super::code::{BuildCode, ServiceCode};
use super::tally::Place;

pub(super) fn version_subject(version: &str) -> String {
    format!("version({version})")
}

pub(super) fn gate_subject(gate: &str) -> String {
    format!("gate({gate})")
}

/// Returns the gate that a [`gate_subject`] names.
pub(super) fn gate_of(subject: &str) -> Option<&str> {
    subject.strip_prefix("gate(")?.strip_suffix(')')
}

/// Adds a note for each gate and kept version of `new` that `notes` does not list as needed by a flow.
pub(super) fn add_notes(running: Option<&BuildCode>, new: &BuildCode, findings: &[Finding], notes: &mut Vec<Finding>) {
    let mut add = |service: &str, subject: &str, is_still_started: bool, remedy: &str| {
        let is_listed = notes.iter().any(|note| note.service == service && note.subject == subject);
        // A flow that was not rehearsed to its end may need it.
        let is_undecided = findings
            .iter()
            .any(|found| found.service == service && found.unit == "flow" && matches!(found.kind, Stuck | Unchecked));
        if is_listed || is_undecided {
            return;
        }
        let place = Place { service, subject };
        notes.push(if is_still_started {
            let message = "the running build can still start flows that need it";
            Finding::new(Needed, place, message, "check again after this deploy")
        } else if running.is_some() {
            Finding::new(Unneeded, place, "no flow needs it any more", remedy)
        } else {
            let message = "no flow in the snapshots needs it, but the running build may still start such flows";
            Finding::new(Unneeded, place, message, "check against the admin URL before you delete it")
        });
    };
    let running_service = |name: &str| running.and_then(|running| running.service(name));
    for kept in &new.kept {
        let starts_on_it = |old: &ServiceCode| old.version.is_empty() || old.version == kept.version;
        let is_still_started = running_service(&kept.name).is_some_and(starts_on_it);
        add(&kept.name, &version_subject(&kept.version), is_still_started, "delete its handlers and its `keep`");
    }
    for service in &new.current {
        let old = running_service(&service.name);
        for gate in service.flows().flat_map(|flow| flow.gates()).collect::<BTreeSet<_>>() {
            let mut gated = service.flows().filter(|flow| flow.gates().any(|known| known == gate));
            let is_still_started = gated.any(|flow| {
                old.and_then(|old| old.handler(&flow.name)).is_some_and(|old| old.gates().all(|known| known != gate))
            });
            add(&service.name, &gate_subject(gate), is_still_started, "delete the gate and its old branch");
        }
    }
}
