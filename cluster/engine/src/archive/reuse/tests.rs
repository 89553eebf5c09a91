//! Snapshots of a real overlay in a model store, compared with a plain map of the rows.

use std::convert::Infallible;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use abide_model::id::Millis;
use abide_model::view::{Write, WriteOp};
use abide_partition::SnapshotPoint;
use abide_snapshot::{Manifest, MemoryStore, PartDescriptor, SnapshotKind};
use abide_storage::{Checkpoint, MemState, Overlay, StateStore as _, load_rows};
use futures_util::{FutureExt as _, TryStreamExt as _};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};

use super::*;

const P0: PartitionId = PartitionId(0);
/// Parts of about ten rows.
const SIZES: PartSizes = PartSizes { min: 200, spread: 200, max: 800 };
/// The tag of a table that is keyed by time.
const BY_TIME: u8 = 0xE1;
const SEEDS: u64 = 40;
const STEPS: usize = 150;

type RowMap = BTreeMap<Bytes, Bytes>;

/// An export that awaits its upload, and the rows that it must have.
struct Captured {
    state: Arc<FinishedExport>,
    expected: RowMap,
}

struct Replica {
    rng: ChaCha8Rng,
    state: MemState,
    overlay: Overlay,
    generation: u8,
    checkpoint: Option<Checkpoint>,
    expected: RowMap,
    /// Counts the writes and the exports. It is also the clock, in ms.
    index: u64,
    store: MemoryStore,
    repository: Repository,
    saved: SavedExports,
}

fn finish<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().expect("the model store never waits")
}

fn meta(index: u64) -> SnapshotMeta {
    SnapshotMeta {
        kind: SnapshotKind::Partition,
        partition: P0,
        index,
        term: 1,
        log_time: Millis(index),
        state_hash: 0,
        node_id: 1,
        features: 1,
        created_at: Millis(index),
        cut: index,
        founded_at: 1,
    }
}

fn part_key(part: &PartDescriptor) -> String {
    format!("c1/p0000/parts/{}", part.hash)
}

