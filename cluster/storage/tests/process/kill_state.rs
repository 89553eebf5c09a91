//! Kills a process while it writes results. Both keyspaces must reopen at the same batch.

use std::env;
use std::io::{BufRead, BufReader, Write};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use abide_storage::{FjallState, FjallStateSettings, StateStore as _};
use bytes::Bytes;

use crate::common::{INDEX_LEVEL, index_key, result_key};

const DIR: &str = "ABIDE_TEST_KILL_DIR";
const APPLIED: &[u8] = &[0, 0, 1];
/// The number of batches after which most results expire.
const RETAINED_BATCHES: u32 = 40;
/// The batch at which the level rises, so that both keyspaces have rows of the index.
const UPGRADE_BATCH: u32 = 100;

/// Uses a tiny memtable, so that flushes, merges and the collector run constantly.
fn open(dir: &Path) -> FjallState {
    FjallState::open(dir, FjallStateSettings { memtable_bytes: 64 << 10, ..FjallStateSettings::default() }).unwrap()
}

fn applied(state: &FjallState) -> u32 {
    state.get(APPLIED).unwrap().map_or(0, |row| u32::from_be_bytes(row[..].try_into().unwrap()))
}

fn body(batch: u32) -> Bytes {
    batch.to_be_bytes().repeat((batch * 37 % 1_500) as usize).into()
}

fn is_lasting(batch: u32) -> bool {
    batch.is_multiple_of(10)
}

/// Returns the last batch that a child has acknowledged. It is killed after at least `batches` of them.
fn run_child(dir: &Path, batches: usize) -> u32 {
    let mut child = Command::new(env::current_exe().unwrap())
        .args(["--exact", "kill_state::writes_until_killed", "--ignored", "--nocapture"])
        .env(DIR, dir)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
    let mut acknowledged = lines.filter_map(|line| line.strip_prefix("ack ")?.parse().ok());
    let before_kill = acknowledged.nth(batches).unwrap();
    child.kill().unwrap();
    child.wait().unwrap();
    acknowledged.last().unwrap_or(before_kill)
}

#[test]
fn killed_process_keeps_the_results_of_its_batches() {
    let _alone = crate::run_alone();
    let dir = tempfile::tempdir().unwrap();
    // The first kills meet the creation of the second keyspace.
    for batches in [0, 0, 0, 1, 10, 100, 300, 1_000, 3_000] {
        let acknowledged = run_child(dir.path(), batches);
        let state = open(dir.path());
        let last = applied(&state);
        assert!(last == acknowledged || last == acknowledged + 1, "{acknowledged} acknowledged, {last} found");

        let retained = (1..=last).filter(|batch| is_lasting(*batch) || batch + RETAINED_BATCHES > last);
        let index = retained.clone().map(|batch| (index_key(0, batch), Bytes::from("pointer")));
        let mut expected = index.chain(retained.map(|batch| (result_key(0, batch), body(batch))));
        let visit = &mut |key: &[u8], value: &Bytes| {
            assert_eq!(Some((key.into(), value.clone())), expected.next());
            ControlFlow::Continue(())
        };
        state.scan(&index_key(0, 0), &[0, 1], visit).unwrap();
        assert_eq!(expected.next(), None);
    }
}

#[test]
#[ignore = "runs as a child of the test above"]
fn writes_until_killed() {
    let state = open(&PathBuf::from(env::var_os(DIR).unwrap()));
    let mut batch = applied(&state);
    loop {
        writeln!(std::io::stdout(), "ack {batch}").unwrap();
        batch += 1;
        if batch >= UPGRADE_BATCH {
            state.set_level(INDEX_LEVEL);
        }
        let mut rows = vec![(APPLIED.into(), Some(batch.to_be_bytes().to_vec().into()))];
        rows.push((result_key(0, batch), Some(body(batch))));
        rows.push((index_key(0, batch), Some("pointer".into())));
        let expired = batch.checked_sub(RETAINED_BATCHES).filter(|old| !is_lasting(*old));
        rows.extend(expired.map(|old| (result_key(0, old), None)));
        rows.extend(expired.map(|old| (index_key(0, old), None)));
        state.write(rows).unwrap();
        state.sync().unwrap();
    }
}
