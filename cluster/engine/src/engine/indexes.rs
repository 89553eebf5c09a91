//! Queries of indexes.
//!
//! The receiving node checks a query against its own code, reads every partition and merges the results.
//!
//! | module | duty |
//! |---|---|
//! | `access` | decides whether an outside caller may run a query |
//! | `read` | runs a scan in partitions, on local replicas or through their leaders |
//! | `live` | reads a partition again when its rows change |
//! | `catalog` | adds, lists and drops indexes |
//! | `declare` | keeps the indexes of this node's code in all partitions |
//! | `unmigrated` | searches for objects whose indexed values `migrate` would change |
//! | `upgrade` | rebuilds the indexes of operators that read too few formats of times |
//! | `names` | suggests an index for a mistaken name |
//! | `public` | lists the indexes that the ingress serves |

mod access;
mod catalog;
mod confirm;
mod declare;
mod live;
mod names;
mod public;
mod read;
mod unmigrated;
mod upgrade;

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use abide_api::Identity;
use abide_api::input::resolve_times;
use abide_host::Refusal;
use abide_macros::boxed;
use abide_model::error::{self, ErrorCode};
use abide_model::id::PartitionId;
use abide_model::index::{IndexAnswer, IndexDefinition, IndexOrigin, IndexQuery, IndexScan, InvalidQuery};
use abide_model::protocol::Failure;
use abide_sdk::Registry;
use abide_sdk::client::TransportError;
use abide_sdk::host::IndexDeclaration;
use bytes::Bytes;
use metrics::{Counter, counter};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

pub use self::catalog::StoredIndex;
pub use self::live::LiveQuery;
use self::live::SharedQuery;
use self::read::PartitionRead;
pub(super) use self::unmigrated::IndexMigration;
use self::unmigrated::MigrationSearch;
use super::read::PartitionReader;
use super::route::RequestRouter;
use super::watch::Watches;
use crate::request::client_error::refused_query;
use crate::request::{EngineError, Freshness};

/// Queries in flight on one node. Live queries have the limit of watchers instead.
const QUERIES_MAX: usize = 1_024;
/// Threads that scan at the same time.
const SCANS_MAX: usize = 8;
/// The partition whose definitions describe the indexes of operators.
const CATALOG_PARTITION: PartitionId = PartitionId(0);

/// The sender of a query.
#[derive(Clone, Debug)]
pub enum QueryCaller {
    /// A flow, the in-process client or the admin API. It may read every index.
    Trusted,
    /// A client of the ingress. It has no identity on a node without `auth.required`.
    Outside(Option<Identity>),
}

/// The indexes of a cluster, as one node sees them. Clones share them.
#[derive(Clone)]
pub struct Indexes(Arc<IndexesInner>);

struct IndexesInner {
    router: RequestRouter,
    reader: PartitionReader,
    watches: Watches,
    registry: Registry,
    declared: Vec<IndexDeclaration>,
    migrations: Vec<MigrationSearch>,
    queries: Semaphore,
    scans: Arc<Semaphore>,
    /// Keeps concurrent queries from adding the same missing index.
    adding: Semaphore,
    /// The live queries, by their encoded scan.
    live: Mutex<HashMap<Vec<u8>, Weak<SharedQuery>>>,
    scan_count: Counter,
}

impl Indexes {
    pub(super) fn new(router: RequestRouter, reader: PartitionReader, watches: Watches, registry: Registry) -> Self {
        for reason in ["invalid", "not_ready"] {
            counter!("abide_index_rejections_total", "reason" => reason).increment(0);
        }
        Self(Arc::new(IndexesInner {
            router,
            reader,
            watches,
            declared: registry.bound().flat_map(|service| service.indexes()).collect(),
            migrations: registry.bound().flat_map(MigrationSearch::all).collect(),
            registry,
            queries: Semaphore::new(QUERIES_MAX),
            scans: Arc::new(Semaphore::new(SCANS_MAX)),
            adding: Semaphore::new(1),
            live: Mutex::default(),
            scan_count: counter!("abide_index_scans_total"),
        }))
    }

    /// Returns the indexes of this node's code.
    #[must_use]
    pub fn declared(&self) -> &[IndexDeclaration] {
        &self.0.declared
    }

