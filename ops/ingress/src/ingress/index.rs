//! Serves the pages and counts of public indexes, once or as server-sent events.

use std::net::IpAddr;

use abide_api::input::index_query;
use abide_engine::engine::{LiveQuery, QueryCaller};
use abide_engine::request::permission::NotPermitted;
use abide_engine::request::{EngineError, Freshness};
use abide_model::index::IndexQuery;
use abide_model::protocol::Header;
use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, stream};
use http::request::Parts;
use http::{Method, StatusCode};

use super::access::IngressCaller;
use super::answer::{self, BufferedResponse};
use super::error::IngressError;
use super::live::{self, KEEP_ALIVE, KEEP_ALIVE_INTERVAL, LiveClient, Waited};
use super::path::IndexPath;
use super::route::RoutedRequest;
use super::{IngressState, query_token, watch};

/// Sets [`IndexQuery::is_typed`].
const TYPED_HEADER: &str = "x-abide-typed";

impl IngressState {
    pub(super) async fn query_index(
        &self,
        routed: &RoutedRequest<'_>,
        path: IndexPath<'_>,
        address: IpAddr,
    ) -> Result<BufferedResponse, IngressError> {
        let RoutedRequest { head, caller, .. } = routed;
        routed.allow(&[Method::GET], "GET")?;
        if watch::wants_events(head) {
            let client = self.live_client(address, head, caller)?;
            let mut query = self.subscribe_to_index(routed, path).await?;
            // A refusal of the first answer can still get its own status.
            let first = event(&query.next().await?);
            let rest = stream::unfold(QueryWatcher { client, query }, QueryWatcher::next_write);
            return Ok(self.respond_live(caller.event_account(address), stream::iter([first]).chain(rest)));
        }
        query_token::refuse(head)?;
        let freshness = freshness(head)?;
        let query = self.admit_query(routed, path)?;
        let found = self.engine.indexes().find_document(query, outside(caller), freshness).await?;
        Ok(answer::json(StatusCode::OK, found))
    }

    /// Starts the live query of its own route, or of a subscription of `/restate/live`.
    pub(super) async fn subscribe_to_index(
        &self,
        routed: &RoutedRequest<'_>,
        path: IndexPath<'_>,
    ) -> Result<LiveQuery, IngressError> {
        let query = self.admit_query(routed, path)?;
        Ok(self.engine.indexes().watch(query, outside(&routed.caller)).await?)
    }

    /// Parses the query and applies the rules of the listener. The engine applies those of the index.
    fn admit_query(&self, routed: &RoutedRequest<'_>, mut path: IndexPath<'_>) -> Result<IndexQuery, IngressError> {
        let RoutedRequest { directory, head, caller } = routed;
        directory.use_stored_names(&mut path.service, None);
        // Permissions come first, so that a caller learns nothing about the indexes of other services.
        caller.check_service(&path.service)?;
        if directory.kind(&path.service).is_none() {
            return Err(IngressError::UnknownService(path.service.into_owned()));
        }
        // The engine ignores `require` without an identity.
        if matches!(caller, IngressCaller::Anonymous) && self.has_requirement(&path) {
            let reason = "the index requires a role or claim, but this node verifies no tokens; set `auth.required`";
            return Err(NotPermitted(reason.to_owned()).into());
        }
        let query = parse_query(head, path)?;
        self.check_quotas(caller, &query.service, false)?;
        Ok(query)
    }

    /// Returns whether the index or its service requires a role or claim.
    fn has_requirement(&self, path: &IndexPath<'_>) -> bool {
        let mut restricted = self.engine.indexes().declared().iter().filter(|index| index.require.is_some());
        let service = self.engine.registry().get(&path.service).filter(|_| !self.is_anonymous_index(path));
        restricted.any(|index| index.definition.service == path.service && index.definition.name == path.index)
            || service.is_some_and(|service| service.descriptor().options.require.is_some())
    }
}

fn outside(caller: &IngressCaller) -> QueryCaller {
    QueryCaller::Outside(caller.identity().cloned())
}

fn parse_query(head: &Parts, path: IndexPath<'_>) -> Result<IndexQuery, EngineError> {
    let is_token = |pair: &str| pair.split_once('=').is_some_and(|(name, _)| name == query_token::PARAMETER);
    let parameters: Vec<_> = head.uri.query().unwrap_or_default().split('&').filter(|pair| !is_token(pair)).collect();
    let mut query = IndexQuery::new(path.service, path.index);
    query.is_count = path.is_count;
    query.is_typed = head.headers.contains_key(TYPED_HEADER);
    index_query(query, &parameters.join("&")).map_err(|error| {
        metrics::counter!("abide_index_rejections_total", "reason" => "invalid").increment(1);
        EngineError::Invalid { reason: error.to_string() }
    })
}

fn freshness(head: &Parts) -> Result<Freshness, EngineError> {
    let header = head.headers.get(Freshness::HEADER).map(|value| Header {
        key: Freshness::HEADER.to_owned(),
        value: String::from_utf8_lossy(value.as_bytes()).into_owned(),
    });
    match Freshness::of_headers(header.as_slice()) {
        Ok(requested) => Ok(requested.unwrap_or(Freshness::Linear)),
        Err(error) => Err(EngineError::Invalid { reason: error.to_string() }),
    }
}

/// A response that follows one live query.
struct QueryWatcher {
    client: LiveClient,
    query: LiveQuery,
}

impl QueryWatcher {
    async fn next_write(mut self) -> Option<(Bytes, Self)> {
        let bytes = match self.client.wait(KEEP_ALIVE_INTERVAL, self.query.next()).await {
            Waited::Ready(Ok(json)) => event(&json),
            Waited::TimedOut => KEEP_ALIVE,
            // The client reconnects, and then receives a lasting error with its status.
            Waited::Ready(Err(_)) | Waited::Ended => return None,
        };
        Some((bytes, self))
    }
}

fn event(json: &[u8]) -> Bytes {
    let mut out = BytesMut::new();
    live::put_event(&mut out, "", json);
    out.freeze()
}
