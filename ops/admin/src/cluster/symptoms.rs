//! Describes the symptoms that the nodes report about themselves.
//!
//! They need an operator, but do not make the cluster unhealthy. So `/now` lists them, and `GET /cluster` does not.

use abide_api::{Problem, Severity, Time};
use abide_engine::clock;
use abide_engine::cluster::Symptom;
use abide_model::id::{Millis, NodeId};

use super::view::ClusterView;

pub(super) fn problems(view: &ClusterView) -> Vec<Problem> {
    let mut found = Vec::new();
    for (node, report) in view.reports.iter().filter(|(node, _)| view.is_alive(**node)) {
        for (number, age_ms) in &report.status.symptom_ages_ms {
            // A later release may know more symptoms.
            let Ok(symptom) = Symptom::try_from(*number) else { continue };
            // A full disk has its own problem.
            if symptom == Symptom::ScarceDisk && report.status.disk_low {
                continue;
            }
            let since = Some(Time(Millis(clock::now().0.saturating_sub(*age_ms))));
            found.push(Problem { since, ..describe(*node, symptom) });
        }
    }
    found
}

fn describe(node: NodeId, symptom: Symptom) -> Problem {
    let (detail, state, action) = match symptom {
        Symptom::Divergence => {
            ("diverged", "has found in the last hour that a replica differed", "run `abide cluster hash check`")
        }
        Symptom::BackupGap => {
            ("backup-gap", "has left a gap in the continuous backup in the last hour", "find the outage in its log")
        }
        Symptom::DamagedSnapshot => (
            "snapshot-damaged",
            "has found a damaged snapshot in the last hour",
            "find the cause in the store, such as a rule that expires its objects",
        ),
        Symptom::UncheckedSnapshot => (
            "snapshot-unchecked",
            "is overdue with the full check of a snapshot",
            "see its log, and check that its credentials allow reading",
        ),
        Symptom::FillingDisk => {
            ("disk-filling", "will fill its disk within six hours", "enlarge the disk, or find the data that grows")
        }
        Symptom::ScarceDisk => {
            ("disk-full", "has less than twice `storage.reserve_bytes` free", "free space or enlarge the disk")
        }
        Symptom::ManyOpenFiles => ("open-files", "uses over 80 % of its limit of open files", "raise the limit"),
        Symptom::UnreadyIndex => {
            ("index-unready", "keeps refusing queries of an index that is not ready", "run `abide indexes list`")
        }
    };
    let problem = Problem::new(Severity::Warning, vec![node.to_string()], format!("{node} {state}"));
    problem.with_action(action).with_detail(detail)
}
