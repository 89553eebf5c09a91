//! Verifies the journals before fjall opens them.
//!
//! A valid journal holds complete batches in sequence order, followed by preallocated zeros. Other content falls into
//! two cases:
//!
//! * An unreadable batch at the end of the newest journal, with no complete batch after it, is an interrupted write. It
//!   is truncated, so that fjall gets a valid journal.
//! * Anything else is damage to synced data. The open fails, because no later check would detect the loss.
//!
//! The log never has two unsynced batches, so a complete batch after an unreadable one proves damage. The state store
//! has many, and a power cut may reorder them. Its newest journal is truncated at the first unreadable batch, and log
//! replay restores the rest.
//!
//! The check has limits. Damage to the last synced batch looks like an interrupted write, and only the watermark
//! detects it. A missing lowest journal looks like an evicted one, but reading the entries finds most resulting gaps.
//! An entry that embeds a valid journal batch can make an interrupted write look like damage, so the open fails safely.
//!
//! Batches that the tables of all keyspaces already hold are dropped from the newest journal. fjall keeps a journal until it reaches 64
//! MB, and its recovery time grows with the number of rows. A store killed under load then opens in a fifth of the
//! time.
//!
//! The check holds one journal in memory at a time: 64 MiB plus the size of a memtable.

use std::{
    fs::{self, OpenOptions},
    path::{Path, PathBuf},
};

use lsm_tree::AbstractTree as _;

use crate::{
    StorageError, files, journal,
    manifest::{self, JournalManifest},
    results,
};

/// A larger gap between consecutive sequence numbers indicates damage.
const SEQNO_STEP_MAX: u64 = 1 << 32;

/// Minimum saving for which a journal is shortened: about 10,000 rows.
const DROPPED_BYTES_MIN: usize = 1 << 20;
/// Distance between recorded batch offsets.
const MARK_BYTES: usize = 64 << 10;

/// Verifies the journals of a log against its manifest and cuts an interrupted write off the newest one.
pub(crate) fn check_log(engine: &Path, manifest: JournalManifest) -> Result<(), StorageError> {
    let missing = |reason| Err(StorageError::JournalMissing { path: engine.to_path_buf(), reason });
    if !engine.join("version").exists() {
        return missing("the file `version` is missing".into());
    }
    let ids = manifest::journals(engine)?;
    // Journals below the lowest known number were flushed and deleted, but may reappear after a power cut.
    let known: Vec<_> = ids.iter().copied().filter(|&id| id >= manifest.lowest).collect();
    if known.last().is_none_or(|&last| last < manifest.highest) {
        return missing(format!("`{}.jnl` was in use, but only {ids:?} exist", manifest.highest));
    }
    if let Some(gap) = known.windows(2).find(|pair| pair[1] != pair[0] + 1) {
        return missing(format!("`{}.jnl` is missing; found {ids:?}", gap[0] + 1));
    }
    check(engine, &ids, StoreKind::Log)
}

/// Verifies the journals of a state store and truncates the newest at its first unreadable batch.
pub(crate) fn check_state(engine: &Path) -> Result<(), StorageError> {
    let ids = manifest::journals(engine)?;
    if ids.is_empty() {
        return Err(StorageError::JournalMissing { path: engine.to_path_buf(), reason: "no journal exists".into() });
    }
    check_results(engine)?;
    check(engine, &ids, StoreKind::State)
}

