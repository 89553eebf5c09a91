//! The driver's part of a compaction: it trims the logs completely, and owns the thread that rewrites the stores.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use abide_model::id::PartitionId;
use abide_partition::{FollowerProgress, Input};
use abide_storage::{Compaction, CompactionProgress, StorageError};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Replicas;
use crate::cluster::{Cluster, node_of};
use crate::driver::disk::Disk;
use crate::driver::fatal::Fatal;

/// Time that a store may wait for readers of its old files. It exceeds the time that an idle export stays open.
const WAIT_MAX: Duration = Duration::from_secs(120);
/// The pause after every step, in which other writers get their turn.
const PAUSE_MIN: Duration = Duration::from_millis(2);
/// The longest pause of a waiting compaction. Each of its steps writes a small table.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A request to drop a partition's log entries up to `through`, and all older copies of its rows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TrimRequest {
    pub(crate) partition: PartitionId,
    pub(crate) through: u64,
    /// Whether the entries stay that a live follower or the continuous backup lacks. That follower would otherwise need a
    /// snapshot, and the backup would have a gap.
    pub(crate) spares_followers: bool,
}

/// The reason why a [`TrimRequest`] is not finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TrimDelay {
    #[error("is receiving a snapshot")]
    Receiving,
    #[error("is sending an older snapshot")]
    Sending,
    #[error("still has rows of an earlier replica")]
    Sweep,
    #[error("has not written its checkpoint")]
    Checkpoint,
    #[error("keeps entries for a lagging follower")]
    Follower,
    #[error("keeps entries for the continuous backup")]
    Backup,
    #[error("has not trimmed its log")]
    Log,
}

/// The reason why a node's stores were not rewritten.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RewriteError {
    #[error("a compaction is already running; repeat the request when it has ended")]
    Running,
    #[error("`{}` holds the rows of a diverged replica; move or delete that folder", .0.display())]
    Evidence(PathBuf),
    #[error("the compaction needs {} MiB of free disk space, but {} MiB are free", .needed >> 20, .free >> 20)]
    Space { needed: u64, free: u64 },
    #[error("a snapshot or a query still reads the old files; repeat the request later, or after a restart")]
    Readers,
    #[error("the store does not flush its writes; check the disk")]
    Flush,
    #[error("the node is stopping")]
    Stopped,
    #[error(transparent)]
    Storage(#[from] StorageError),
}

pub(crate) type RewriteResponder = oneshot::Sender<Result<(), RewriteError>>;

/// The thread of the latest rewrite. Dropping it stops the thread, which must not keep the stores open.
pub(super) struct Rewrite {
    stop: Arc<AtomicBool>,
    /// Cleared before the thread responds, so that a caller can repeat its request at once.
    is_running: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Rewrite {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::warn!("the compaction thread panicked");
        }
    }
}

impl Rewrite {
    fn start(stores: Vec<Compaction>, cluster: Cluster, responder: RewriteResponder) -> std::io::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let is_running = Arc::new(AtomicBool::new(true));
        let mut rewrite = Self { stop: Arc::clone(&stop), is_running: Arc::clone(&is_running), thread: None };
        let thread = std::thread::Builder::new().name("abide-compact".into()).spawn(move || {
            let result = stores.into_iter().try_for_each(|store| rewrite_store(store, &cluster, &stop));
            is_running.store(false, Ordering::Release);
            // The caller may have stopped waiting.
            let _ = responder.send(result);
        })?;
        rewrite.thread = Some(thread);
        Ok(rewrite)
    }

    fn is_running(&self) -> bool {
        self.is_running.load(Ordering::Acquire) && self.thread.as_ref().is_some_and(|thread| !thread.is_finished())
    }
}

