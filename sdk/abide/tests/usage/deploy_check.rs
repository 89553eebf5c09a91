//! The check before a deploy.

mod flags;
mod indexes;
mod losses;
mod rollback;
mod state;
mod transactions;
mod values;
mod work;

use abide::testing::{CheckReport, Finding};

fn ids(findings: &[Finding]) -> Vec<&str> {
    findings.iter().map(|finding| finding.id.as_str()).collect()
}

#[track_caller]
fn find<'a>(report: &'a CheckReport, id: &str) -> &'a Finding {
    let mut all = report.findings.iter().chain(&report.notes).chain(&report.rollback.risks);
    all.find(|finding| finding.id == id).unwrap_or_else(|| panic!("no `{id}` in:\n{report}"))
}