    /// Runs a query. Any executor can poll the future.
    ///
    /// # Errors
    /// [`EngineError::Invalid`] for a query that does not fit the index. [`Refusal::Invalid`] has the status 403, 404,
    /// 409 if the client expects other fields, or 503 while the index is not ready. The query fails if any partition
    /// does.
    #[boxed]
    pub async fn find(
        &self,
        query: IndexQuery,
        caller: QueryCaller,
        freshness: Freshness,
    ) -> Result<IndexAnswer, EngineError> {
        self.run_query(query, caller, freshness, |found, _| found.answer).await
    }

    /// Returns the answer of [`Indexes::find`] as the JSON that clients receive.
    ///
    /// # Errors
    /// Fails like [`Indexes::find`].
    #[boxed]
    pub async fn find_document(
        &self,
        query: IndexQuery,
        caller: QueryCaller,
        freshness: Freshness,
    ) -> Result<Bytes, EngineError> {
        let is_typed = query.is_typed;
        let encode = move |answer: MarkedAnswer, scan: &IndexScan| {
            let json = Bytes::from(answer.to_json());
            if is_typed { with_fields(&json, scan) } else { json }
        };
        self.run_query(query, caller, freshness, encode).await
    }

    async fn run_query<T: Send + 'static>(
        &self,
        query: IndexQuery,
        caller: QueryCaller,
        freshness: Freshness,
        finish: impl FnOnce(MarkedAnswer, &IndexScan) -> T + Send + 'static,
    ) -> Result<T, EngineError> {
        let Ok(_in_flight) = self.0.queries.try_acquire() else {
            count_rejection("queries");
            return Err(Refusal::Overloaded.into());
        };
        let indexes = self.clone();
        let answer = async move {
            let scan = Arc::new(indexes.prepare(query, &caller).await?);
            let reads: Vec<_> =
                indexes.partitions().map(|partition| PartitionRead { partition, freshness, signal: None }).collect();
            let is_unmigrated = indexes.may_be_unmigrated(&scan.definition, freshness).await;
            let results = indexes.read_ready(&scan, &reads).await?;
            Ok(finish(MarkedAnswer { answer: scan.merge(results.iter()), is_unmigrated }, &scan))
        };
        self.0.router.on_runtime(answer).await
    }

    /// Like [`Indexes::find`], with the answer and the errors of the SDK.
    pub(crate) async fn find_json(self, query: IndexQuery, caller: QueryCaller) -> Result<Bytes, TransportError> {
        self.find_document(query, caller, Freshness::Linear).await.map_err(refused_query)
    }

    /// Subscribes to the answers of a query.
    ///
    /// # Errors
    /// Fails like [`Indexes::find`], except that only [`LiveQuery::next`] reports an index that is not ready.
    #[boxed]
    pub async fn watch(&self, query: IndexQuery, caller: QueryCaller) -> Result<LiveQuery, EngineError> {
        let scan = self.prepare_on_runtime(query.clone(), caller.clone()).await?;
        Ok(self.subscribe(scan, query, caller))
    }

    async fn prepare_on_runtime(&self, query: IndexQuery, caller: QueryCaller) -> Result<IndexScan, EngineError> {
        let indexes = self.clone();
        self.0.router.on_runtime(async move { indexes.prepare(query, &caller).await }).await
    }

    /// Finds the index, and checks the query and its caller.
    async fn prepare(&self, mut query: IndexQuery, caller: &QueryCaller) -> Result<IndexScan, EngineError> {
        let service = self.0.registry.stored_name(&query.service);
        let is_named = |definition: &IndexDefinition| definition.service == service && definition.name == query.index;
        let undeclared;
        let index = match self.0.declared.iter().find(|declared| is_named(&declared.definition)) {
            Some(declared) => declared,
            None => {
                undeclared = self.find_undeclared(service, &query, caller).await?;
                &undeclared
            }
        };
        // The errors of a plan describe the index, so they follow the checks that need no plan.
        if let QueryCaller::Outside(identity) = caller {
            access::check_index(&self.0.registry, index, &query, identity.as_ref())?;
        }
        access::check_peer_rules(self, &query, caller)?;
        resolve_times(&mut query, &index.definition).map_err(|error| {
            count_rejection("invalid");
            EngineError::invalid(error.to_string())
        })?;
        let scan = IndexScan::plan(&index.definition, &query, self.0.router.partitions()).map_err(invalid)?;
        if let QueryCaller::Outside(identity) = caller {
            access::authorize(self.0.router.host().containment(), index, &scan, identity.as_ref()).await?;
        }
        Ok(scan)
    }

    /// Finds an index that this node's code lacks. It prefers the ready version that was declared last.
    async fn find_undeclared(
        &self,
        service: &str,
        query: &IndexQuery,
        caller: &QueryCaller,
    ) -> Result<IndexDeclaration, EngineError> {
        let rows = self.usable_rows().await?;
        let versions =
            rows.iter().filter(|row| row.definition.service == service && row.definition.name == query.index);
        let best = versions.max_by_key(|row| (query.accepts(&row.definition), row.phase(), row.declared_at));
        let row = best.cloned().ok_or_else(|| match caller {
            QueryCaller::Trusted => self.unknown(service, &query.index, rows.iter().map(|row| &row.definition)),
            QueryCaller::Outside(_) => access::not_public(query),
        })?;
        // Only the declaring code knows the rules of access, so the client must try another node.
        if row.origin() == IndexOrigin::Code
            && matches!(caller, QueryCaller::Outside(_))
            && self.declared_anywhere().await?.contains(&row.definition.id())
        {
            return Err(Refusal::code_elsewhere(&format!("{}/{}", query.service, query.index)).into());
        }
        let is_public = row.origin() == IndexOrigin::OperatorPublic && self.is_public_deployment(service);
        Ok(IndexDeclaration { definition: row.definition, is_public, require: None, authorize: None })
    }

    fn is_declared(&self, definition: &IndexDefinition) -> bool {
        self.0.declared.iter().any(|declared| declared.definition == *definition)
    }

    /// Returns whether the ingress may serve the indexes that operators created on `service`. A native type that has
    /// replaced a deployment may protect its state with `authorize`, and a private service hides all of it.
    pub(super) fn is_public_deployment(&self, service: &str) -> bool {
        let deployed = self.0.registry.get(service).filter(|code| code.remote().is_some());
        deployed.is_some_and(|code| code.descriptor().handlers.iter().any(|handler| handler.public))
    }

    fn is_native(&self, service: &str) -> bool {
        self.0.registry.get(service).is_some_and(|service| service.remote().is_none())
    }

    fn partitions(&self) -> impl DoubleEndedIterator<Item = PartitionId> + use<> {
        (0..self.0.router.partitions()).map(PartitionId)
    }
}

