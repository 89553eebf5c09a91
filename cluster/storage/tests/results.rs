//! The second keyspace of the state store: its creation, its journals, and the refusal of a damaged one.

use std::fs;
use std::ops::ControlFlow;
use std::path::Path;

use abide_storage::{FjallState, FjallStateSettings, StateStore as _};
use bytes::Bytes;
use fjall::KeyspaceCreateOptions;
use tempfile::TempDir;

use crate::common::{
    INDEX_LEVEL, RESULTS_FOLDER, batches, copy_dir, folder_bytes, index_key, open_state, result_key, wait_until,
};

const APPLIED: &[u8] = &[0, 0, 1];
const BODY_BYTES: usize = 600;

fn body(number: u32) -> Bytes {
    number.to_be_bytes().repeat(BODY_BYTES / 4).into()
}

/// Writes a result in one batch with a row of another table.
fn checkpoint(state: &FjallState, number: u32) {
    state.write(vec![(APPLIED.into(), Some(body(number))), (result_key(0, number), Some(body(number)))]).unwrap();
}

/// Flushes one keyspace of a closed store.
fn flush(dir: &Path, keyspace: &str) {
    let db = fjall::Database::builder(dir.join("engine")).worker_threads(1).open().unwrap();
    db.keyspace(keyspace, KeyspaceCreateOptions::default).unwrap().rotate_memtable_and_wait().unwrap();
}

/// Returns a closed store with ten checkpoints, in which the keyspaces in `flushed` have tables.
fn store(flushed: &[&str]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let state = open_state(dir.path()).unwrap();
    (0..10).for_each(|number| checkpoint(&state, number));
    drop(state);
    // The second open cuts the preallocated rest off the journal, which keeps the copies small.
    drop(open_state(dir.path()).unwrap());
    flushed.iter().for_each(|keyspace| flush(dir.path(), keyspace));
    dir
}

fn copy_of(dir: &Path) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    copy_dir(dir, copy.path());
    copy
}

/// Opens the store, and returns the number of its first ten results or the code of the error.
fn verdict(dir: &Path) -> Result<usize, &'static str> {
    let state = open_state(dir).map_err(|error| error.code())?;
    let mut found = 0;
    for number in 0..10 {
        let value = state.get(&result_key(0, number)).map_err(|error| error.code())?;
        found += usize::from(value == Some(body(number)));
    }
    Ok(found)
}

#[test]
fn store_without_results_has_one_keyspace() {
    let dir = tempfile::tempdir().unwrap();
    let state = open_state(dir.path()).unwrap();
    state.write(vec![(APPLIED.into(), Some(body(0))), (result_key(0, 0), None)]).unwrap();
    assert_eq!(state.get(&result_key(0, 0)).unwrap(), None);
    drop(state);

    let db = fjall::Database::builder(dir.path().join("engine")).worker_threads(1).open().unwrap();
    assert_eq!(db.keyspace_count(), 1);
    assert_eq!(db.keyspace("state", KeyspaceCreateOptions::default).unwrap().len().unwrap(), 1);
}

#[test]
fn results_flushed_go_to_their_own_blob_files() {
    let dir = store(&["state", "results"]);
    assert!(folder_bytes(&dir.path().join(RESULTS_FOLDER).join("blobs")) > 10 * BODY_BYTES as u64);
    assert!(folder_bytes(&dir.path().join("engine/keyspaces/1")) < 10 * BODY_BYTES as u64);
    assert_eq!(verdict(dir.path()), Ok(10));
}

/// Returns the number of rows of the index in each keyspace of a closed store.
fn index_rows(dir: &Path) -> [usize; 2] {
    let db = fjall::Database::builder(dir.join("engine")).worker_threads(1).open().unwrap();
    let count = |name| {
        let keyspace = db.keyspace(name, KeyspaceCreateOptions::default).unwrap();
        keyspace.range(index_key(0, 0)..index_key(0, u32::MAX)).count()
    };
    ["state", "results"].map(count)
}

fn write_index(dir: &Path, level: u32, numbers: impl IntoIterator<Item = u32>, value: Option<&'static str>) {
    let state = open_state(dir).unwrap();
    state.set_level(level);
    let rows = numbers.into_iter().map(|number| (index_key(0, number), value.map(Bytes::from)));
    state.write(rows.collect()).unwrap();
}

/// The previous release reads the index only from the main keyspace, and may take over until the level rises.
#[test]
fn index_row_stays_in_the_keyspace_of_its_first_level() {
    let dir = store(&[]);
    write_index(dir.path(), INDEX_LEVEL - 1, 0..10, Some("old"));
    assert_eq!(index_rows(dir.path()), [10, 0]);
    write_index(dir.path(), INDEX_LEVEL, 5..30, Some("new"));
    assert_eq!(index_rows(dir.path()), [10, 20]);
    write_index(dir.path(), INDEX_LEVEL, 0..12, None);
    assert_eq!(index_rows(dir.path()), [0, 18]);

    // A tool may write without setting the level.
    write_index(dir.path(), 0, 12..20, Some("edited"));
    write_index(dir.path(), 0, 20..30, None);
    assert_eq!(index_rows(dir.path()), [0, 8]);
}

