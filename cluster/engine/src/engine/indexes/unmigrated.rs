//! Searches for objects whose indexed values `migrate` would change.
//!
//! Replicas derive index rows from stored fields, without user code. A node therefore marks its answers until it has
//! compared all objects of the type. Only another program can then add such an object, so a deploy restarts the search.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use abide_model::erasure::KeySelection;
use abide_model::hold::{CodePhase, CodeSite};
use abide_model::id::PartitionId;
use abide_model::index::{IndexDefinition, IndexField};
use abide_model::table::{Fields, Objects, Table as _, fields};
use abide_model::view::{RawView, ReadError, RowKey, View as _};
use abide_sdk::host::Executable;
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::Indexes;
use crate::cluster::wire::NodeAddress;
use crate::request::Freshness;

/// Most objects of one read, which runs on the driver's thread.
const PAGE_OBJECTS_MAX: usize = 64;
/// A page ends once its fields have this many bytes.
const PAGE_BYTES_SOFT_MAX: usize = 1 << 20;
/// Most full pages that one query reads, so that the first answer on small data is exact.
const QUERY_PAGES_MAX: usize = 4;
/// The pause of the background search while it advances.
const PAGE_PAUSE: Duration = Duration::from_millis(10);
/// The pause while it does not, and between the rounds of a marked live query.
pub(super) const RECHECK_PAUSE: Duration = Duration::from_secs(1);
/// The handler that reports name for this code. A hold on it stops no real handler.
const SEARCH_HANDLER: &str = "abide.index";

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::engine) enum IndexMigration {
    #[default]
    Unknown,
    /// The search has stopped at an unmigrated object.
    Outstanding,
    Complete,
}

pub(super) struct MigrationSearch {
    index: Arc<IndexDefinition>,
    code: Arc<dyn Executable>,
    position: Mutex<MigrationCursor>,
    /// Keeps concurrent queries from reading the same page.
    reading: Semaphore,
}

#[derive(Clone, Default, PartialEq)]
struct MigrationCursor {
    /// The processes of the cluster at the start of the search.
    processes: Vec<NodeAddress>,
    partition: u32,
    next: Option<RowKey>,
    status: IndexMigration,
}

#[derive(Default)]
struct MigrationPage {
    objects: Vec<(RowKey, Fields)>,
    next: Option<RowKey>,
}

impl MigrationSearch {
    pub(super) fn all(code: &Arc<dyn Executable>) -> impl Iterator<Item = Self> {
        code.indexes().into_iter().filter(|_| code.state_layout().migrate.is_some()).map(|declared| Self {
            index: Arc::new(declared.definition),
            code: Arc::clone(code),
            position: Mutex::default(),
            reading: Semaphore::new(1),
        })
    }
}

impl Indexes {
    /// Returns whether `index` may hold values from before `migrate`. Call it before you read the index.
    pub async fn may_be_unmigrated(&self, index: &IndexDefinition, freshness: Freshness) -> bool {
        self.migration_status(index, freshness).await != IndexMigration::Complete
    }

    /// Only a linear read continues the search, because the others must not wait for a quorum.
    pub(in crate::engine) async fn migration_status(
        &self,
        index: &IndexDefinition,
        freshness: Freshness,
    ) -> IndexMigration {
        let Some(search) = self.0.migrations.iter().find(|search| *search.index == *index) else {
            return IndexMigration::Complete;
        };
        let router = &self.0.router;
        let processes = router.cluster().reported_addresses();
        let build = router.host().containment().crashes().facts().map_or(0, |facts| facts.build);
        let is_mixed = router.cluster().peer_programs().bind_in_other_build(&index.service, build);
        if is_mixed || search.position.lock().processes != processes {
            *search.position.lock() = MigrationCursor { processes, ..MigrationCursor::default() };
        }
        if !is_mixed
            && freshness == Freshness::Linear
            && let Ok(_reading) = search.reading.try_acquire()
        {
            Box::pin(self.continue_search(search)).await;
        }
        search.position.lock().status
    }

