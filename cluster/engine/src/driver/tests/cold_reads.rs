//! The reads of the state store that a call causes, and calls beside a read that blocks.

use std::ops::ControlFlow;

use abide_model::command::{Invoke, Target};
use abide_model::table::{Completions, Invocations, Objects, States, Table as _};
use abide_storage::{StateSnapshot, StateWrite, StorageError};
use bytes::Bytes;
use parking_lot::Mutex;

use super::*;
use crate::driver::store::SLOW_READ;
use crate::engine::Engine;
use crate::headless::open_alone;
use crate::request::ResultReceiver;

const P0: PartitionId = PartitionId(0);
const TIMEOUT: Duration = Duration::from_secs(20);
const COLD_KEY: &str = "cold";

#[object]
struct Notebook {
    text: String,
}

#[handlers]
impl Notebook {
    fn grow(&mut self, _cx: &mut Turn, bytes: usize) -> usize {
        self.text += &"x".repeat(bytes);
        self.text.len()
    }

    async fn grow_in_flow(&mut self, _cx: &mut Flow, bytes: usize) -> usize {
        self.text += &"x".repeat(bytes);
        self.text.len()
    }
}

/// A store that is slow to read objects. Reads of [`COLD_KEY`] wait while a test holds the gate.
#[derive(Default)]
struct SlowState {
    rows: MemState,
    gate: Mutex<()>,
    cold_reads: Mutex<usize>,
    /// The table of each lookup.
    lookups: Mutex<Vec<u8>>,
    /// The table of each scan.
    scans: Mutex<Vec<u8>>,
}

impl StateStore for SlowState {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.lookups.lock().push(key[2]);
        if key[2] == Objects::TAG {
            std::thread::sleep(SLOW_READ);
            if Objects::decode_key(&key[2..]).unwrap().key == COLD_KEY {
                *self.cold_reads.lock() += 1;
                assert!(self.gate.try_lock_for(TIMEOUT).is_some(), "the read stalls the driver");
            }
        }
        self.rows.get(key)
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        self.scans.lock().extend(from.get(2));
        self.rows.scan(from, to, visit)
    }

    fn snapshot(&self) -> Result<Box<dyn StateSnapshot>, StorageError> {
        self.rows.snapshot()
    }

    fn write(&self, batch: Vec<StateWrite>) -> Result<(), StorageError> {
        self.rows.write(batch)
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.rows.sync()
    }
}

/// A node with one partition, whose passes the test runs.
struct SlowNode {
    driver: Driver,
    engine: Engine,
    _host: Host,
}

impl SlowNode {
    fn new(state: &Arc<SlowState>) -> Self {
        let registry = Registry::builder().bind::<Notebook>().build();
        let queues = DriverHandle::new(1024);
        let host_settings = HostSettings { partitions: 1, ..HostSettings::default() };
        let host = Host::start(registry.clone(), queues.0.clone(), host_settings).unwrap();
        let settings = DriverSettings { checkpoint_interval: Duration::MAX, ..settings(1, 1 << 20) };
        let (mut driver, engine) = open_alone(MemLog::new(), state, settings, &host, queues, registry).unwrap();
        driver.lead().unwrap();
        Self { driver, engine, _host: host }
    }

    /// Returns a node that has noticed its slow store.
    fn cold(state: &Arc<SlowState>) -> Self {
        let mut node = Self::new(state);
        node.notice_slow_store();
        node
    }

    fn notice_slow_store(&mut self) {
        for key in 0..8 {
            self.finish(self.call(&key.to_string(), "grow", 1));
        }
        let read_ahead = &mut self.driver.inputs.read_ahead;
        // These few reads take too small a share of the time.
        (0..2_000).for_each(|_| read_ahead.store().record_read(SLOW_READ, 0));
        read_ahead.enable();
    }

    fn call(&self, key: &str, handler: &str, bytes: usize) -> ResultReceiver {
        let input = bytes.to_string();
        let request = Headless::request(key, handler, &input, Some(&input));
        self.engine.call(InvokeRequest { service: "Notebook".into(), ..request }).unwrap().1.into_receiver()
    }