fn rewrite_store(mut store: Compaction, cluster: &Cluster, stop: &Arc<AtomicBool>) -> Result<(), RewriteError> {
    // A full disk would stop the node, so the compaction leaves the reserve alone.
    let space = cluster.space();
    let needed = store.space_needed() + space.reserve;
    if space.total > 0 && space.free < needed {
        return Err(RewriteError::Space { needed, free: space.free });
    }
    let mut advanced_at = Instant::now();
    loop {
        let progress = store.step(stop);
        if stop.load(Ordering::Relaxed) {
            return Err(RewriteError::Stopped);
        }
        let is_late = advanced_at.elapsed() > WAIT_MAX;
        match progress? {
            CompactionProgress::Done => return Ok(()),
            CompactionProgress::Advanced => advanced_at = Instant::now(),
            CompactionProgress::AwaitsFlush if is_late => return Err(RewriteError::Flush),
            CompactionProgress::AwaitsReaders if is_late => return Err(RewriteError::Readers),
            CompactionProgress::AwaitsFlush | CompactionProgress::AwaitsReaders => {}
        }
        std::thread::sleep(advanced_at.elapsed().clamp(PAUSE_MIN, PAUSE_MAX));
    }
}

impl Replicas {
    /// Advances a request, and returns `None` once it is finished. The caller repeats it until then.
    pub(crate) fn trim_all(&mut self, request: TrimRequest) -> Result<Option<TrimDelay>, Fatal> {
        let TrimRequest { partition: id, through, spares_followers } = request;
        if self.restores.contains(id) {
            return Ok(Some(TrimDelay::Receiving));
        }
        // The checkpoint of a replaced generation writes rows that are swept afterwards.
        let current = self.get(id).map(|partition| partition.generation());
        let writes_old_rows =
            self.checkpointing.iter().any(|(partition, generation)| *partition == id && Some(*generation) != current);
        if writes_old_rows || self.sweeper.is_sweeping_any(id) {
            return Ok(Some(TrimDelay::Sweep));
        }
        let Some(local) = self.open.get_mut(&id) else { return Ok(None) };
        if local.exports.withdraw_before(through) {
            local.handle(Input::Withdraw)?;
        }
        if local.exports.is_sending_before(through) {
            return Ok(Some(TrimDelay::Sending));
        }
        if local.stored_log_start >= through {
            // A newer export holds no erased rows, but the rewrite would wait until it expires.
            if local.exports.withdraw_before(u64::MAX) {
                local.handle(Input::Withdraw)?;
            }
            return Ok(None);
        }
        if local.durable < through {
            local.checkpoint_goal = local.checkpoint_goal.max(through);
            return Ok(Some(TrimDelay::Checkpoint));
        }
        let lags = |follower: &FollowerProgress| {
            follower.matched < through && self.cluster.is_alive(node_of(follower.replica))
        };
        if spares_followers && local.partition.stats().progress.iter().any(lags) {
            return Ok(Some(TrimDelay::Follower));
        }
        if spares_followers && self.cluster.unsaved_after(id).is_some_and(|saved| saved < through) {
            return Ok(Some(TrimDelay::Backup));
        }
        local.handle(Input::TrimAll { through })?;
        Ok(Some(TrimDelay::Log))
    }

    /// Starts to remove all deleted rows and trimmed entries from the files of both stores.
    pub(crate) fn begin_rewrite(&mut self, responder: RewriteResponder, disk: &mut Disk) -> Result<(), Fatal> {
        if let Err(error) = self.check_rewrite() {
            // The caller may have stopped waiting.
            let _ = responder.send(Err(error));
            return Ok(());
        }
        let stores: Vec<_> = disk.store()?.compaction().into_iter().chain(self.state.compaction()).collect();
        match Rewrite::start(stores, self.cluster.clone(), responder) {
            Ok(rewrite) => self.rewrite = Some(rewrite),
            Err(error) => tracing::error!(%error, "cannot start the compaction thread"),
        }
        Ok(())
    }

    fn check_rewrite(&self) -> Result<(), RewriteError> {
        if self.rewrite.as_ref().is_some_and(Rewrite::is_running) {
            return Err(RewriteError::Running);
        }
        let has_files = |folder: &&PathBuf| folder.read_dir().is_ok_and(|mut files| files.next().is_some());
        match self.settings.evidence.as_ref().filter(has_files) {
            Some(folder) => Err(RewriteError::Evidence(folder.clone())),
            None => Ok(()),
        }
    }
}
