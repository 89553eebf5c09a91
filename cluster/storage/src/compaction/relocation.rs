//! The compaction filter. It paces every merge, and lets a [`Compaction`](super::Compaction) rewrite rows and stop.
//!
//! fjall creates the filter on the thread that merges. Only a merge inside [`Relocation::run`] can be stopped, because
//! an error in one of fjall's workers would poison the store.

use std::cell::RefCell;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fjall::compaction::filter::{CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict};

use super::{TABLES, blob_usage::KeySet, writeback::Writeback};
use crate::compression::compress_row;
use crate::results;

thread_local! {
    static REQUEST: RefCell<MergeRequest> = RefCell::default();
}

/// The factory of the filters.
pub(crate) struct Relocation {
    engine: PathBuf,
    is_for_results: bool,
}

/// The values that a merge replaces.
#[derive(Clone, Default)]
pub(super) enum RowRewrite {
    #[default]
    Nothing,
    /// Copies every live blob, so that all older blob files become unused.
    Blobs,
    /// Also compresses the large rows that are still plain.
    BlobsAndPlainRows,
    /// Copies only the blobs of these keys.
    BlobsOf(Arc<KeySet>),
}

#[derive(Clone, Default)]
struct MergeRequest {
    rewrite: RowRewrite,
    stop: Option<Arc<AtomicBool>>,
}

struct RelocationFilter {
    request: MergeRequest,
    writeback: Writeback,
}

impl Relocation {
    pub(crate) fn new(engine: &Path, keyspace: &str) -> Self {
        Self { engine: engine.to_path_buf(), is_for_results: keyspace == results::NAME }
    }

    /// Returns the folder of the tables. It does not exist yet when fjall creates this factory.
    fn tables(&self) -> PathBuf {
        let results = if self.is_for_results { results::folder(&self.engine).ok().flatten() } else { None };
        results.unwrap_or_else(|| self.engine.join("keyspaces/1")).join(TABLES)
    }

    /// Runs a merge that fails once `stop` is set.
    pub(super) fn run<T>(rewrite: RowRewrite, stop: &Arc<AtomicBool>, merge: impl FnOnce() -> T) -> T {
        REQUEST.set(MergeRequest { rewrite, stop: Some(Arc::clone(stop)) });
        let result = merge();
        REQUEST.set(MergeRequest::default());
        result
    }
}

impl Factory for Relocation {
    fn name(&self) -> &str {
        "relocation"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        let request = REQUEST.with_borrow(MergeRequest::clone);
        Box::new(RelocationFilter { request, writeback: Writeback::new(self.tables()) })
    }
}

impl CompactionFilter for RelocationFilter {
    fn filter_item(&mut self, item: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
        let MergeRequest { rewrite, stop } = &self.request;
        if stop.as_ref().is_some_and(|stop| stop.load(Ordering::Relaxed)) {
            // The next start removes the unfinished files.
            return Err(io::Error::from(io::ErrorKind::Interrupted).into());
        }
        self.writeback.advance(item.key().len())?;
        let keeps_blob = || match rewrite {
            RowRewrite::Nothing => true,
            RowRewrite::Blobs | RowRewrite::BlobsAndPlainRows => false,
            RowRewrite::BlobsOf(keys) => !keys.contains(item.key()),
        };
        if item.is_indirection() && keeps_blob() {
            return Ok(Verdict::Keep);
        }
        let value = item.value()?;
        self.writeback.advance(value.len())?;
        if matches!(rewrite, RowRewrite::BlobsAndPlainRows)
            && let Some(compressed) = compress_row(&value)
        {
            return Ok(Verdict::ReplaceValue(compressed.into()));
        }
        Ok(if item.is_indirection() { Verdict::ReplaceValue(value) } else { Verdict::Keep })
    }
}
