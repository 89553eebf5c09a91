//! Replays the logs that released builds have recorded, and compares the hashes of the writes. See `README.md`.

mod format;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use abide_model::codec;
use abide_model::id::PartitionId;
use abide_partition::Replayer;
use abide_storage::{MemState, Overlay};
use bytes::Bytes;
use prost::Message;

use format::{RecordedGroup, Recording};

/// Bytes of a recording after its decompression.
const RECORDING_BYTES_MAX: usize = 64 << 20;

/// Returns the files whose names begin with `prefix`, in the order of their names.
fn recordings(prefix: &str) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recorded_logs/files");
    let mut paths = Vec::new();
    for file in fs::read_dir(folder).expect("the repository has the recordings") {
        let file = file.expect("the folder is readable");
        if file.file_name().to_string_lossy().starts_with(prefix) {
            paths.push(file.path());
        }
    }
    paths.sort();
    paths
}

fn read(path: &Path) -> Recording {
    let frame = fs::read(path).expect("the file is readable");
    let plain = abide_storage::decompress(&frame, RECORDING_BYTES_MAX).expect("a recording is one zstd frame");
    Recording::decode(Bytes::from(plain)).expect("the frame contains a recording")
}

/// Applies the log to empty tables. The error describes the first entry that fails or has other writes.
fn replay(group: &RecordedGroup, partition_count: u32) -> Result<(), String> {
    let partition = PartitionId(group.partition);
    let tables = Overlay::new(group.partition, Arc::new(MemState::new()));
    let mut replayer = Replayer::open(partition, partition_count, tables).expect("empty tables are readable");
    for (index, entry) in (1_u64..).zip(&group.entries) {
        let level = entry.level();
        let place = || format!("level {level}, group {partition}, index {index}");
        let commands = entry.commands().map_err(|error| format!("{}: {error}", place()))?;
        replayer.apply(entry.term, level, commands, None).map_err(|error| format!("{}: {error}", place()))?;
        if replayer.applied().state_hash != entry.state_hash {
            return Err(format!("{}: the writes differ for {:?}", place(), entry.commands()));
        }
    }
    Ok(())
}

#[test]
fn recorded_logs_replay_with_the_same_writes() {
    let mut differences = Vec::new();
    for path in recordings("") {
        let recording = read(&path);
        for group in &recording.groups {
            if let Err(difference) = replay(group, recording.partition_count) {
                differences.push(format!("{}: {difference}", path.display()));
            }
        }
    }
    assert!(differences.is_empty(), "a rule of a released level has changed:\n{}", differences.join("\n"));
}

#[test]
fn every_released_level_has_a_recording() {
    // No release wrote levels 2 to 7.
    for level in [1].into_iter().chain(8..=codec::FLOOR) {
        let paths = recordings(&format!("level-{level:02}-seed-"));
        assert!(!paths.is_empty(), "level {level} has no recording: see README.md beside this test");
        for path in paths {
            let recording = read(&path);
            let entries = recording.groups.iter().flat_map(|group| &group.entries);
            assert_eq!(entries.map(|entry| entry.level()).max(), Some(level), "{}", path.display());
        }
    }
}