    pub(super) async fn keep_searching(&self) {
        let searches: Vec<_> = self.0.migrations.iter().map(|search| self.repeat_search(search)).collect();
        join_all(searches).await;
    }

    async fn repeat_search(&self, search: &MigrationSearch) {
        loop {
            let before = search.position.lock().clone();
            self.migration_status(&search.index, Freshness::Linear).await;
            let has_advanced = *search.position.lock() != before;
            sleep(if has_advanced { PAGE_PAUSE } else { RECHECK_PAUSE }).await;
        }
    }

    async fn continue_search(&self, search: &MigrationSearch) {
        let mut pages = 0;
        let mut cursor = search.position.lock().clone();
        while cursor.status != IndexMigration::Complete && pages < QUERY_PAGES_MAX {
            let Some(next) = self.search_page(search, cursor.clone()).await else { return };
            let mut position = search.position.lock();
            // A deploy has restarted the search meanwhile.
            if *position != cursor {
                return;
            }
            position.clone_from(&next);
            if next.status == IndexMigration::Outstanding {
                return;
            }
            pages += usize::from(next.partition == cursor.partition);
            cursor = next;
        }
    }

    /// Returns `None` if the partition does not answer, or if the code is held.
    async fn search_page(&self, search: &MigrationSearch, mut cursor: MigrationCursor) -> Option<MigrationCursor> {
        let (first, end) = KeySelection::prefix(&search.index.service, "").bounds::<Objects>();
        let from = cursor.next.take().unwrap_or(first);
        let limit = if cursor.status == IndexMigration::Outstanding { 1 } else { PAGE_OBJECTS_MAX };
        let read =
            self.0.reader.inspect(PartitionId(cursor.partition), move |view| read_page(view, &from, &end, limit));
        let MigrationPage { objects, next } = read.await.ok()?;
        let index = Arc::clone(&search.index);
        let code = Arc::clone(&search.code);
        let compare = move || objects.into_iter().find(|(_, stored)| is_unmigrated(&*code, &index, stored));
        let site = CodeSite { service: &search.index.service, handler: SEARCH_HANDLER, ..CodeSite::default() };
        let found = self.0.router.host().containment().check(site, CodePhase::Check, compare).await.ok()?;
        cursor.status = if found.is_some() { IndexMigration::Outstanding } else { IndexMigration::Unknown };
        cursor.next = found.map(|(key, _)| key).or(next);
        cursor.partition += u32::from(cursor.next.is_none());
        if cursor.partition == self.0.router.partitions() {
            cursor.status = IndexMigration::Complete;
        }
        Some(cursor)
    }
}

fn read_page(view: &dyn RawView, from: &RowKey, end: &RowKey, limit: usize) -> Result<MigrationPage, ReadError> {
    let rows = view.page::<Objects>(from, end, limit.saturating_add(1))?;
    let mut page = MigrationPage::default();
    let mut bytes = 0;
    for (object, row) in rows {
        let key = Objects::encode_key(&object);
        if page.objects.len() == limit || bytes >= PAGE_BYTES_SOFT_MAX {
            page.next = Some(key);
            break;
        }
        let stored = fields(view, &object, &row)?;
        bytes += stored.values().map(bytes::Bytes::len).sum::<usize>();
        page.objects.push((key, stored));
    }
    Ok(page)
}

/// Runs user code. An object whose migration fails counts too.
fn is_unmigrated(code: &dyn Executable, index: &IndexDefinition, stored: &Fields) -> bool {
    if stored.is_empty() {
        return false;
    }
    let Ok(Ok(seen)) = catch_unwind(AssertUnwindSafe(|| code.state_layout().converted(code, stored))) else {
        return true;
    };
    let value = |fields: &Fields, field: &IndexField| {
        serde_json::from_slice::<Value>(fields.get(&field.name).map_or(field.default.as_bytes(), |json| &json[..])).ok()
    };
    index.fields.iter().any(|field| value(&seen, field) != value(stored, field))
}
