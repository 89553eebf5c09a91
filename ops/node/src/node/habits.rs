//! Keeps the habits of handlers in the data folder, so that a deploy does not forget what used to work.
//!
//! The file is never synced. Its loss only delays the report of some problems.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use abide_engine::activity::Activity;
use abide_engine::shutdown::Stop;

const HABITS_FILE: &str = "HABITS";
const SAVE_INTERVAL: Duration = Duration::from_secs(30);

pub(super) fn load(activity: &Activity, data: &Path) {
    let loaded =
        fs::read(data.join(HABITS_FILE)).and_then(|saved| activity.load_habits(&saved).map_err(io::Error::other));
    if let Some(error) = loaded.err().filter(|error| error.kind() != ErrorKind::NotFound) {
        tracing::info!(%error, "cannot read `{HABITS_FILE}`, so the node learns the habits of its handlers anew");
    }
}

/// Saves changes until `stop` is requested, and once more then.
pub(super) async fn keep(activity: Activity, data: PathBuf, stop: Stop) {
    let mut saved = Vec::new();
    loop {
        let is_stopping = tokio::time::timeout(SAVE_INTERVAL, stop.requested()).await.is_ok();
        let current = activity.save_habits();
        if current != saved {
            saved.clone_from(&current);
            let path = data.join(HABITS_FILE);
            if let Ok(Err(error)) = tokio::task::spawn_blocking(move || replace(&path, &current)).await {
                tracing::debug!(%error, "cannot write `{HABITS_FILE}`");
            }
        }
        if is_stopping {
            return;
        }
    }
}

fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let partial = path.with_extension("partial");
    fs::write(&partial, content)?;
    fs::rename(partial, path)
}
