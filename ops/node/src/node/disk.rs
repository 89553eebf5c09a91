//! Watches the free space of the data folder, and records failures of its disk.
//!
//! The reserve stops clients from filling the disk, but not other programs. The node therefore also allocates a ballast
//! file, which it deletes when it has to start on a full disk.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use abide_engine::cluster::{Cluster, DiskSpace};
use abide_engine::config::Config;
use abide_engine::shutdown::Stop;

/// File that names the storage error that ended the last process.
const SUSPECT: &str = "DISK-SUSPECT";
const BALLAST: &str = "BALLAST";
/// Size of the ballast: room for the checkpoints after a replay. It takes at most half as much as the reserve.
const BALLAST_BYTES_MAX: u64 = 32 << 20;
/// Bytes of the ballast that make room for [`SUSPECT`].
const NOTE_BYTES: u64 = 64 << 10;
/// Time between two measurements.
const INTERVAL: Duration = Duration::from_millis(100);

/// The file system of a data folder.
#[derive(Clone)]
pub(super) struct DataDisk {
    folder: PathBuf,
    reserve: u64,
}

impl DataDisk {
    pub(super) fn new(config: &Config) -> Self {
        Self { folder: config.data.clone(), reserve: config.storage.reserve_bytes.0 }
    }

    /// Returns the space, without a reserve where the file system does not report it.
    fn measure(&self) -> DiskSpace {
        let (free, total) = free_and_total(&self.folder).unwrap_or_default();
        DiskSpace { free, reserve: self.reserve.min(total / 4), total }
    }

    /// Deletes the ballast if the start may need its space. Call it with the folder locked, before the first write.
    pub(super) fn make_room(&self) {
        let space = self.measure();
        if (space.is_critical() || space.reserve == 0) && fs::remove_file(self.folder.join(BALLAST)).is_ok() {
            tracing::warn!(free_bytes = space.free, "deleted `{BALLAST}` to make room for the start");
        }
    }

    /// Moves the note of an earlier failure into the log, once the node has started.
    pub(super) fn clear_suspect(&self) {
        let path = self.folder.join(SUSPECT);
        if let Ok(note) = fs::read_to_string(&path) {
            tracing::warn!(error = note.trim(), "the last process ended with a storage error; this start succeeded");
            if let Err(error) = fs::remove_file(&path) {
                tracing::warn!(%error, "cannot remove `{SUSPECT}`");
            }
        }
    }

    /// Writes a storage error to [`SUSPECT`], and returns it with the free space if that is the likely cause. The
    /// database does not pass on errors of its background threads.
    pub(super) fn record_failure(&self, error: &str) -> String {
        let space = self.measure();
        let reason = match space.is_low() {
            true => format!("the disk is full ({} bytes are free): {error}", space.free),
            false => error.to_owned(),
        };
        // Best effort, because the disk has just failed.
        if let Ok(ballast) = File::options().write(true).open(self.folder.join(BALLAST)) {
            let _ = ballast.metadata().and_then(|file| ballast.set_len(file.len().saturating_sub(NOTE_BYTES)));
        }
        let _ = fs::write(self.folder.join(SUSPECT), format!("{reason}\n"));
        reason
    }

    /// Measures and publishes the space, and logs changes.
    pub(super) fn publish(&self, cluster: &Cluster) {
        let before = cluster.space();
        let space = self.measure();
        cluster.set_space(space);
        let free_bytes = space.free;
        let reserve_bytes = space.reserve;
        match (before.is_low(), space.is_low()) {
            (false, true) => tracing::error!(
                free_bytes,
                reserve_bytes,
                "the disk is almost full: partitions that need this node refuse new invocations; free space or enlarge the disk"
            ),
            (true, false) => tracing::info!(free_bytes, "the disk has room again"),
            _ => {}
        }
    }

    /// Publishes the space until the node stops. Allocates the ballast once, as soon as there is room for it.
    pub(super) async fn watch(self, cluster: Cluster, stop: Stop) {
        let mut has_ballast = false;
        loop {
            let disk = self.clone();
            let cluster = cluster.clone();
            let measured = tokio::task::spawn_blocking(move || {
                disk.publish(&cluster);
                has_ballast || disk.allocate_ballast(cluster.space())
            });
            has_ballast = measured.await.unwrap_or(has_ballast);
            tokio::select! {
                () = stop.requested() => return,
                () = tokio::time::sleep(INTERVAL) => {}
            }
        }
    }

    /// Returns `false` if there is no room for it yet. It needs twice the reserve as free space.
    fn allocate_ballast(&self, space: DiskSpace) -> bool {
        if space.reserve == 0 || space.free < 2 * space.reserve {
            return false;
        }
        if let Err(error) = allocate(&self.folder.join(BALLAST), BALLAST_BYTES_MAX.min(space.reserve / 2)) {
            tracing::info!(%error, "cannot allocate `{BALLAST}`: a start on a full disk will fail");
        }
        true
    }
}

#[cfg(unix)]
fn free_and_total(folder: &Path) -> io::Result<(u64, u64)> {
    let stats = rustix::fs::statvfs(folder)?;
    Ok((stats.f_bavail.saturating_mul(stats.f_frsize), stats.f_blocks.saturating_mul(stats.f_frsize)))
}

#[cfg(not(unix))]
fn free_and_total(_: &Path) -> io::Result<(u64, u64)> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(any(target_os = "linux", target_os = "macos"))]
fn allocate(path: &Path, bytes: u64) -> io::Result<()> {
    Ok(rustix::fs::fallocate(File::create(path)?, rustix::fs::FallocateFlags::empty(), 0, bytes)?)
}

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
fn allocate(_: &Path, _: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