/// Refuses a second keyspace that has tables but lacks other files. fjall would delete a keyspace without `current`,
/// and would forget the blob files of one without `blobs`.
fn check_results(engine: &Path) -> Result<(), StorageError> {
    let folder = results::folder(engine).map_err(|error| StorageError::io("list", engine, error))?;
    let Some(folder) = folder else { return Ok(()) };
    let has_tables = fs::read_dir(folder.join("tables")).is_ok_and(|mut tables| tables.next().is_some());

    for path in ["current", "blobs"].map(|name| folder.join(name)) {
        if has_tables && !path.exists() {
            return Err(StorageError::GuardDamaged { path, reason: "it is missing although there are results".into() });
        }
    }
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum StoreKind {
    Log,
    State,
}

fn check(engine: &Path, ids: &[u64], rule: StoreKind) -> Result<(), StorageError> {
    let mut walk = JournalVerifier { rule, last_seqno: None, marks: Vec::new() };
    for (at, id) in ids.iter().enumerate() {
        let path = engine.join(format!("{id}.jnl"));
        let newest = at + 1 == ids.len();
        let content = fs::read(&path).map_err(|error| StorageError::io("read", &path, error))?;
        let used = used_length(&content);
        let cut = walk.file(&path, &content, used, newest)?;
        // Change and open nothing until all journals are verified.
        let dropped = if newest { walk.dropped(engine) } else { 0 };
        if dropped > 0 {
            // The remainder must be durable before it replaces the journal.
            files::write_atomic(&path, &content[dropped..cut.unwrap_or(used)])
                .map_err(|error| StorageError::io("shorten", &path, error))?;
        } else if let Some(cut) = cut {
            truncate(&path, cut).map_err(|error| StorageError::io("truncate", &path, error))?;
        }
    }
    Ok(())
}

/// Returns the length of `content` without its trailing zeros. It compares whole blocks, because a new journal has 64
/// MiB of them.
fn used_length(content: &[u8]) -> usize {
    const ZEROS: [u8; 4096] = [0; 4096];
    let (_, blocks) = content.as_rchunks();
    let empty = blocks.iter().rev().take_while(|block| **block == ZEROS).count();
    content[..content.len() - empty * ZEROS.len()].iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1)
}

/// Returns the sequence number up to which all keyspaces have flushed. Recovery skips all batches up to it.
fn flushed_seqno(engine: &Path) -> Option<u64> {
    let main = flushed_seqno_of(&engine.join("keyspaces/1"))?;
    match results::folder(engine).ok()? {
        Some(results) => Some(main.min(flushed_seqno_of(&results)?)),
        None => Some(main),
    }
}

fn flushed_seqno_of(folder: &Path) -> Option<u64> {
    if !folder.join("current").exists() {
        return None;
    }
    let separation = folder.join("blobs").exists().then(fjall::KvSeparationOptions::default);
    let (seqno, visible) = Default::default();
    let opened = lsm_tree::Config::new(folder, seqno, visible).with_kv_separation(separation).open();
    match opened {
        Ok(tree) => tree.get_highest_persisted_seqno(),
        Err(error) => {
            // fjall reports real damage when it opens the tables.
            tracing::warn!(path = %folder.display(), %error, "cannot read the tables; startup will be slower");
            None
        }
    }
}

/// Follows the batches of all journals in order.
struct JournalVerifier {
    rule: StoreKind,
    last_seqno: Option<u64>,
    /// Sequence numbers and offsets of batches in the last file, about [`MARK_BYTES`] apart.
    marks: Vec<(u64, usize)>,
}

impl JournalVerifier {
    /// Verifies one journal with `used` bytes before its trailing zeros. Returns the offset to truncate it at.
    fn file(&mut self, path: &Path, content: &[u8], used: usize, newest: bool) -> Result<Option<usize>, StorageError> {
        self.marks.clear();
        // Zeros at the end of a batch belong to it, so reading may go beyond `used`, but a batch has to start before.
        let mut at = 0;
        while at < used {
            let damaged = |reason: String| {
                Err(StorageError::JournalDamaged { path: PathBuf::from(path), offset: at as u64, reason })
            };
            match journal::batch(content, at) {
                Ok(batch) if !self.follows(batch.seqno) => {
                    return damaged(format!("sequence number {} cannot follow {:?}", batch.seqno, self.last_seqno));
                }
                Ok(batch) => {
                    if self.marks.last().is_none_or(|(_, mark)| at - mark >= MARK_BYTES) {
                        self.marks.push((batch.seqno, at));
                    }
                    self.last_seqno = Some(batch.seqno);
                    at = batch.end;
                }
                Err(flaw) if !newest => return damaged(format!("{}, and a newer journal exists", flaw.0)),
                Err(flaw) => {
                    let later = journal::find_later(&content[..used], at, self.last_seqno);
                    if let (StoreKind::Log, Some((later, batch))) = (self.rule, later) {
                        let behind = format!("a complete batch (sequence number {}) follows at {later}", batch.seqno);
                        return damaged(format!("{}, but {behind}", flaw.0));
                    }
                    tracing::warn!(path = %path.display(), offset = at, flaw = flaw.0, "journal ends in an interrupted write");
                    return Ok(Some(at));
                }
            }
        }
        Ok(None)
    }

