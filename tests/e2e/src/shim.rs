//! A preloaded library that delays `fsync` and `fdatasync` and shifts the wall clock. Control files change both while
//! the program runs.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const SOURCES: [&str; 2] = ["slow_sync.c", "wrong_clock.c"];
/// The environment variable and name of a control file.
const SLOW_SYNC: (&str, &str) = ("E2E_SLOW_SYNC", "slow-sync");
const CLOCK_AHEAD: (&str, &str) = ("E2E_CLOCK_AHEAD", "clock-ahead");

#[derive(Clone, Debug)]
pub struct Shim {
    library: PathBuf,
}

impl Shim {
    /// Compiles the library into `folder`. Returns `None` without a C compiler.
    #[must_use]
    pub fn build(folder: &Path) -> Option<Self> {
        let sources = SOURCES.map(|name| Path::new(env!("CARGO_MANIFEST_DIR")).join("shim").join(name));
        let library = folder.join("shim.so");
        let mut command = Command::new("cc");
        command.args(["-shared", "-fPIC", "-O1", "-o"]).arg(&library).args(sources).arg("-ldl");
        let status = command.status().ok()?;
        assert!(status.success(), "cc: {status}");
        Some(Self { library })
    }

    /// Returns the environment that loads the library with control files in `folder`.
    #[must_use]
    pub fn environment(&self, folder: &Path) -> [(&'static str, String); 3] {
        let path = |name: &str| folder.join(name).display().to_string();
        [
            ("LD_PRELOAD", self.library.display().to_string()),
            (SLOW_SYNC.0, path(SLOW_SYNC.1)),
            (CLOCK_AHEAD.0, path(CLOCK_AHEAD.1)),
        ]
    }

    /// Adds `delay` to each later sync.
    pub fn slow_sync(folder: &Path, delay: Duration) {
        tell(folder, SLOW_SYNC.1, delay.as_millis());
    }

    /// Sets the clock offset, in whole seconds.
    pub fn clock_ahead(folder: &Path, ahead: Duration) {
        tell(folder, CLOCK_AHEAD.1, ahead.as_secs().into());
    }
}

fn tell(folder: &Path, name: &str, number: u128) {
    // Replace the file atomically, because a partial write would be a different value.
    let new = folder.join(format!("{name}.new"));
    fs::write(&new, number.to_string()).unwrap();
    fs::rename(new, folder.join(name)).unwrap();
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Instant, SystemTime, UNIX_EPOCH};

    #[test]
    fn sync_takes_configured_delay() {
        let folder = tempfile::tempdir().unwrap();
        let Some(shim) = Shim::build(folder.path()) else {
            return crate::skip("no C compiler");
        };
        let sync = || {
            let begun = Instant::now();
            let file = folder.path().join("file");
            let mut command = Command::new("timeout");
            command.arg(crate::wait::PATIENCE.as_secs().to_string()).arg("dd");
            command.args(["if=/dev/zero", "count=1", "conv=fsync"]).arg(format!("of={}", file.display()));
            assert!(command.envs(shim.environment(folder.path())).output().unwrap().status.success());
            begun.elapsed()
        };
        sync();
        Shim::slow_sync(folder.path(), Duration::from_secs(2));
        assert!(sync() >= Duration::from_secs(2));
        // If this delay stayed in force, the command would time out.
        Shim::slow_sync(folder.path(), Duration::from_hours(1));
        Shim::slow_sync(folder.path(), Duration::ZERO);
        sync();
    }

    #[test]
    fn clock_has_configured_offset() {
        let folder = tempfile::tempdir().unwrap();
        let Some(shim) = Shim::build(folder.path()) else {
            return crate::skip("no C compiler");
        };
        let ahead = || {
            let output = Command::new("date").arg("+%s").envs(shim.environment(folder.path())).output().unwrap();
            let told: u64 = String::from_utf8(output.stdout).unwrap().trim().parse().unwrap();
            told.saturating_sub(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs())
        };
        assert_eq!(ahead(), 0);
        Shim::clock_ahead(folder.path(), Duration::from_secs(3_600));
        assert!((3_500..=3_600).contains(&ahead()));
        Shim::clock_ahead(folder.path(), Duration::ZERO);
        assert_eq!(ahead(), 0);
    }
}
