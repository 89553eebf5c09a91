//! The wanted state of the cluster, read from the meta tables.

use std::collections::BTreeMap;

use abide_model::access::{AccessRow, TokenRow};
use abide_model::hold::HoldsRow;
use abide_model::id::{NodeId, PartitionId};
use abide_model::level::{self, FeatureLevel};
use abide_model::scope_rule::ScopeRulesRow;
use abide_model::setting::{ONE_BUILD, PARTITION_BUILDS, Setting};
use abide_model::subscription::SubscriptionsRow;
use abide_model::table::{
    AccessPolicy, AccessTokens, Cluster, ClusterRow, DeploymentRow, Deployments, Holds, NodeRow, Nodes, PlacementRow,
    Placements, ScopeRules, Settings, Subscriptions, Table,
};
use abide_model::view::{RawView, ReadError, View as _};

/// The feature level from which the cluster's row counts the changes of its deployments. An old row keeps its level
/// until all nodes run.
const COUNTED_DEPLOYS_LEVEL: u32 = 14;

/// The tables of meta.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wanted {
    pub cluster: ClusterRow,
    /// Includes removed nodes.
    pub nodes: BTreeMap<NodeId, NodeRow>,
    /// Includes meta.
    pub placements: BTreeMap<PartitionId, PlacementRow>,
    /// Settings that are not at their default.
    pub settings: BTreeMap<String, String>,
    /// Services that run elsewhere, by the id of their deployment.
    pub deployments: BTreeMap<String, DeploymentRow>,
    pub access: AccessRow,
    /// Tokens by name.
    pub tokens: BTreeMap<String, TokenRow>,
    pub holds: HoldsRow,
    pub scope_rules: ScopeRulesRow,
    pub subscriptions: SubscriptionsRow,
}

impl Wanted {
    /// The tables in `view`; `None` before the cluster is founded. Unchanged deployments come from `previous`,
    /// because their manifests are large.
    ///
    /// # Errors
    /// [`ReadError`] when the store fails or a row does not decode; the caller must stop the process.
    pub fn read(view: &dyn RawView, previous: &Self) -> Result<Option<Self>, ReadError> {
        let Some(cluster) = view.get::<Cluster>(&())? else { return Ok(None) };
        let settings = view.all::<Settings>()?.into_iter().map(|(name, row)| (name, row.value)).collect();
        let is_known = cluster == previous.cluster && cluster.features >= COUNTED_DEPLOYS_LEVEL;
        Ok(Some(Self {
            cluster,
            nodes: all::<Nodes>(view)?,
            placements: all::<Placements>(view)?,
            settings,
            deployments: if is_known { previous.deployments.clone() } else { all::<Deployments>(view)? },
            access: view.get::<AccessPolicy>(&())?.unwrap_or_default(),
            tokens: all::<AccessTokens>(view)?,
            holds: view.get::<Holds>(&())?.unwrap_or_default(),
            scope_rules: view.get::<ScopeRules>(&())?.unwrap_or_default(),
            subscriptions: view.get::<Subscriptions>(&())?.unwrap_or_default(),
        }))
    }

    /// Returns whether only one build runs the code of each partition.
    #[must_use]
    pub fn runs_one_build(&self) -> bool {
        match self.settings.get(PARTITION_BUILDS.name) {
            Some(value) => value == ONE_BUILD,
            None => FeatureLevel(self.cluster.features).has(level::ONE_BUILD_BY_DEFAULT),
        }
    }

    #[must_use]
    pub fn number(&self, setting: &Setting) -> u64 {
        setting.number(self.settings.get(setting.name).map(String::as_str))
    }
}

fn all<T: Table<Key: Ord>>(view: &dyn RawView) -> Result<BTreeMap<T::Key, T::Value>, ReadError> {
    view.all::<T>().map(BTreeMap::from_iter)
}
