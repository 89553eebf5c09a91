//! Reads stored rows for the tables of one query. All functions run on the thread of a scan.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::ControlFlow;
use std::sync::Arc;

use abide_api::{Identity, Role};
use abide_engine::engine::{Engine, PartitionTables};
use abide_engine::request::Freshness;
use abide_model::concealment::conceal;
use abide_model::id::{InvocationId, PartitionId, PartitionKey};
use abide_model::protocol::Failure;
use abide_model::protocol::scope::Scope;
use abide_model::table::key::KeyWriter;
use abide_model::table::{CompletionRow, Completions, Results, Table as StoredTable, result};
use abide_model::view::{RawView, RowKey, View as _};
use abide_sql::{Cell, ColumnType, Domain, Scan, SqlColumn, SqlError, SqlErrorKind, Table};
use axum::Router;
use bytes::Bytes;
use tokio::runtime::Handle;

/// Maximum combinations of services and keys that are looked up one by one.
const LOOKUPS_MAX: usize = 50_000;
/// Pointers that a scan of results skips between two checks of its pace.
const PACE_POINTERS: u64 = 1_024;
/// The columns that quote a failure.
const FAILURE_COLUMNS: &[&str] = &["completion_failure", "failure", "last_failure", "last_fault"];

/// The name and type of a column, and its value in a row of type `R`.
pub(super) type ColumnSpec<R> = (&'static str, ColumnType, for<'a> fn(&'a R) -> Cell<'a>);
/// The bounds `[from, to)` of stored keys.
pub(super) type KeyRange = (RowKey, RowKey);
/// The disjoint ranges to read in each partition.
pub(super) type ScanRanges = BTreeMap<PartitionId, Vec<KeyRange>>;
pub(super) type ScanResult<T = ()> = Result<T, SqlError>;

pub(super) struct TableSource {
    pub(super) engine: Engine,
    /// The admin API without its access checks.
    pub(super) api: Router,
    pub(super) runtime: Handle,
    pub(super) freshness: Freshness,
    pub(super) identity: Option<Arc<Identity>>,
}

impl TableSource {
    /// Returns the name of `role` if the caller lacks it.
    pub(super) fn missing(&self, role: Role) -> Option<&'static str> {
        self.identity.as_ref().filter(|identity| !identity.role.includes(role)).map(|_| role.as_str())
    }

    pub(super) fn conceals_causes(&self) -> bool {
        self.identity.as_ref().is_some_and(|identity| !identity.has_role(Role::Operate))
    }

    /// Creates a column that shows the causes of failures only to the role `operate`.
    pub(super) fn column(&self, name: &str, kind: ColumnType) -> SqlColumn {
        let is_concealed = self.conceals_causes() && FAILURE_COLUMNS.contains(&name);
        SqlColumn { conceal: if is_concealed { Some(conceal) } else { None }, ..SqlColumn::new(name, kind) }
    }

    /// Creates a table. The columns in `payloads` need the role `read`.
    pub(super) fn table<R>(
        self: &Arc<Self>,
        name: &str,
        columns: &[ColumnSpec<R>],
        payloads: &[&str],
        read: impl Fn(&Self, &mut Scan) -> ScanResult + Send + Sync + 'static,
    ) -> Table {
        let columns = columns.iter().map(|(name, kind, _)| SqlColumn {
            missing_role: self.missing(Role::Read).filter(|_| payloads.contains(name)),
            ..self.column(name, *kind)
        });
        let source = Arc::clone(self);
        Table::new(name, columns.collect(), move |scan| read(&source, scan))
    }

    pub(super) fn open(
        &self,
        scan: &mut Scan,
        partition: PartitionId,
        tags: &'static [u8],
    ) -> ScanResult<PartitionTables> {
        scan.pace()?;
        self.runtime.block_on(self.engine.reader().tables(partition, tags, self.freshness)).map_err(|error| {
            unavailable(format!("cannot read {partition}: {error}; the read mode `stale` needs no leader"))
        })
    }

    /// Visits the rows of `T` in `ranges`. `tags` lists `T` and every table that `visit` reads.
    pub(super) fn read<T: StoredTable>(
        &self,
        scan: &mut Scan,
        tags: &'static [u8],
        ranges: ScanRanges,
        mut visit: impl FnMut(&mut Scan, &dyn RawView, T::Key, T::Value) -> ScanResult,
    ) -> ScanResult {
        for (partition, ranges) in ranges {
            let view = self.open(scan, partition, tags)?.view;
            for range in &ranges {
                rows::<T>(scan, &*view, range, |scan, key, value| visit(scan, &*view, key, value))?;
            }
        }
        Ok(())
    }

    pub(super) fn partition(&self, key: PartitionKey) -> PartitionId {
        PartitionId::of(key, self.engine.partitions())
    }

    pub(super) fn everywhere(&self, ranges: &[KeyRange]) -> ScanRanges {
        (0..self.engine.partitions()).map(|partition| (PartitionId(partition), ranges.to_vec())).collect()
    }

    /// Returns the ranges of a table whose keys start with an invocation id, if the filters list ids or object keys.
    pub(super) fn invocation_ranges(&self, scan: &Scan, tag: u8) -> Option<ScanRanges> {
        let mut ranges = ScanRanges::new();
        let mut add = |partition_key, first, last| {
            let bounds = |unique| {
                let mut key = KeyWriter::new(tag);
                key.invocation(InvocationId { partition_key, unique });
                key.prefix_bounds()
            };
            ranges.entry(self.partition(partition_key)).or_default().push((bounds(first).0, bounds(last).1));
        };
        if let Some(ids) = scan.domain("id").values() {
            for id in ids.iter().filter_map(|id| id.parse::<InvocationId>().ok()) {
                add(id.partition_key, id.unique, id.unique);
            }
        } else {
            let domains = ["target_service_key", "service_key"].map(|column| scan.domain(column));
            for key in domains.iter().find_map(Domain::values)? {
                add(PartitionKey::of(key), 0, u128::MAX);
            }
        }
        Some(ranges)
    }

    /// Returns the ranges of a table whose keys start with a service and an object key. `None` selects all services.
    pub(super) fn object_ranges(&self, scan: &Scan, tag: u8, services: Option<Vec<String>>) -> ScanRanges {
        let prefix = |texts: &[&str]| {
            let mut key = KeyWriter::new(tag);
            texts.iter().for_each(|text| key.text(text));
            key
        };
        let Some(services) = services.filter(|all| all.len() * self.engine.partitions() as usize <= LOOKUPS_MAX) else {
            return self.everywhere(&[prefix(&[]).prefix_bounds()]);
        };
        let keys = scan.domain("service_key");
        if let Some(keys) = keys.values().filter(|keys| keys.len() * services.len() <= LOOKUPS_MAX) {
            let mut ranges = ScanRanges::new();
            for key in keys {
                let objects = services.iter().map(|service| prefix(&[service, key]).prefix_bounds());
                ranges.entry(self.partition(PartitionKey::of(key))).or_default().extend(objects);
            }
            return ranges;
        }
        let ranges = services.iter().map(|service| {
            let mut key = prefix(&[service]);
            // Stored keys escape a zero byte. A shorter prefix is always correct.
            keys.prefix().bytes().take_while(|byte| *byte != 0).for_each(|byte| key.u8(byte));
            key.prefix_bounds()
        });
        self.everywhere(&ranges.collect::<Vec<_>>())
    }
}