impl Replica {
    fn new(seed: u64) -> Self {
        let state = MemState::new();
        let store = MemoryStore::new();
        let repository = finish(Repository::open_or_create(Arc::new(store.clone()), "c1", 1)).unwrap();
        Self {
            rng: ChaCha8Rng::seed_from_u64(seed),
            overlay: Overlay::new(0, Arc::new(state.clone())),
            state,
            generation: 0,
            checkpoint: None,
            expected: RowMap::new(),
            index: 0,
            store,
            repository: repository.on_calling_thread(),
            saved: SavedExports { sizes: SIZES, ..SavedExports::default() },
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.rng.next_u32() as usize % bound
    }

    fn put(&mut self, key: Bytes) {
        self.index += 1;
        let width = 1 + self.below(60);
        let value = Bytes::from(format!("{:0width$}", self.index));
        let op = match self.expected.insert(key.clone(), value.clone()) {
            None => WriteOp::Insert(value),
            Some(_) => WriteOp::Put(value),
        };
        self.overlay.apply([Write { key: (*key).into(), op }]);
    }

    fn delete(&mut self, key: &Bytes) {
        self.index += 1;
        self.expected.remove(key);
        self.overlay.apply([Write { key: (**key).into(), op: WriteOp::Delete }]);
    }

    fn append(&mut self, count: usize, retention_ms: u64) {
        for _ in 0..count {
            self.put([&[BY_TIME][..], &(self.index + retention_ms).to_be_bytes(), b"id"].concat().into());
        }
    }

    /// Deletes up to `count` rows from the key `from` on.
    fn delete_run(&mut self, from: Bytes, count: usize) {
        for key in Vec::from_iter(self.expected.range(from..).take(count).map(|(key, _)| key.clone())) {
            self.delete(&key);
        }
    }

    /// Returns a key in or beside the table by time. Many are prefixes of others, or differ only after nine bytes.
    fn odd_key(&mut self) -> Bytes {
        let tag = [BY_TIME - 1, BY_TIME, BY_TIME + 1][self.below(3)];
        let mut key = vec![tag; 1];
        key.resize(1 + self.below(2) * 8, 0);
        for _ in 0..self.below(3) {
            key.push([0, 1, 0xFF][self.below(3)]);
        }
        key.into()
    }

    fn existing_key(&mut self) -> Bytes {
        let position = self.below(self.expected.len() + 1);
        self.expected.keys().nth(position).cloned().unwrap_or_else(|| self.odd_key())
    }

    /// Begins a checkpoint, or ends the one in flight.
    fn step_checkpoint(&mut self) {
        match self.checkpoint.take() {
            Some(checkpoint) => {
                self.state.write(checkpoint.writes()).unwrap();
                self.overlay.checkpointed();
            }
            None => self.checkpoint = self.overlay.freeze(),
        }
    }

    /// Replaces the tables with those of another replica, which lack a row.
    fn install_snapshot(&mut self) {
        let missing = self.existing_key();
        self.expected.remove(&missing);
        self.generation += 1;
        load_rows(&self.state, 0, self.generation, self.expected.clone()).unwrap();
        self.checkpoint = None;
        self.overlay.reopen(0, self.generation);
    }

    fn capture(&mut self) -> Captured {
        let rows = loop {
            match self.overlay.export().unwrap() {
                Some(rows) => break rows,
                None => self.step_checkpoint(),
            }
        };
        self.index += 1;
        let state = FinishedExport {
            partition: P0,
            point: SnapshotPoint { index: self.index, ..SnapshotPoint::default() },
            log_time: Millis(0),
            state_hash: 0,
            cut: self.index,
            taken_at: Millis(0),
            rows: Mutex::new(rows),
            bytes_read: AtomicU64::new(0),
        };
        Captured { state: Arc::new(state), expected: self.expected.clone() }
    }

    /// Saves an export, and checks the rows of its snapshot. Returns `None` if the store has a newer one.
    fn save(&self, captured: &Captured) -> Option<Created> {
        self.store.set_now(self.index);
        let meta = meta(captured.state.point.index);
        let created = match finish(self.saved.save(&self.repository, meta, &captured.state)) {
            Err(SnapshotError::Superseded { .. }) => return None,
            result => result.unwrap(),
        };
        let parts: Vec<_> = finish(self.repository.read(&created.manifest).try_collect()).unwrap();
        let rows = Vec::from_iter(parts.into_iter().flatten());
        assert!(rows == Vec::from_iter(captured.expected.clone()), "{} has other rows", created.id);
        Some(created)
    }

    fn cut(&mut self) -> Created {
        let captured = self.capture();
        self.save(&captured).unwrap()
    }

    /// Saves `rows` as another node would.
    fn save_elsewhere(&mut self, rows: RowMap) -> Created {
        self.index += 1;
        let rows = rows.into_iter().map(Ok::<_, Infallible>);
        finish(self.repository.create_with_sizes(meta(self.index), rows, SIZES)).unwrap()
    }

    /// Loses, damages or marks a part of `manifest`.
    fn spoil_part(&mut self, manifest: &Manifest) {
        let Some(part) = manifest.parts.get(self.below(manifest.parts.len() + 1)) else { return };
        match self.below(3) {
            0 => {
                self.store.remove(&part_key(part));
            }
            1 => self.store.overwrite(&part_key(part), "short"),
            _ => self.store.overwrite(&format!("c1/p0000/marks/{}", part.hash), "mark"),
        }
    }

    /// Runs random events, and returns the number of parts that were not read.
    fn run(mut self) -> u64 {
        self.append(300, 1_000);
        let mut newest = self.cut();
        let mut waiting: Option<Captured> = None;
        let mut skipped = 0;
        for _ in 0..STEPS {
            let count = 1 + self.below(25);
            let key = if self.below(2) == 0 { self.existing_key() } else { self.odd_key() };
            match self.below(40) {
                0..4 => self.append(count, 1_000),
                4..6 => self.append(count, 100),
                6..8 => self.delete_run(Bytes::from_static(&[BY_TIME]), count),
                8 => self.delete_run(key, count),
                9..12 => self.delete(&key),
                12..15 => self.put(key),
                15..17 => self.put([&key[..], &[0]].concat().into()),
                17..22 => self.step_checkpoint(),
                // A newer export replaces one that still waits.
                22..30 if waiting.is_none() || count == 1 => waiting = Some(self.capture()),
                30 if count < 10 => self.install_snapshot(),
                31 if count < 10 => newest = self.save_elsewhere(self.expected.clone().split_off(&key)),
                32 => self.spoil_part(&newest.manifest),
                33 => drop(finish(self.repository.collect(P0, 1, Duration::ZERO, self.index + 1))),
                _ => {
                    let Some(created) = waiting.take().and_then(|captured| self.save(&captured)) else { continue };
                    skipped += created.skipped_parts;
                    newest = created;
                }
            }
        }
        skipped
    }
}

#[test]
fn snapshot_after_random_events_has_exactly_the_exported_rows() {
    let mut skipped = 0;
    for seed in 0..SEEDS {
        let run = std::panic::catch_unwind(|| Replica::new(seed).run());
        skipped += run.unwrap_or_else(|_| panic!("seed {seed} failed"));
    }
    assert!(skipped > SEEDS * 100, "only {skipped} parts were skipped");
}

#[test]
fn rows_between_the_changed_ends_are_not_read() {
    let mut replica = Replica::new(0);
    replica.append(3_000, 0);
    assert_eq!(replica.cut().skipped_parts, 0);
    for _ in 0..20 {
        replica.delete_run(Bytes::new(), 30);
        replica.append(30, 0);
        let created = replica.cut();
        let parts = created.manifest.parts.len() as u64;
        assert!(created.skipped_parts > parts * 9 / 10, "{} of {parts}", created.skipped_parts);
    }

    // Skipping has left no short parts, so a complete read finds the same ones.
    let complete = replica.save_elsewhere(replica.expected.clone());
    assert_eq!(complete.uploaded_parts, 0);
}

#[test]
fn part_marked_or_damaged_is_read_and_uploaded_again() {
    let mut replica = Replica::new(0);
    replica.append(300, 0);
    let first = replica.cut();
    let [marked, damaged] = [5, 15].map(|position| &first.manifest.parts[position]);
    replica.store.overwrite(&format!("c1/p0000/marks/{}", marked.hash), "mark");
    replica.store.overwrite(&part_key(damaged), vec![0; damaged.stored_bytes as usize]);
    assert!(!finish(replica.repository.verify(first.id, true)).unwrap().is_sound());

    let second = replica.cut();
    assert_eq!(second.uploaded_parts, 2);
    assert!(second.skipped_parts > 0 && !second.manifest.parts.contains(marked));
}
