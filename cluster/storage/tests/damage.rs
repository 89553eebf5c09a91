//! Damage to the journals of a log, and the verdict of the strict open. The letters name the classes of damage.

use std::{fs, ops::Range, path::Path};

use abide_storage::{LogStore, StorageError};
use tempfile::TempDir;

use crate::common::{self, batch, batches, copy_dir, open_log};

const BATCHES: u64 = 100;
const ENTRY_BYTES: usize = 40;

/// A closed log with one entry in each of its batches, and the watermark as it was before the last batch.
struct Fixture {
    dir: TempDir,
    watermark_before_last: Vec<u8>,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut log = open_log(dir.path()).unwrap();
        for index in 1..BATCHES {
            log.commit(&batch(index, ENTRY_BYTES)).unwrap();
        }
        drop(log);
        let watermark_before_last = fs::read(dir.path().join("WATERMARK")).unwrap();
        // The second open cuts the preallocated rest off the journal, which keeps the copies small.
        let mut log = open_log(dir.path()).unwrap();
        log.commit(&batch(BATCHES, ENTRY_BYTES)).unwrap();
        drop(log);
        Self { dir, watermark_before_last }
    }

    /// A copy with a changed journal; `fresh` decides whether the watermark knows the last batch.
    fn damaged(&self, fresh: bool, damage: impl FnOnce(&mut Vec<u8>, &[Range<usize>])) -> TempDir {
        let copy = self.copy();
        let path = copy.path().join("engine/0.jnl");
        let mut journal = fs::read(&path).unwrap();
        let batches = batches(&journal);
        assert_eq!(batches.len() as u64, BATCHES);
        damage(&mut journal, &batches);
        fs::write(path, journal).unwrap();
        if !fresh {
            fs::write(copy.path().join("WATERMARK"), &self.watermark_before_last).unwrap();
        }
        copy
    }

    /// A copy whose batches are spread over a sealed and an active journal.
    fn sealed(&self) -> TempDir {
        let copy = self.damaged(true, |_, _| {});
        let path = copy.path().join("engine/0.jnl");
        let journal = fs::read(&path).unwrap();
        let middle = batches(&journal)[49].end;
        fs::write(&path, &journal[..middle]).unwrap();
        fs::write(copy.path().join("engine/1.jnl"), &journal[middle..]).unwrap();
        copy
    }

    fn copy(&self) -> TempDir {
        let copy = tempfile::tempdir().unwrap();
        copy_dir(self.dir.path(), copy.path());
        copy
    }
}

/// Opens the log and reads everything: the last index, or the code of the error.
fn verdict(dir: &Path) -> Result<u64, &'static str> {
    let read = || -> Result<u64, StorageError> {
        let recovered = open_log(dir)?.recover(0)?;
        for (at, entry) in recovered.entries.iter().enumerate() {
            assert_eq!(*entry, common::entry(at as u64 + 1, 1, ENTRY_BYTES));
        }
        Ok(recovered.entries.len() as u64)
    };
    read().map_err(|error| error.code())
}

/// Offsets within a batch of one entry: its start, then the item of the entry.
const SEQNO: usize = 5;
const ITEM_COUNT: usize = 1;
const KEY_LEN: usize = 24;
const VALUE_LEN: usize = 26;
const VALUE: usize = 34 + 11;

#[test]
fn undamaged_log_opens() {
    let fixture = Fixture::new();
    assert_eq!(verdict(fixture.damaged(true, |_, _| {}).path()), Ok(BATCHES));
    assert_eq!(verdict(fixture.damaged(false, |_, _| {}).path()), Ok(BATCHES));
    assert_eq!(verdict(fixture.sealed().path()), Ok(BATCHES));
}

