//! Answers the queries of the flows that run on this node.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::id::PartitionId;
use abide_model::index::IndexQuery;
use abide_model::protocol::scope::Scope;
use abide_model::table::Invocations;
use abide_model::view::{RawView, ReadError, View as _};
use abide_sdk::KeyPage;
use abide_sdk::client::{BoxFuture, TransportError};
use abide_sdk::host::{FlowIncarnation, QuerySource};
use bytes::Bytes;

use super::{EngineInner, Inspection, PartitionReader, QueryCaller};
use crate::request::EngineError;
use crate::request::client_error::refused_query;

/// Maximum keys of a page.
const KEYS_MAX: usize = 1_000;

// The futures hold only components, so a flow never keeps the engine alive.
impl QuerySource for EngineInner {
    fn query(&self, query: IndexQuery) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        Box::pin(self.indexes.clone().find_json(query, QueryCaller::Trusted))
    }

    fn keys(
        &self,
        service: &'static str,
        scope: Option<String>,
        after: Option<String>,
    ) -> BoxFuture<'static, Result<KeyPage, TransportError>> {
        let service = self.registry.stored_name(service).to_owned();
        let page = keys_in_scope(self.inspection.clone(), service, scope, after);
        let router = self.router.clone();
        Box::pin(async move { router.on_runtime(page).await.map_err(refused_query) })
    }

    fn unfinished(
        &self,
        flows: Vec<FlowIncarnation>,
    ) -> BoxFuture<'static, Result<BTreeSet<FlowIncarnation>, TransportError>> {
        let mut shares = BTreeMap::<_, BTreeSet<_>>::new();
        for flow in flows {
            shares.entry(self.router.partition(flow.id)).or_default().insert(flow);
        }
        let found = find_unfinished(self.reader.clone(), shares);
        let router = self.router.clone();
        Box::pin(async move { router.on_runtime(found).await.map_err(refused_query) })
    }

    fn founding(&self) -> Option<String> {
        let cluster = &self.router.cluster().wanted().cluster;
        (!cluster.cluster_id.is_empty()).then(|| format!("{}/{}", cluster.cluster_id, cluster.created_at))
    }
}

async fn find_unfinished(
    reader: PartitionReader,
    shares: BTreeMap<PartitionId, BTreeSet<FlowIncarnation>>,
) -> Result<BTreeSet<FlowIncarnation>, EngineError> {
    let mut found = BTreeSet::new();
    for (partition, flows) in shares {
        found.extend(reader.inspect(partition, move |view| unfinished_in(view, flows)).await?);
    }
    Ok(found)
}

fn unfinished_in(view: &dyn RawView, flows: BTreeSet<FlowIncarnation>) -> Result<Vec<FlowIncarnation>, ReadError> {
    let mut found = Vec::new();
    for flow in flows {
        if view.get::<Invocations>(&flow.id)?.is_some_and(|row| row.incarnation == flow.incarnation) {
            found.push(flow);
        }
    }
    Ok(found)
}

async fn keys_in_scope(
    inspection: Inspection,
    service: String,
    scope: Option<String>,
    after: Option<String>,
) -> Result<KeyPage, EngineError> {
    let scope =
        scope.as_deref().map(Scope::new).transpose().map_err(|error| EngineError::invalid(error.to_string()))?;
    let prefix = scope.map(|scope| scope.qualify("")).unwrap_or_default();
    let found = inspection.keys_after(&service, &prefix, KEYS_MAX, after.as_deref()).await?;
    let mut page = KeyPage::default();
    // The empty prefix also matches the keys of all scopes.
    page.keys.extend(found.items.into_iter().filter(|key| scope.is_some() || Scope::split(key).is_none()));
    page.next = found.next;
    Ok(page)
}
