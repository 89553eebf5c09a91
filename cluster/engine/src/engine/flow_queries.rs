//! Answers the queries of the flows that run on this node.

use abide_model::index::IndexQuery;
use abide_model::protocol::scope::Scope;
use abide_sdk::__private::QuerySource;
use abide_sdk::KeyPage;
use abide_sdk::client::{BoxFuture, TransportError};
use bytes::Bytes;

use super::{EngineInner, Inspection, QueryCaller};
use crate::request::client_error::refused_query;
use crate::request::{EngineError, Freshness};

/// Maximum keys of a page.
const KEYS_MAX: usize = 1_000;

// The futures hold only components, so a flow never keeps the engine alive.
impl QuerySource for EngineInner {
    fn query(&self, query: IndexQuery) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let indexes = self.indexes.clone();
        Box::pin(async move {
            let answer = indexes.find(query, QueryCaller::Trusted, Freshness::Linear).await.map_err(refused_query)?;
            Ok(answer.to_json().into())
        })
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
