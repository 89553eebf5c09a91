//! Describes indexes for operators, and reports those that need attention.

mod differences;

use std::collections::BTreeSet;
use std::time::Duration;

use abide_api::input::quote;
use abide_api::{IndexStatus, IndexSummary, IndexUsage, ProblemKind, ProblemRow, Severity, Time};
use abide_macros::boxed;
use abide_model::id::{Millis, PartitionId};
use abide_model::index::{IndexDefinition, IndexId, IndexOrigin};
use futures_util::future::join_all;
use tokio::time::timeout;

use self::differences::differences;
use super::{Overview, READ_TIMEOUT};
use crate::clock;
use crate::engine::StoredIndex;
use crate::engine::indexes::IndexMigration;
use crate::request::{EngineError, Freshness};

/// Time in ms that a new node or index gets for elections and a short backfill.
const GRACE_MS: u64 = 30_000;
/// Time that other nodes may take to report their indexes.
const DECLARED_TIMEOUT: Duration = Duration::from_millis(500);

impl Overview {
    async fn unmigrated_problems(&self) -> Vec<ProblemRow> {
        let searches: Vec<_> =
            self.indexes.declared().iter().map(|it| self.unmigrated_problem(&it.definition)).collect();
        join_all(searches).await.into_iter().flatten().collect()
    }

    async fn unmigrated_problem(&self, index: &IndexDefinition) -> Option<ProblemRow> {
        let status = timeout(READ_TIMEOUT, self.indexes.migration_status(index, Freshness::Linear)).await.ok()?;
        let risk = if index.is_unique { ", and other objects can take their values" } else { "" };
        (status == IndexMigration::Outstanding).then(|| ProblemRow {
            kind: ProblemKind::Index,
            severity: Severity::Warning,
            name: format!("{}/{}", index.service, index.name),
            cause: format!("some objects are not migrated, so queries see them as they were before `migrate`{risk}"),
            action: Some(format!("abide state migrate {}", quote(&index.service))),
            service: Some(index.service.clone()),
            ..ProblemRow::default()
        })
    }

    /// Returns all versions of all indexes. Fails unless every partition responds.
    #[boxed]
    pub async fn indexes(&self) -> Result<Vec<IndexSummary>, EngineError> {
        let all = self.indexes.list().await?;
        let own: BTreeSet<_> = self.indexes.declared().iter().map(|declared| declared.definition.id()).collect();
        let needs_peers = all.iter().any(|it| it.origin == IndexOrigin::Code && !own.contains(&it.definition.id()));
        let declared = match needs_peers {
            true => timeout(DECLARED_TIMEOUT, self.indexes.declared_anywhere()).await.ok().and_then(Result::ok),
            false => Some(own),
        };
        let mut summaries = Vec::new();
        for versions in all.chunk_by(|one, other| one.definition.is_version_of(&other.definition)) {
            summaries.extend(versions.iter().map(|index| self.summary(index, versions, declared.as_ref())));
        }
        Ok(summaries)
    }

    /// `declared` has the versions of all running nodes, if they are known.
    fn summary(
        &self,
        index: &StoredIndex,
        versions: &[StoredIndex],
        declared: Option<&BTreeSet<IndexId>>,
    ) -> IndexSummary {
        let definition = &index.definition;
        let own_version = self.indexes.declared().iter().find(|own| own.definition.is_version_of(definition));
        let own = own_version.filter(|own| own.definition == *definition);
        let latest = versions.iter().filter(|version| version.dropping == 0).max_by_key(|version| version.declared_at);
        let current = own_version.map(|own| &own.definition).or(latest.map(|latest| &latest.definition));
        let is_served = self.indexes.is_public_deployment(&definition.service);
        let usage = match declared {
            _ if own.is_some() => IndexUsage::Declared,
            _ if index.origin != IndexOrigin::Code => IndexUsage::Operator,
            Some(ids) if ids.contains(&definition.id()) => IndexUsage::Declared,
            Some(ids) if versions.iter().any(|version| ids.contains(&version.definition.id())) => IndexUsage::Replaced,
            Some(_) => IndexUsage::Unused,
            None => IndexUsage::Unknown,
        };
        let partitions = self.router.partitions();
        IndexSummary {
            service: definition.service.clone(),
            name: definition.name.clone(),
            version: version_of(definition.id()),
            fields: definition.fields.iter().map(Into::into).collect(),
            counted: definition.is_counted,
            unique: definition.is_unique,
            public: own.map_or(is_served && index.origin == IndexOrigin::OperatorPublic, |own| own.is_public),
            current: current == Some(definition),
            status: self.index_status(index),
            usage,
            partitions,
            ready_partitions: index.ready,
            missing_partitions: partitions.saturating_sub(index.ready + index.building + index.dropping),
            backfilled: index.backfilled,
            created_at: index.created_at.map(Time),
            differences: current.map(|current| differences(definition, current)).unwrap_or_default(),
        }
    }