    /// Returns the length in bytes of the last journal's prefix that the tables already hold. The last flushed batch
    /// stays, so that the journal is never empty and its sequence numbers continue.
    fn dropped(&self, engine: &Path) -> usize {
        // A short journal does not justify opening the tables.
        if self.marks.last().is_none_or(|(_, at)| *at < DROPPED_BYTES_MIN) {
            return 0;
        }
        let Some(highest) = flushed_seqno(engine) else { return 0 };
        let known = self.marks.iter().rev().find(|(seqno, _)| *seqno <= highest);
        known.map(|(_, at)| *at).filter(|at| *at >= DROPPED_BYTES_MIN).unwrap_or_default()
    }

    fn follows(&self, seqno: u64) -> bool {
        match self.last_seqno {
            None => seqno < 1 << 60,
            Some(last) => seqno > last && seqno - last <= SEQNO_STEP_MAX,
        }
    }
}

fn truncate(path: &Path, len: usize) -> std::io::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    file.set_len(len as u64)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::tests::encode;

    fn journal(dir: &Path, id: u64, parts: &[&[u8]]) -> PathBuf {
        let path = dir.join(format!("{id}.jnl"));
        fs::write(&path, parts.concat()).unwrap();
        path
    }

    fn log(dir: &Path, lowest: u64, highest: u64) -> Result<(), StorageError> {
        fs::write(dir.join("version"), "").unwrap();
        check_log(dir, JournalManifest::ready(lowest, highest))
    }

    #[test]
    fn preallocated_zeros_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let path = journal(dir.path(), 0, &[&encode(1, b"a", b"a"), &[0; 100]]);
        log(dir.path(), 0, 0).unwrap();
        assert_eq!(fs::metadata(path).unwrap().len(), encode(1, b"a", b"a").len() as u64 + 100);
    }

    #[test]
    fn interrupted_write_is_truncated() {
        let dir = tempfile::tempdir().unwrap();
        let first = encode(1, b"a", b"a");
        let second = encode(2, b"b", b"b");
        let path = journal(dir.path(), 0, &[&first, &second[..second.len() - 3], &[0; 100]]);
        log(dir.path(), 0, 0).unwrap();
        assert_eq!(fs::read(path).unwrap(), first);
    }

    #[test]
    fn sealed_journal_with_partial_batch_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let first = encode(1, b"a", b"a");
        journal(dir.path(), 0, &[&first[..first.len() - 3]]);
        journal(dir.path(), 1, &[&encode(2, b"b", b"b")]);
        assert_eq!(log(dir.path(), 0, 1).unwrap_err().code(), "ST003");
        assert_eq!(check_state(dir.path()).unwrap_err().code(), "ST003");
    }

    #[test]
    fn batch_after_damage_refuses_log_and_truncates_state() {
        let dir = tempfile::tempdir().unwrap();
        let first = encode(1, b"a", b"a");
        let mut second = encode(2, b"b", b"b");
        second[20] ^= 1;
        let path = journal(dir.path(), 0, &[&first, &second, &encode(3, b"c", b"c")]);
        let error = log(dir.path(), 0, 0).unwrap_err();
        assert!(matches!(error, StorageError::JournalDamaged { offset, .. } if offset == first.len() as u64));
        check_state(dir.path()).unwrap();
        assert_eq!(fs::read(path).unwrap(), first);
    }

    #[test]
    fn seqno_out_of_order_across_files_is_refused() {
        for seqno in [2, 1, 3 + SEQNO_STEP_MAX] {
            let dir = tempfile::tempdir().unwrap();
            journal(dir.path(), 0, &[&encode(2, b"a", b"a")]);
            journal(dir.path(), 1, &[&encode(seqno, b"b", b"b")]);
            assert_eq!(log(dir.path(), 0, 1).unwrap_err().code(), "ST003");
        }
    }

    #[test]
    fn journal_set_must_match_manifest() {
        // Files, lowest and highest of the manifest, verdict.
        let cases: [(&[u64], u64, u64, Option<&str>); 8] = [
            (&[0], 0, 0, None),
            (&[0, 1, 2], 0, 1, None),
            (&[2, 3], 0, 2, None),
            (&[0, 2, 3], 2, 3, None),
            (&[], 0, 0, Some("ST004")),
            (&[0, 1], 0, 2, Some("ST004")),
            (&[0, 2], 0, 2, Some("ST004")),
            (&[0], 1, 1, Some("ST004")),
        ];
        for (ids, lowest, highest, verdict) in cases {
            let dir = tempfile::tempdir().unwrap();
            for &id in ids {
                journal(dir.path(), id, &[&encode(id, b"a", b"a")]);
            }
            let code = log(dir.path(), lowest, highest).err().map(|error| error.code());
            assert_eq!(code, verdict, "files {ids:?}, manifest {lowest}..={highest}");
        }
    }

    /// Also covers stores of earlier builds, which have no blob files.
    #[test]
    fn journal_after_kill_drops_flushed_batches() {
        use crate::{FjallState, FjallStateSettings, StateStore as _, large_rows};
        use fjall::{CompressionType, Database, KeyspaceCreateOptions, PersistMode};
        const ROWS: u32 = 12_000;
        let value = |n: u32| n.to_be_bytes().repeat(if n.is_multiple_of(100) { 2_000 } else { 200 });
        for old in [false, true] {
            let root = tempfile::tempdir().unwrap();
            let killed = tempfile::tempdir().unwrap();
            let db = Database::builder(root.path().join("engine"));
            // A single worker can block on its own queue once the inserts have filled it.
            let db = db.journal_compression(CompressionType::None).worker_threads(2).open().unwrap();
            let options = || {
                let plain = KeyspaceCreateOptions::default().max_memtable_size(8 << 20);
                if old { plain } else { large_rows::separation(plain) }
            };
            let keyspace = db.keyspace("state", options).unwrap();
            // Names the tables in force.
            let current = root.path().join("engine/keyspaces/1/current");
            let empty = fs::read(&current).unwrap();
            for n in 0..ROWS {
                keyspace.insert(n.to_be_bytes(), value(n)).unwrap();
            }
            db.persist(PersistMode::SyncAll).unwrap();
            // The data exceeds the memtable, so fjall flushes part of it. The tables must not be opened meanwhile.
            let begun = std::time::Instant::now();
            while fs::read(&current).unwrap() == empty {
                assert!(begun.elapsed().as_secs() < 60, "no table is written");
                std::thread::sleep(std::time::Duration::from_millis(5));
            }
            // A compaction may replace files during the copy. Such a copy is no state that a crash could leave.
            loop {
                let version = fs::read(&current).unwrap();
                if copy(root.path(), killed.path()).is_ok() && fs::read(&current).unwrap() == version {
                    break;
                }
                assert!(begun.elapsed().as_secs() < 120, "the tables keep changing");
                fs::remove_dir_all(killed.path()).unwrap();
            }
            drop((keyspace, db));
            let journal = killed.path().join("engine/0.jnl");
            let before = fs::read(&journal).unwrap();
            let used = super::used_length(&before);
            let open = || FjallState::open(killed.path(), FjallStateSettings::default()).unwrap();
            let state = open();
            let after = fs::metadata(&journal).unwrap().len() as usize;
            assert!((1000..used * 3 / 4).contains(&after), "{after} of {used} bytes");
            for n in 0..ROWS {
                assert_eq!(state.get(&n.to_be_bytes()).unwrap(), Some(value(n).into()), "row {n}, old: {old}");
            }
            state.write(vec![(7_u32.to_be_bytes().to_vec().into(), Some("new".into()))]).unwrap();
            state.sync().unwrap();
            drop(state);
            assert_eq!(open().get(&7_u32.to_be_bytes()).unwrap(), Some("new".into()));
        }
    }

    #[test]
    fn used_length_at_any_place_in_a_block_ends_after_the_last_nonzero_byte() {
        for used in [0, 1, 4095, 4096, 4097, 8192] {
            for zeros in [0, 1, 4095, 4096, 4097, 10_000] {
                let mut content = vec![0; used + zeros];
                content[used.saturating_sub(1)..used].fill(1);
                assert_eq!(super::used_length(&content), used, "with {zeros} zeros");
            }
        }
    }

    fn copy(from: &Path, to: &Path) -> std::io::Result<()> {
        fs::create_dir_all(to)?;
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            let to = to.join(entry.file_name());
            if entry.file_type()?.is_dir() {
                copy(&entry.path(), &to)?;
            } else {
                fs::copy(entry.path(), to)?;
            }
        }
        Ok(())
    }
}