/// Returns the services that the filters on `column` list.
pub(super) fn services(scan: &Scan, column: &str) -> Option<Vec<String>> {
    Some(scan.domain(column).values()?.iter().cloned().collect())
}

/// Visits rows without decoding them, and counts them against the query's limits.
pub(super) fn raw_rows(
    scan: &mut Scan,
    view: &dyn RawView,
    (from, to): &KeyRange,
    mut visit: impl FnMut(&mut Scan, &[u8], &Bytes) -> ScanResult,
) -> ScanResult {
    // A seek costs time even if it finds nothing.
    scan.count_read()?;
    let mut result = Ok(());
    let scanned = view.scan_raw(from, to, &mut |key, value| {
        result = scan.count_read().and_then(|()| visit(scan, key, value));
        if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    scanned.map_err(unavailable).and(result)
}

pub(super) fn rows<T: StoredTable>(
    scan: &mut Scan,
    view: &dyn RawView,
    range: &KeyRange,
    mut visit: impl FnMut(&mut Scan, T::Key, T::Value) -> ScanResult,
) -> ScanResult {
    raw_rows(scan, view, range, |scan, key, value| {
        visit(scan, T::decode_key(key).map_err(unavailable)?, view.decode_stored::<T>(key, value).map_err(unavailable)?)
    })
}

/// Visits the results in a range of [`Completions`]. A scan of all results follows no pointer, and has no order by id.
pub(super) fn results(
    scan: &mut Scan,
    view: &dyn RawView,
    range: &KeyRange,
    mut visit: impl FnMut(&mut Scan, InvocationId, CompletionRow) -> ScanResult,
) -> ScanResult {
    if *range != Completions::whole() {
        return rows::<Completions>(scan, view, range, visit);
    }
    rows::<Results>(scan, view, &Results::whole(), |scan, (_, id), row| visit(scan, id, row))?;

    let mut pointers = 0_u64;
    let mut visit_whole = |key: &[u8], value: &Bytes| {
        // The query's limit on rows has counted the result of a pointer.
        let Some(id) = result::held_by(key, value).map_err(unavailable)? else {
            pointers += 1;
            return if pointers.is_multiple_of(PACE_POINTERS) { scan.pace() } else { Ok(()) };
        };
        scan.count_read()?;
        visit(scan, id, Completions::decode_value(value).map_err(unavailable)?)
    };
    let mut visited = Ok(());
    let scanned = view.scan_raw(&range.0, &range.1, &mut |key, value| {
        visited = visit_whole(key, value);
        if visited.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    scanned.map_err(unavailable).and(visited)
}

pub(super) fn get<T: StoredTable>(view: &dyn RawView, key: &T::Key) -> ScanResult<Option<T::Value>> {
    view.get::<T>(key).map_err(unavailable)
}

pub(super) fn push<R>(scan: &mut Scan, columns: &[ColumnSpec<R>], row: &R) -> ScanResult {
    scan.push(&|index| (columns[index].2)(row))
}

pub(super) fn unavailable(error: impl Display) -> SqlError {
    SqlErrorKind::Unavailable.because(error)
}

pub(super) fn id_cell(id: &[u8]) -> Cell<'static> {
    InvocationId::from_bytes(id).map(|id| id.to_string()).into()
}

pub(super) fn scope_cell(key: &str) -> Cell<'_> {
    Scope::split(key).map(|(scope, _)| scope.name()).into()
}

pub(super) fn utf8_cell(bytes: &[u8]) -> Cell<'_> {
    std::str::from_utf8(bytes).ok().into()
}

pub(super) fn failure_cell(failure: Option<&Failure>) -> Cell<'static> {
    failure.map(|failure| format!("[{}] {}", failure.code, failure.message)).into()
}
