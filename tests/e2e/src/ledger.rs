//! The ledger is a file outside the node that gets one line per execution of user code. It survives crashes of the
//! writer.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The environment variable with the ledger's path.
pub const LEDGER: &str = "E2E_LEDGER";

/// Appends a line and syncs it. Fails if [`LEDGER`] is unset.
pub fn write(line: &str) -> io::Result<()> {
    append(line)?.sync_data()
}

/// Appends a line without syncing. The line survives a process crash but not a power loss.
pub fn note(line: &str) -> io::Result<()> {
    append(line).map(drop)
}

/// Uses one system call so that lines from several processes do not interleave.
fn append(line: &str) -> io::Result<File> {
    let path = std::env::var_os(LEDGER).ok_or_else(|| io::Error::other("E2E_LEDGER is not set"))?;
    let mut file = OpenOptions::new().create(true).append(true).open(PathBuf::from(path))?;
    file.write_all(format!("{line}\n").as_bytes())?;
    Ok(file)
}

/// Returns the complete lines that start with `prefix` and a space, with both removed.
#[must_use]
pub fn read(path: &Path, prefix: &str) -> Vec<String> {
    let text = fs::read_to_string(path).unwrap_or_default();
    let complete = text.rfind('\n').map_or("", |end| &text[..end]);
    let of_prefix = |line: &str| line.strip_prefix(prefix)?.strip_prefix(' ').map(str::to_owned);
    complete.lines().filter_map(of_prefix).collect()
}

/// Blocks the callers of [`LedgerGate::pass`] until it is dropped. It is a file beside their ledger.
pub struct LedgerGate(PathBuf);

impl LedgerGate {
    const EXTENSION: &str = "gate";

    #[must_use]
    pub fn close(ledger: &Path) -> Self {
        let file = ledger.with_extension(Self::EXTENSION);
        File::create(&file).unwrap();
        Self(file)
    }

    /// Blocks the thread while the gate of this process is closed.
    pub fn pass() {
        while Self::is_closed() {
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Returns whether the gate of this process is closed.
    #[must_use]
    pub fn is_closed() -> bool {
        PathBuf::from(std::env::var_os(LEDGER).unwrap()).with_extension(Self::EXTENSION).exists()
    }
}

impl Drop for LedgerGate {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}