    fn index_status(&self, index: &StoredIndex) -> IndexStatus {
        if index.dropping > 0 {
            IndexStatus::Dropping
        } else if index.ready + index.building < self.router.partitions() {
            IndexStatus::Missing
        } else if index.building > 0 {
            IndexStatus::Building
        } else {
            IndexStatus::Ready
        }
    }

    /// Returns nothing while a partition does not respond, because the survey reports that.
    pub(super) async fn index_problems(&self) -> Vec<ProblemRow> {
        let partitions = self.router.cluster().availability((0..self.router.partitions()).map(PartitionId));
        if !partitions.into_iter().all(|(_, state)| state.serves) {
            return Vec::new();
        }
        let Ok(Ok(indexes)) = timeout(READ_TIMEOUT, self.indexes()).await else { return Vec::new() };
        let mut rows = self.unmigrated_problems().await;
        rows.extend(indexes.iter().filter_map(|index| problem(index, self.started.elapsed(), clock::now())));
        rows
    }
}

pub(super) fn version_of(id: IndexId) -> String {
    format!("{:016x}", id.0)
}

fn problem(index: &IndexSummary, uptime: Duration, now: Millis) -> Option<ProblemRow> {
    let is_starting = uptime < Duration::from_millis(GRACE_MS);
    let is_new = index.created_at.is_some_and(|created| now < created.0.plus(GRACE_MS));
    let drop = format!("`abide indexes drop {} {}`", quote(&index.service), quote(&index.name));
    let progress = index.progress().unwrap_or_default();
    let row = |severity, cause, action| ProblemRow {
        kind: ProblemKind::Index,
        severity,
        name: format!("{}/{}", index.service, index.name),
        cause,
        action: Some(action),
        service: Some(index.service.clone()),
        ..ProblemRow::default()
    };
    Some(match index.status {
        IndexStatus::Dropping => return None,
        _ if index.usage == IndexUsage::Unused && index.current => row(
            // A node that has just started may not know the nodes with other code yet.
            if is_starting { Severity::Note } else { Severity::Warning },
            "no running node declares the index, and writes still maintain it".to_owned(),
            format!("declare it again; or run {drop} once you will not roll back"),
        ),
        _ if is_starting || is_new || !matches!(index.usage, IndexUsage::Declared | IndexUsage::Operator) => {
            return None;
        }
        IndexStatus::Missing => row(
            Severity::Warning,
            format!("the index is missing {progress}, and its queries fail"),
            match index.usage {
                IndexUsage::Operator => format!("repeat `abide indexes create`; or run {drop}"),
                _ => "the log of a node that declares it has the cause; at a limit, drop unused indexes to make room"
                    .into(),
            },
        ),
        IndexStatus::Building => ProblemRow {
            since: index.created_at,
            ..row(
                Severity::Note,
                format!("the index is being built ({progress}), and its queries may fail until it is ready"),
                "follow it with `abide indexes list --watch`".to_owned(),
            )
        },
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_problem_after_the_grace_period_depends_on_status_and_usage() {
        use IndexStatus::{Building, Dropping, Missing, Ready};
        use IndexUsage::{Declared, Operator, Replaced, Unknown, Unused};
        let grace = Duration::from_millis(GRACE_MS);
        let created_at = Some(Time(Millis(0)));
        for (status, usage, expected) in [
            (Ready, Declared, None),
            (Ready, Replaced, None),
            (Building, Replaced, None),
            (Ready, Unknown, None),
            (Dropping, Unused, None),
            (Building, Declared, Some(Severity::Note)),
            (Missing, Operator, Some(Severity::Warning)),
            (Ready, Unused, Some(Severity::Warning)),
        ] {
            let index = IndexSummary { status, usage, created_at, current: true, ..IndexSummary::default() };
            assert_eq!(problem(&index, grace, Millis(GRACE_MS)).map(|row| row.severity), expected, "{index:?}");
            if usage != Unused {
                assert_eq!(problem(&index, Duration::ZERO, Millis(GRACE_MS)), None);
                assert_eq!(problem(&index, grace, Millis(GRACE_MS - 1)), None);
            }
        }
    }
}