#[test]
fn damage_in_the_middle_is_refused() {
    let fixture = Fixture::new();
    type Place = fn(&Range<usize>) -> usize;
    let cases: [(&str, Place, u8); 9] = [
        ("A: start tag", |batch| batch.start, 0x10),
        ("B: trailer", |batch| batch.end - 2, 0x10),
        ("C: value", |batch| batch.start + VALUE, 0x10),
        ("D: sequence number, high", |batch| batch.start + SEQNO + 6, 0x10),
        ("D: sequence number, low", |batch| batch.start + SEQNO, 0x7f),
        ("E: value length", |batch| batch.start + VALUE_LEN, 0x01),
        ("F: key length", |batch| batch.start + KEY_LEN, 0x01),
        ("H: item count", |batch| batch.start + ITEM_COUNT, 0x01),
        ("I: checksum", |batch| batch.end - 8, 0x10),
    ];
    for (name, place, flip) in cases {
        let copy = fixture.damaged(true, |journal, batches| journal[place(&batches[50])] ^= flip);
        let before = fs::read(copy.path().join("engine/0.jnl")).unwrap();
        assert_eq!(verdict(copy.path()), Err("ST003"), "{name}");
        assert_eq!(fs::read(copy.path().join("engine/0.jnl")).unwrap(), before, "{name}: a refusal changes nothing");
    }
}

#[test]
fn interrupted_batch_is_truncated_unless_acknowledged() {
    let fixture = Fixture::new();
    type Damage = fn(&mut Vec<u8>, &[Range<usize>]);
    let cases: [(&str, Damage); 4] = [
        ("G: hole, end intact", |journal, batches| journal[batches[99].start + VALUE..][..20].fill(0)),
        ("G: hole at the start", |journal, batches| journal[batches[99].start..][..20].fill(0)),
        ("cut", |journal, batches| journal.truncate(batches[99].end - 30)),
        ("zeros to the end", |journal, batches| journal[batches[99].start + 30..].fill(0)),
    ];
    for (name, damage) in cases {
        assert_eq!(verdict(fixture.damaged(false, damage).path()), Ok(BATCHES - 1), "{name}, not acknowledged");
        assert_eq!(verdict(fixture.damaged(true, damage).path()), Err("ST005"), "{name}, acknowledged");
    }
}

#[test]
fn batch_interrupted_at_any_byte_is_truncated() {
    let fixture = Fixture::new();
    let journal = fs::read(fixture.dir.path().join("engine/0.jnl")).unwrap();
    let last = batches(&journal)[99].clone();
    for at in last.clone() {
        let cut = fixture.damaged(false, |journal, _| journal.truncate(at));
        assert_eq!(verdict(cut.path()), Ok(BATCHES - 1), "cut at {at} of {last:?}");
        let hole = fixture.damaged(false, |journal, _| journal[last.start..=at].fill(0));
        assert_eq!(verdict(hole.path()), Ok(BATCHES - 1), "zeros up to {at} of {last:?}");
    }
}

#[test]
fn log_after_interrupted_batch_accepts_writes() {
    let fixture = Fixture::new();
    let copy = fixture.damaged(false, |journal, batches| journal.truncate(batches[99].end - 30));
    let mut log = open_log(copy.path()).unwrap();
    log.commit(&batch(BATCHES, ENTRY_BYTES)).unwrap();
    log.commit(&batch(BATCHES + 1, ENTRY_BYTES)).unwrap();
    drop(log);
    assert_eq!(verdict(copy.path()), Ok(BATCHES + 1));
}

#[test]
fn journal_missing_whole_batches_fails_watermark_check() {
    let fixture = Fixture::new();
    for keep in [1, 50, 98] {
        let copy = fixture.damaged(true, |journal, batches| journal.truncate(batches[keep].end));
        assert_eq!(verdict(copy.path()), Err("ST005"), "{keep} batches left");
    }
}

