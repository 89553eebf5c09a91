//! Reports the objects that share a value of a unique field. It names no value, because the role `view` reads problems.

use std::collections::BTreeMap;

use abide_api::{IndexSummary, IndexUsage, ProblemKind, ProblemRow, Severity};
use abide_inspect::{self as inspect, SharedValues};
use abide_model::id::PartitionId;
use futures_util::future::join_all;
use tokio::time::timeout;

use super::indexes::version_of;
use super::{Overview, READ_TIMEOUT};

impl Overview {
    /// Returns one row for each unique field, or `None` if the indexes cannot be listed.
    pub(super) async fn duplicate_problems(&self, partitions: &[PartitionId]) -> Option<Vec<ProblemRow>> {
        let scans = join_all(partitions.iter().map(|id| self.inspect_briefly(*id, inspect::shared_values))).await;
        let mut versions: BTreeMap<String, SharedValues> = BTreeMap::new();
        for (index, shared) in scans.into_iter().flatten().flatten() {
            versions.entry(version_of(index)).or_default().merge(shared);
        }
        if versions.is_empty() {
            return Some(Vec::new());
        }
        let indexes = timeout(READ_TIMEOUT, self.indexes()).await.ok()?.ok()?;
        // A version that is kept for a rollback still records duplicates, although the running code allows them.
        let declared = indexes.into_iter().filter(|index| index.usage == IndexUsage::Declared);
        let mut rows: Vec<_> =
            declared.filter_map(|index| versions.get(&index.version).map(|shared| row(index, shared))).collect();
        // Two versions of an index are declared during a rolling deploy.
        rows.dedup_by(|one, other| one.name == other.name);
        Some(rows)
    }
}

fn row(index: IndexSummary, shared: &SharedValues) -> ProblemRow {
    let field = index.fields.first().map_or("", |field| &field.name);
    let keys: Vec<_> = shared.examples.iter().map(|keys| format!("{keys:?}")).collect();
    let amount = if shared.is_cut { "; there are more values than were counted" } else { "" };
    ProblemRow {
        kind: ProblemKind::Duplicates,
        severity: Severity::Warning,
        name: format!("{}/{}", index.service, index.name),
        cause: format!(
            "objects share a value of the unique field `{field}`, such as the keys {}{amount}",
            keys.join(" and ")
        ),
        count: shared.count,
        action: Some("change or clear the field in all but one object of each value".to_owned()),
        service: Some(index.service),
        ..ProblemRow::default()
    }
}
