//! Reports an import that has not finished.

use abide_api::{ProblemKind, ProblemRow, Severity};
use abide_model::id::PartitionId;
use futures_util::future::join_all;

use super::Overview;

impl Overview {
    pub(super) async fn import_problem(&self, partitions: &[PartitionId]) -> Option<ProblemRow> {
        let reads = partitions.iter().map(|partition| self.inspect_briefly(*partition, abide_inspect::import_backlog));
        let count: u64 = join_all(reads).await.into_iter().flatten().sum();
        (count > 0).then(|| ProblemRow {
            kind: ProblemKind::Import,
            severity: Severity::Warning,
            name: "import from Restate".to_owned(),
            cause: "Restate still has started invocations, whose keys refuse clients, or the originals of moved calls"
                .to_owned(),
            count,
            action: Some("keep `abide import restate --wait` running until it ends".to_owned()),
            ..ProblemRow::default()
        })
    }
}