struct MarkedAnswer {
    answer: IndexAnswer,
    /// See [`Indexes::may_be_unmigrated`].
    is_unmigrated: bool,
}

impl MarkedAnswer {
    fn to_json(&self) -> String {
        let mut json = self.answer.to_json();
        if self.is_unmigrated {
            json.insert_str(json.len() - 1, r#","unmigrated":true"#);
        }
        json
    }
}

/// Adds the names of the index's fields to the JSON object of an answer.
fn with_fields(answer: &[u8], scan: &IndexScan) -> Bytes {
    let start = format!(r#"{{"fields":{},"#, serde_json::Value::from(scan.definition.field_names()));
    [start.as_bytes(), &answer[1..]].concat().into()
}

pub(super) fn refused(status: u32, code: ErrorCode, text: impl Into<String>) -> EngineError {
    Refusal::Invalid(Failure::coded(status, code, text.into())).into()
}

fn invalid(error: InvalidQuery) -> EngineError {
    count_rejection(match error {
        InvalidQuery::LongValue { .. } => "value_bytes",
        InvalidQuery::PageSize(_) => "hits",
        _ => "invalid",
    });
    match error {
        InvalidQuery::OtherFields { .. } => refused(409, error::CONFLICT, error.to_string()),
        _ => EngineError::invalid(error.to_string()),
    }
}

fn count_rejection(reason: &'static str) {
    counter!("abide_index_rejections_total", "reason" => reason).increment(1);
}