    fn step_until<T>(&mut self, mut poll: impl FnMut() -> Option<T>) -> T {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            self.driver.step().unwrap();
            if let Some(value) = poll() {
                return value;
            }
            assert!(Instant::now() < deadline, "the node makes no progress");
            self.driver.wait().unwrap();
        }
    }

    fn finish(&mut self, mut call: ResultReceiver) -> usize {
        let outcome = self.step_until(|| call.try_recv().ok()).unwrap().outcome;
        let Some(OutcomeKind::Success(json)) = outcome.kind else { panic!("{outcome:?}") };
        serde_json::from_slice(&json).unwrap()
    }

    /// Leaves the state of `key` only in the store.
    fn evict(&mut self, key: &str) {
        let partition = self.driver.replicas.partition_mut(P0);
        let (checkpoint, _) = partition.begin_checkpoint().unwrap();
        partition.view().base().write(checkpoint.writes()).unwrap();
        partition.end_checkpoint();
        let object = ObjectId { service: "Notebook".into(), key: key.into() };
        self.driver.host.push_for(object, |object| HostEvent::StateChanged { object });
        self.driver.host.flush();
    }
}

#[test]
fn call_of_a_stored_object_of_kilobytes_reads_it_once() {
    let state = Arc::<SlowState>::default();
    let mut node = SlowNode::new(&state);
    node.finish(node.call("a", "grow", 2_000));
    for (handler, bytes, total) in [("grow", 1, 2_001), ("grow", 2, 2_003), ("grow_in_flow", 3, 2_006)] {
        node.evict("a");
        state.lookups.lock().clear();
        state.scans.lock().clear();
        assert_eq!(node.finish(node.call("a", handler, bytes)), total);
        // The gauges read other tables once a second.
        let lookups = [Objects::TAG, States::TAG, Completions::TAG, Invocations::TAG]
            .map(|tag| state.lookups.lock().iter().filter(|read| **read == tag).count());
        // The sample of a flow's times reads its invocation again.
        let compared = if handler == "grow" { 4 } else { 3 };
        assert_eq!(lookups[..compared], [1, 0, 1, 1][..compared], "{handler}: {:?}", state.lookups);
        assert!(!state.scans.lock().contains(&States::TAG));
    }
}

#[test]
fn blocked_read_stalls_only_its_key_and_keeps_the_order() {
    for handler in ["grow", "grow_in_flow"] {
        let state = Arc::<SlowState>::default();
        let mut node = SlowNode::cold(&state);
        let gate = state.gate.lock();
        let blocked = [1, 10, 100].map(|bytes| node.call(COLD_KEY, handler, bytes));
        node.step_until(|| (*state.cold_reads.lock() > 0).then_some(()));
        assert_eq!(node.finish(node.call("0", handler, 2)), 3);
        assert_eq!(node.finish(node.call("other", handler, 2)), 2);
        drop(gate);
        assert_eq!(blocked.map(|call| node.finish(call)), [1, 11, 111]);
    }
}

/// Proposes one entry that calls `keys` and then [`COLD_KEY`]. Returns when a reader has reached its end.
fn read_entry_ahead(node: &mut SlowNode, state: &SlowState, keys: &[&str]) {
    for key in keys.iter().copied().chain([COLD_KEY]) {
        let target = Target { service: "Notebook".into(), key: Some(key.into()), ..Target::default() };
        let invoke = Invoke { target: Some(target), one_way: true, ..Invoke::default() };
        node.driver.replicas.propose(P0, Command::new(Body::Invoke(Box::new(invoke)))).unwrap();
    }
    node.driver.collect_writes().unwrap();
    let deadline = Instant::now() + TIMEOUT;
    while *state.cold_reads.lock() == 0 {
        assert!(Instant::now() < deadline, "no reader has begun");
        std::thread::yield_now();
    }
}

#[test]
fn object_of_a_new_entry_is_read_before_its_commit() {
    let state = Arc::<SlowState>::default();
    read_entry_ahead(&mut SlowNode::cold(&state), &state, &[]);
}

#[test]
fn large_object_with_several_calls_is_read_ahead_once() {
    let state = Arc::<SlowState>::default();
    let mut node = SlowNode::new(&state);
    node.finish(node.call("large", "grow", 200_000));
    node.notice_slow_store();
    node.evict("large");
    state.scans.lock().clear();
    read_entry_ahead(&mut node, &state, &["large"; 3]);
    assert_eq!(state.scans.lock().iter().filter(|tag| **tag == States::TAG).count(), 1);
}
