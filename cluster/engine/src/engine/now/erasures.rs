//! Reports unfinished erasures, without their keys.

use std::collections::BTreeMap;

use abide_api::{ProblemKind, ProblemRow, Severity, Time};
use abide_inspect::UnfinishedErasure;

use super::command;

/// Age in ms from which an unfinished erasure is a warning.
const WARNING_AGE_MS: u64 = 60_000;

/// Merges the shares of all partitions into one row for each service.
pub(super) fn rows(mut shares: Vec<UnfinishedErasure>, now: Time) -> Vec<ProblemRow> {
    // An id begins with its start time, so the oldest erasure describes the row.
    shares.sort_by_key(|share| share.id);
    let mut services = BTreeMap::new();
    let mut previous = None;
    for UnfinishedErasure { id, service, held } in shares {
        let row = services.entry(service.clone()).or_insert_with(|| {
            let is_slow = id.started_at().plus(WARNING_AGE_MS) <= now.0;
            let filter = format!("status=pending service={service}");
            ProblemRow {
                kind: ProblemKind::Erasure,
                severity: if is_slow { Severity::Warning } else { Severity::Note },
                name: service.clone(),
                cause: format!("erasure {id} has not finished, and requests for its keys wait"),
                since: Some(Time(id.started_at())),
                action: Some(command("list", &filter)),
                service: Some(service),
                filter: Some(filter),
                ..ProblemRow::default()
            }
        });
        row.count += u64::from(previous != Some(id));
        row.waiting += held;
        previous = Some(id);
    }
    services.into_values().collect()
}

#[cfg(test)]
mod tests {
    use abide_model::erasure::ErasureId;
    use abide_model::id::Millis;

    use super::*;

    #[test]
    fn erasures_in_several_partitions_count_once_and_warn_when_old() {
        let old = ErasureId::new(Millis(1_000), 1);
        let recent = |unique| ErasureId::new(Millis(2_000), unique);
        let shares = [(recent(2), "Ticket", 1), (old, "Ticket", 2), (recent(3), "Answer", 0), (old, "Ticket", 4)]
            .map(|(id, service, held)| UnfinishedErasure { id, service: service.to_owned(), held });
        let found = rows(shares.to_vec(), Time(Millis(1_000 + WARNING_AGE_MS)));
        let facts: Vec<_> = found.iter().map(|row| (row.name.as_str(), row.severity, row.count, row.waiting)).collect();
        assert_eq!(facts, [("Answer", Severity::Note, 1, 0), ("Ticket", Severity::Warning, 2, 7)]);
        assert_eq!(found[1].since, Some(Time(Millis(1_000))));
        assert!(found[1].cause.contains(&old.to_string()), "{}", found[1].cause);
    }
}
