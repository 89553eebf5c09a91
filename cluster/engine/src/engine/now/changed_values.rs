//! Reports the written values that have loaded as other ones since their nodes started.

use std::collections::BTreeSet;

use abide_api::{ProblemKind, ProblemRow, Severity};
use abide_sdk::Registry;
use abide_sdk::host::{ChangedValue, changed_values};

use crate::cluster::wire::ChangedValueReport;

/// Omits the services of other nodes in this process.
pub(super) fn own(registry: &Registry) -> Vec<ChangedValueReport> {
    let bound = changed_values().into_iter().filter(|value| registry.get(&value.service).is_some());
    bound.map(|ChangedValue { service, place }| ChangedValueReport { service, place }).collect()
}

pub(super) fn rows(reports: BTreeSet<&ChangedValueReport>) -> Vec<ProblemRow> {
    let row = |report: &ChangedValueReport| ProblemRow {
        kind: ProblemKind::ChangedValue,
        severity: Severity::Note,
        name: report.service.clone(),
        cause: format!("{} changes when it is stored; handlers get the value that loads", report.place),
        action: Some("unless that is intended, correct the type or its serde attributes".to_owned()),
        service: Some(report.service.clone()),
        ..ProblemRow::default()
    };
    reports.into_iter().map(row).collect()
}