#[test]
fn long_index_in_both_keyspaces_is_scanned_in_order() {
    const ROWS: u32 = 1_000;
    let dir = store(&[]);
    let is_old = |number: &u32| number.is_multiple_of(3) || (400..600).contains(number);
    write_index(dir.path(), INDEX_LEVEL - 1, (0..ROWS).filter(is_old), Some("old"));
    write_index(dir.path(), INDEX_LEVEL, (0..ROWS).filter(|number| !is_old(number)), Some("new"));

    let state = open_state(dir.path()).unwrap();
    let snapshot = state.snapshot().unwrap();
    let index = Vec::from_iter((0..ROWS).map(|number| index_key(0, number)));
    let mut all = vec![APPLIED.into()];
    all.extend(index.iter().cloned().chain((0..10).map(|number| result_key(0, number))));

    for (from, to, expected) in [(&[0][..], &[1][..], &all[..]), (&index[7], &index[993], &index[7..993])] {
        let mut found = Vec::<Box<[u8]>>::new();
        let mut collect = |key: &[u8], _: &Bytes| {
            found.push(key.into());
            ControlFlow::Continue(())
        };
        snapshot.scan(from, to, &mut collect).unwrap();
        snapshot.scan_backward(from, to, &mut collect).unwrap();
        assert!(found.iter().eq(expected.iter().chain(expected.iter().rev())), "{from:?}");
    }
}

#[test]
fn creation_interrupted_at_any_step_is_repeated() {
    let before = tempfile::tempdir().unwrap();
    open_state(before.path()).unwrap().write(vec![(APPLIED.into(), Some(body(99)))]).unwrap();
    drop(open_state(before.path()).unwrap());
    let after = copy_of(before.path());
    checkpoint(&open_state(after.path()).unwrap(), 0);

    // fjall creates these files in this order, and then lists the keyspace. A power cut may lose the whole folder.
    let steps = ["", "tables", "v0", "current", "blobs"];
    for is_listed in [false, true] {
        for done in 0..=steps.len() {
            let dir = copy_of(before.path());
            for name in &steps[..done] {
                let [from, to] = [&after, &dir].map(|root| root.path().join(RESULTS_FOLDER).join(name));
                if from.is_dir() {
                    fs::create_dir(to).unwrap()
                } else {
                    fs::write(to, fs::read(from).unwrap()).unwrap()
                }
            }
            if is_listed {
                copy_dir(&after.path().join("engine/keyspaces/0"), &dir.path().join("engine/keyspaces/0"));
            }

            let state = open_state(dir.path()).unwrap();
            assert_eq!(state.get(APPLIED).unwrap(), Some(body(99)));
            (0..10).for_each(|number| checkpoint(&state, number));
            drop(state);
            assert_eq!(verdict(dir.path()), Ok(10), "{done} steps, listed: {is_listed}");
            flush(dir.path(), "results");
            assert_eq!(verdict(dir.path()), Ok(10), "flushed after {done} steps, listed: {is_listed}");
        }
    }
}

#[test]
fn keyspace_with_lost_files_is_refused() {
    let dir = store(&["state", "results"]);
    for (lost, code) in [
        ("2", "ST006"),
        ("2/current", "ST006"),
        ("2/blobs", "ST006"),
        ("2/blobs/0", "ST002"),
        ("2/tables", "ST002"),
        ("1", "ST006"),
    ] {
        let copy = copy_of(dir.path());
        let path = copy.path().join("engine/keyspaces").join(lost);
        if path.is_dir() {
            fs::remove_dir_all(path).unwrap()
        } else {
            fs::remove_file(path).unwrap()
        }
        let tables = copy.path().join(RESULTS_FOLDER).join("tables");
        let table_bytes = folder_bytes(&tables);
        for attempt in 0..2 {
            assert_eq!(verdict(copy.path()), Err(code), "{lost}, attempt {attempt}");
        }
        assert_eq!(folder_bytes(&tables), table_bytes, "{lost}: the files stay");
    }
}

#[test]
fn result_damaged_fails_to_read() {
    let dir = store(&["state", "results"]);
    let path = dir.path().join(RESULTS_FOLDER).join("blobs/0");
    let mut blobs = fs::read(&path).unwrap();
    blobs[BODY_BYTES / 2] ^= 1;
    fs::write(path, blobs).unwrap();
    assert_eq!(verdict(dir.path()), Err("ST002"));
}

#[test]
fn journal_damaged_is_refused_unless_both_keyspaces_end_at_one_batch() {
    let cases: [(&[&str], _); 4] =
        [(&[], Ok(6)), (&["state"], Err("ST006")), (&["results"], Err("ST006")), (&["state", "results"], Ok(10))];
    for (flushed, expected) in cases {
        let dir = store(flushed);
        let path = dir.path().join("engine/0.jnl");
        let mut journal = fs::read(&path).unwrap();
        let damaged = batches(&journal)[6].end - 20;
        journal[damaged] ^= 1;
        fs::write(path, journal).unwrap();
        assert_eq!(verdict(dir.path()), expected, "{flushed:?}");
    }
}

#[test]
fn journal_shortened_at_the_open_keeps_unflushed_results() {
    for flushed in [&[][..], &["results"]] {
        let dir = store(flushed);
        let state = open_state(dir.path()).unwrap();
        checkpoint(&state, 10);
        for _ in 0..30 {
            state.write(vec![(APPLIED.into(), Some(vec![1; 100_000].into()))]).unwrap();
        }
        drop(state);
        flush(dir.path(), "state");
        assert_eq!(open_state(dir.path()).unwrap().get(&result_key(0, 10)).unwrap(), Some(body(10)));
    }
}

#[test]
fn journal_with_the_last_result_is_deleted_under_other_writes() {
    let dir = store(&[]);
    let settings = FjallStateSettings { journal_bytes_max: 0, ..FjallStateSettings::default() };
    let state = FjallState::open(dir.path(), settings).unwrap();
    let value = Bytes::from(vec![1; 1 << 20]);
    wait_until("the first journal is deleted", || {
        state.write(vec![(APPLIED.into(), Some(value.clone()))]).unwrap();
        !dir.path().join("engine/0.jnl").exists()
    });
    drop(state);
    assert_eq!(verdict(dir.path()), Ok(10));
}