#[test]
fn sealed_journal_damaged_is_refused() {
    let fixture = Fixture::new();
    let copy = fixture.sealed();
    let path = copy.path().join("engine/0.jnl");
    let journal = fs::read(&path).unwrap();
    for cut in [10, 30] {
        fs::write(&path, &journal[..journal.len() - cut]).unwrap();
        assert_eq!(verdict(copy.path()), Err("ST003"), "cut by {cut}");
    }
    let mut flipped = journal.clone();
    flipped[batches(&journal)[25].start] ^= 0x10;
    fs::write(&path, flipped).unwrap();
    assert_eq!(verdict(copy.path()), Err("ST003"));
    // Truncation at a batch boundary leaves a valid journal, but a gap in the entries.
    fs::write(&path, &journal[..batches(&journal)[25].end]).unwrap();
    assert_eq!(verdict(copy.path()), Err("ST007"));
}

#[test]
fn missing_journal_is_refused() {
    let fixture = Fixture::new();
    let copy = fixture.copy();
    fs::remove_file(copy.path().join("engine/0.jnl")).unwrap();
    assert_eq!(verdict(copy.path()), Err("ST004"));
    let copy = fixture.sealed();
    drop(open_log(copy.path()).unwrap());
    fs::remove_file(copy.path().join("engine/1.jnl")).unwrap();
    assert_eq!(verdict(copy.path()), Err("ST004"));
}

#[test]
fn missing_guards_are_refused() {
    let fixture = Fixture::new();
    for (file, code) in [
        ("MANIFEST", "ST006"),
        ("WATERMARK", "ST006"),
        ("engine/version", "ST004"),
        ("engine/keyspaces/1/current", "ST005"),
    ] {
        let copy = fixture.copy();
        fs::remove_file(copy.path().join(file)).unwrap();
        assert_eq!(verdict(copy.path()), Err(code), "{file}");
    }
    let copy = fixture.copy();
    fs::remove_dir_all(copy.path().join("engine")).unwrap();
    assert_eq!(verdict(copy.path()), Err("ST004"));
}

#[test]
fn log_creation_interrupted_starts_over() {
    let fixture = Fixture::new();
    let copy = fixture.copy();
    // Simulate a crash during creation.
    fs::write(copy.path().join("MANIFEST"), r#"{"format":1,"ready":false,"lowest":0,"highest":0}"#).unwrap();
    assert_eq!(verdict(copy.path()), Ok(0));
}

#[test]
fn open_log_is_locked() {
    let dir = tempfile::tempdir().unwrap();
    let log = open_log(dir.path()).unwrap();
    assert_eq!(open_log(dir.path()).unwrap_err().code(), "ST014");
    drop(log);
    open_log(dir.path()).unwrap();
}

#[test]
fn no_flipped_bit_loses_an_acknowledged_batch_silently() {
    let fixture = Fixture::new();
    let copy = fixture.copy();
    let path = copy.path().join("engine/0.jnl");
    let pristine = fs::read(&path).unwrap();
    assert!(pristine.len() > 10_000, "{} bytes", pristine.len());
    let last = batches(&pristine)[99].start;
    let mut refused = 0;
    let mut unnoticed = 0;
    for at in 0..pristine.len() {
        let mut journal = pristine.clone();
        journal[at] ^= 1 << (at % 8);
        fs::write(&path, journal).unwrap();
        match verdict(copy.path()) {
            Err("ST003") => {
                refused += 1;
                continue;
            }
            // The last batch looks interrupted, but the watermark records it.
            Err("ST005") => assert!(at >= last, "byte {at}"),
            Ok(found) => {
                unnoticed += 1;
                assert_eq!(found, BATCHES, "byte {at}");
            }
            Err(code) => panic!("byte {at}: {code}"),
        }
        fs::remove_dir_all(copy.path()).unwrap();
        copy_dir(fixture.dir.path(), copy.path());
    }
    // Changes to sequence numbers go undetected if they preserve the order.
    eprintln!("{} bytes: {refused} refused, {unnoticed} without effect", pristine.len());
    assert!(unnoticed < 3 * 100, "{unnoticed}");
}
