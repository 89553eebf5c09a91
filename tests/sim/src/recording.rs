//! Records the committed logs of a run, so that later builds can prove that they apply them identically.
//! See `cluster/partition/tests/recorded_logs/README.md`.

#[path = "../../../cluster/partition/tests/recorded_logs/format.rs"]
mod format;

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use abide_model::codec;
use abide_model::id::PartitionId;
use abide_partition::Replayer;
use abide_storage::{EntryKind, MemState, Overlay};
use bytes::Bytes;
use promises::FeatureMix;
use prost::Message;

use crate::history::CommitHistory;
use crate::mixed;
use crate::monitor::Monitor;
use crate::run::{self, SeedReport};
use crate::scenario::Scenario;
use crate::violation::{Check, Invariant};
use format::{RecordedEntry, RecordedGroup, Recording};

/// Bytes of the largest request. It exceeds the limits for inline state and for plain entries, and keeps files small.
const REQUEST_BYTES_MAX: u64 = 6_000;

/// Runs `seed` and writes its logs to a file in `folder`, unless the run has a violation.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn record(seed: u64, folder: &Path) -> io::Result<SeedReport> {
    let scenario = draw_scenario(seed);
    let monitor = Arc::new(Monitor::new(scenario));
    let mut report = if scenario.is_mixed {
        mixed::play_with(scenario, FeatureMix::ALL, &monitor)
    } else {
        run::play_with(scenario, &monitor)
    };
    if report.violation.is_some() {
        return Ok(report);
    }
    match record_groups(&mut monitor.lock().history) {
        Ok(recording) => {
            let frame = abide_storage::compress(&[], &recording.encode_to_vec()).expect("logs are repetitive");
            fs::write(folder.join(format!("level-{:02}-seed-{seed}.zst", codec::newest())), frame)?;
        }
        Err(violation) => report.violation = Some(violation),
    }
    Ok(report)
}

/// Draws an ordinary, a planned or a mixed scenario in turn, with many kinds of commands and without bulk data.
fn draw_scenario(seed: u64) -> Scenario {
    let mut scenario = match seed % 3 {
        0 => Scenario::draw(seed),
        1 => Scenario::draw_planned(seed),
        _ => Scenario::draw_mixed(seed),
    };
    scenario.client_count = 1;
    scenario.worker_count = 5;
    scenario.request_bytes = REQUEST_BYTES_MAX;
    scenario.state_bytes = 0;
    scenario.floods = false;
    scenario
}

fn record_groups(history: &mut CommitHistory) -> Check<Recording> {
    let partition_count = history.partition_count;
    let mut groups = Vec::new();
    for id in (0..partition_count).map(PartitionId).chain([PartitionId::META]) {
        groups.push(record_group(history, id)?);
    }
    Ok(Recording { partition_count, groups })
}

/// Replicas report a hash only after each pass. A replay computes one for each entry, and must agree with theirs.
fn record_group(history: &mut CommitHistory, id: PartitionId) -> Check<RecordedGroup> {
    let tables = Overlay::new(id.0, Arc::new(MemState::new()));
    let mut replayer = Replayer::open(id, history.partition_count, tables).expect("empty tables are readable");
    let mut entries = Vec::new();
    for stored in history.entries(id).to_vec() {
        let data = if stored.kind == EntryKind::Normal { stored.data } else { Bytes::new() };
        let mut entry = RecordedEntry { term: stored.term, data, state_hash: 0 };
        let commands = entry.commands().expect("this build encoded the entry");
        let applied = replayer.apply(entry.term, entry.level(), commands, None);
        applied.map_err(|error| Invariant::I9Determinism.violation(error))?;
        entry.state_hash = replayer.applied().state_hash;
        history.check_hash(id, stored.index, entry.state_hash)?;
        entries.push(entry);
    }
    Ok(RecordedGroup { partition: id.0, entries })
}
