//! Work that continues while the driver waits for the sync of other calls.

use abide_host::Job;
use abide_model::command::FireTimers;
use abide_model::limits::COMMANDS_PER_ENTRY_MAX;
use abide_storage::{LogBatch, LogEntry, RecoveredLog, StorageError};
use parking_lot::Mutex;

use super::*;
use crate::engine::Engine;
use crate::headless::open_alone;
use crate::request::ResultReceiver;

const P0: PartitionId = PartitionId(0);
const TIMEOUT: Duration = Duration::from_secs(20);

#[object]
struct Stepper {}

#[handlers]
impl Stepper {
    async fn run_twice(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("first", || async { Ok(()) }).await?;
        cx.run("second", || async { Ok(()) }).await
    }
}

/// A log whose commits wait while a test holds the gate.
struct HeldLog {
    log: MemLog,
    gate: Arc<Mutex<()>>,
}

impl LogStore for HeldLog {
    fn recover(&mut self, partition: u32) -> Result<RecoveredLog, StorageError> {
        self.log.recover(partition)
    }

    fn entries(&self, partition: u32, low: u64, high: u64, max_bytes: u64) -> Result<Vec<LogEntry>, StorageError> {
        self.log.entries(partition, low, high, max_bytes)
    }

    fn commit(&mut self, batch: &LogBatch) -> Result<(), StorageError> {
        let _open = self.gate.lock();
        self.log.commit(batch)
    }
}

/// A node with one partition, whose passes the test runs.
struct HeldNode {
    driver: Driver,
    engine: Engine,
    gate: Arc<Mutex<()>>,
    _host: Host,
}

impl HeldNode {
    fn new() -> Self {
        Self::with(Writers::InPlace)
    }

    fn with(writers: Writers) -> Self {
        let registry = Registry::builder().bind::<Counter>().bind::<Stepper>().build();
        let queues = DriverHandle::new(1024);
        let host_settings = HostSettings { partitions: 1, ..HostSettings::default() };
        let host = Host::start(registry.clone(), queues.0.clone(), host_settings).unwrap();
        let gate = Arc::default();
        let log = HeldLog { log: MemLog::new(), gate: Arc::clone(&gate) };
        let settings = DriverSettings { writers, ..settings(1, 1 << 20) };
        let state = Arc::new(MemState::new());
        let (mut driver, engine) = open_alone(log, &state, settings, &host, queues, registry).unwrap();
        driver.lead().unwrap();
        Self { driver, engine, gate, _host: host }
    }

    /// Starts a call and passes its first request to the driver.
    fn call(&mut self, key: &str, handler: &str, input: &str) -> ResultReceiver {
        let (_, pending) = self.engine.call(Headless::request(key, handler, input, None)).unwrap();
        self.take_event();
        pending.into_receiver()
    }

    fn take_event(&mut self) {
        let event = self.driver.inputs.events.recv_timeout(TIMEOUT).unwrap();
        self.driver.on_event(event).unwrap();
    }

    /// Runs a pass that writes, and holds its sync until a handler has proposed a command. Returns the command.
    fn proposal_during_sync(&mut self) -> Body {
        self.driver.replicas.propose(P0, Command::new(Body::FireTimers(FireTimers {}))).unwrap();
        let events = self.driver.inputs.events.clone();
        let event = std::thread::scope(|scope| {
            let _closed = self.gate.lock();
            scope.spawn(|| self.driver.step().unwrap());
            events.recv_timeout(TIMEOUT).expect("the handler waits for the sync")
        });
        let Event::HostRequest(request) = &event else { panic!("the event is not from a handler") };
        let Job::Propose { body, .. } = &request.job else { panic!("{request:?}") };
        let body = body.clone();
        self.driver.on_event(event).unwrap();
        body
    }

    /// Makes the activation of `key` load before its next call.
    fn invalidate(&mut self, key: &str) {
        let object = ObjectId { service: "Counter".into(), key: key.into() };
        self.driver.host.push_for(object, |object| HostEvent::StateChanged { object });
        self.driver.host.flush();
    }

    fn assert_returns(&mut self, mut pending: ResultReceiver, expected: &'static str) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            self.driver.step().unwrap();
            if let Ok(result) = pending.try_recv() {
                return assert_eq!(result.unwrap().outcome.kind, Some(OutcomeKind::Success(expected.into())));
            }
            assert!(Instant::now() < deadline, "the call does not end");
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

#[test]
fn committed_flow_starts_and_continues_during_the_next_sync() {
    let mut node = HeldNode::new();
    let request = InvokeRequest { service: "Stepper".into(), ..Headless::request("a", "run_twice", "", None) };
    let _flow = node.engine.call(request).unwrap();
    node.take_event();
    for _ in 0..2 {
        // Like the acknowledgement of a follower, this applies an entry before the next pass writes.
        node.driver.pump().unwrap();
        assert!(matches!(node.proposal_during_sync(), Body::Append(_)));
    }
}

#[test]
fn idle_object_loads_while_a_turn_of_another_is_in_flight() {
    let mut node = HeldNode::new();
    let _other = node.call("other", "add", "1");
    node.proposal_during_sync();
    let idle = node.call("idle", "add", "2");
    assert!(matches!(node.proposal_during_sync(), Body::Turn(_)));
    node.assert_returns(idle, "2");
}

#[test]
fn load_includes_the_objects_own_turn_in_flight() {
    let mut node = HeldNode::new();
    let _turn = node.call("a", "add", "1");
    node.proposal_during_sync();
    node.invalidate("a");
    let read = node.call("a", "get", "");
    node.assert_returns(read, "1");
}

#[test]
fn turn_on_a_load_that_missed_an_earlier_command_runs_again() {
    let mut node = HeldNode::new();
    let _flow = node.call("a", "kept", "4");
    let turn = node.call("a", "append", "2");
    node.driver.host.flush();
    node.take_event();
    node.assert_returns(turn, "42");
}

#[test]
fn commands_of_peers_during_a_sync_queue_up_to_a_limit() {
    let mut node = HeldNode::with(Writers::Threads);
    let command = || Command::new(Body::FireTimers(FireTimers {}));
    let _closed = node.gate.lock();
    node.driver.disk.set_inline(false);
    node.driver.replicas.propose(P0, command()).unwrap();
    node.driver.pump().unwrap();
    assert!(node.driver.replicas.is_stalled(&node.driver.disk));

    let before = node.driver.replicas.partition(P0).ticket();
    for _ in 0..2 * COMMANDS_PER_ENTRY_MAX {
        node.driver.on_peer_input(PeerInput::Propose { partition: P0, command: Box::new(command()) }).unwrap();
    }
    assert_eq!(node.driver.replicas.partition(P0).ticket() - before, COMMANDS_PER_ENTRY_MAX as u64);
}
