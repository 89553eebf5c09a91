//! Saves the rows and last entries of a diverged replica as text, for diagnosis.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write as _};
use std::path::Path;

use abide_storage::{Export, LogEntry};
use bytes::Bytes;

/// Bytes of rows that are read at once.
const PAGE_BYTES: usize = 1 << 20;

/// Writes the evidence to `folder/name` on a background thread. A failure is only logged.
pub(super) fn save(folder: Option<&Path>, name: &str, rows: Export, entries: Vec<LogEntry>) {
    let Some(folder) = folder.map(|folder| folder.join(name)) else { return };
    let spawned = std::thread::Builder::new().name("abide-evidence".into()).spawn(move || {
        match write(&folder, &rows, &entries) {
            Ok(()) => tracing::error!(folder = %folder.display(), "the evidence is saved"),
            Err(error) => tracing::error!(%error, folder = %folder.display(), "cannot save the evidence"),
        }
    });
    if let Err(error) = spawned {
        tracing::error!(%error, "cannot save the evidence");
    }
}

fn write(folder: &Path, rows: &Export, entries: &[LogEntry]) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    let mut out = BufWriter::new(File::create(folder.join("rows.txt"))?);
    let mut after: Option<Bytes> = None;
    loop {
        let page = rows.page(after.as_deref(), PAGE_BYTES).map_err(io::Error::other)?;
        let Some((last, _)) = page.last() else { break };
        after = Some(last.clone());
        for (key, value) in &page {
            writeln!(out, "{} {}", hex::encode(key), hex::encode(value))?;
        }
    }
    out.flush()?;
    let mut out = BufWriter::new(File::create(folder.join("entries.txt"))?);
    for entry in entries {
        writeln!(out, "{} {} {:?} {}", entry.index, entry.term, entry.kind, hex::encode(&entry.data))?;
    }
    out.flush()
}
