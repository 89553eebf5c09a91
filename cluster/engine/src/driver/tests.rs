//! The driver with real handler threads on model disks.

use abide::prelude::*;
use abide_host::{Host, HostSettings};
use abide_model::command::Command;
use abide_model::command::OutcomeKind;
use abide_model::id::{InvocationId, NodeId};
use abide_model::id::{ObjectId, ReplicaId};
use abide_model::protocol::{Header, SignalResult, Value};
use abide_storage::{CommitOutcome, MemLog, MemState};
use tokio::sync::oneshot;

use super::*;
use crate::engine::Order;
use crate::headless::{Counter, Headless, Signup, settings};
use crate::request::InvokeRequest;

mod blocking;
mod cold_reads;
mod copies;
mod floor;
mod forms;
mod group;
mod held_sync;
mod schedules;
mod siblings;
mod snapshots;

/// Opens a driver whose loop does not run, and starts its handler threads.
fn open_driver(
    state: impl StateStore,
    settings: DriverSettings,
    cluster: Cluster,
    frames: Option<Arc<dyn FrameSender>>,
) -> (Driver, Host, DriverHandle) {
    let registry = Registry::builder().bind::<Counter>().bind::<Signup>().build();
    open_driver_with(&registry, state, settings, cluster, frames)
}

fn open_driver_with(
    registry: &Registry,
    state: impl StateStore,
    settings: DriverSettings,
    cluster: Cluster,
    frames: Option<Arc<dyn FrameSender>>,
) -> (Driver, Host, DriverHandle) {
    open_driver_on(registry, MemLog::new(), state, settings, cluster, frames)
}

fn open_driver_on(
    registry: &Registry,
    log: MemLog,
    state: impl StateStore,
    settings: DriverSettings,
    cluster: Cluster,
    frames: Option<Arc<dyn FrameSender>>,
) -> (Driver, Host, DriverHandle) {
    let (handle, events) = DriverHandle::new(1024);
    let host_settings = HostSettings { partitions: 1, ..HostSettings::default() };
    let host = Host::start(registry.clone(), handle.clone(), host_settings).unwrap();
    let surroundings = Surroundings {
        events,
        host: host.handle(),
        cluster,
        frames,
        snapshots: None,
        delegator: None,
        unsaved: None,
        deployments: None,
    };
    let mut driver =
        Driver::open_all(Box::new(log), Arc::new(state), settings, surroundings, registry).unwrap().remove(0);
    driver.lead().unwrap();
    (driver, host, handle)
}

pub(super) fn idle_driver() -> (Driver, Host) {
    let (driver, host, _) = idle_driver_with_handle();
    (driver, host)
}

pub(super) fn idle_driver_with_handle() -> (Driver, Host, DriverHandle) {
    let settings =
        DriverSettings { meta: true, checkpoint_interval: Duration::from_secs(3600), ..settings(1, 1 << 20) };
    open_driver(MemState::new(), settings, Cluster::new(FOUNDER), None)
}

/// A removed replica leaves only the record that its id is used.
#[test]
fn removed_replica_is_replaced_only_by_a_newer_incarnation() {
    let (mut driver, host) = idle_driver();
    let id = PartitionId(0);
    let first = ReplicaId::first(FOUNDER);
    assert!(driver.replicas.partition(id).stats().committed > 0);
    driver.remove_replica(id).unwrap();
    assert!(!driver.ensure_replica(id, first).unwrap());
    assert!(driver.ensure_replica(id, ReplicaId { incarnation: first.incarnation + 1, ..first }).unwrap());
    let begun = driver.replicas.partition(id).stats();
    assert_eq!((begun.term, begun.committed, begun.applied), (0, 0, 0));
    host.stop();
}

#[test]
fn acknowledged_writes_survive_a_crash() {
    let world = Headless::default();
    for n in 1..=20 {
        assert_eq!(world.call("a", "add", "1"), Some(Ok(n.to_string())));
    }
    let (log, state) = world.crash();
    let world = Headless::start(log, state, 1 << 20);
    assert_eq!(world.value("a"), 20);
    world.stop().unwrap();
}

#[test]
fn cut_only_in_the_log_is_known_after_a_crash() {
    let registry = Registry::builder().bind::<Counter>().build();
    let log = MemLog::new();
    let state = MemState::new();
    let open = |cluster: &Cluster| {
        let checkpoint_interval = Duration::from_secs(3600);
        let settings = DriverSettings { checkpoint_interval, writers: Writers::InPlace, ..settings(1, 1 << 20) };
        open_driver_on(&registry, log.clone(), state.clone(), settings, cluster.clone(), None)
    };
    let (mut driver, host, _) = open(&Cluster::new(FOUNDER));
    driver.on_peer_input(PeerInput::Cut { number: 7 }).unwrap();
    // One pass writes the entry, and the next one applies it.
    driver.pump().unwrap();
    driver.pump().unwrap();
    assert_eq!(driver.replicas.partition(PartitionId(0)).last_cut(), 7);
    host.stop();
    drop(driver);
    state.crash(0);

    let cluster = Cluster::new(FOUNDER);
    let (_driver, host, _) = open(&cluster);
    assert_eq!(cluster.cut(), 7);
    host.stop();
}

#[test]
fn concurrent_turns_share_writes_and_keep_their_order() {
    let world = Headless::default();
    let before = world.log.commits();
    let receivers: Vec<_> =
        (0..200).map(|_| world.engine.call(Headless::request("hot", "add", "1", None)).unwrap().1).collect();
    for (n, receiver) in (1..).zip(receivers) {
        let outcome = receiver.into_receiver().blocking_recv().unwrap().unwrap().outcome;
        assert_eq!(outcome.kind, Some(OutcomeKind::Success(n.to_string().into())));
    }
    assert!(world.log.commits() - before < 150, "{} writes for 200 turns", world.log.commits() - before);
    world.stop().unwrap();
}

#[test]
fn messages_across_a_crash_arrive_once() {
    let mut world = Headless::default();
    for round in 0..5 {
        for n in 0..10 {
            let input = format!("{{\"to\":\"to-{n}\",\"amount\":1}}");
            world.call("from", "pass", &input).unwrap().unwrap();
        }
        let (log, state) = world.crash();
        world = Headless::start(log, state, 1 << 20);
        let sum = || (0..10).map(|n| world.value(&format!("to-{n}"))).sum::<i64>();
        let deadline = Instant::now() + Duration::from_secs(60);
        while sum() < 10 * (round + 1) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(5));
        }
        assert_eq!(sum(), 10 * (round + 1));
        assert_eq!(world.value("from"), -10 * (round + 1));
    }
    world.stop().unwrap();
}

#[test]
fn sleeping_flow_finishes() {
    let world = Headless::default();
    assert_eq!(world.call("a", "slowly", "7"), Some(Ok("7".into())));
    assert_eq!(world.value("a"), 7);
    world.stop().unwrap();
}

/// A commit error leaves the outcome unknown, so the driver stops and acknowledges nothing more.
#[test]
fn failed_write_stops_acknowledgements() {
    for outcome in [CommitOutcome::Present, CommitOutcome::Absent] {
        let mut world = Headless::default();
        assert_eq!(world.call("a", "add", "1"), Some(Ok("1".into())));
        world.log.fail_next_commit(outcome);
        let answer = world.call("a", "add", "1");
        assert!(!matches!(answer, Some(Ok(_))), "acknowledged after a failed write: {answer:?}");
        assert!(matches!(world.thread.join().unwrap(), Err(Fatal::Storage(_))));
        world.host.stop();
        world.log.crash(0);
        world.state.crash(0);
        let again = Headless::start(world.log, (*world.state).clone(), 1 << 20);
        let value = again.value("a");
        assert!(value == 1 || value == 2, "{value}");
        again.stop().unwrap();
    }
}

#[test]
fn tiny_overlay_loses_nothing_and_trims_the_log() {
    let world = Headless::start(MemLog::new(), MemState::new(), 4 << 10);
    for n in 0..300 {
        world.call(&format!("k{n}"), "add", "1").unwrap().unwrap();
    }
    assert!(world.state.writes() > 0);
    let (log, state) = world.crash();
    let world = Headless::start(log.clone(), state, 1 << 20);
    assert!((0..300).all(|n| world.value(&format!("k{n}")) == 1));
    assert!((0..4).any(|partition| log.clone().recover(partition).unwrap().start.index > 0), "nothing was trimmed");
    world.stop().unwrap();
}

#[test]
fn clean_stop_leaves_nothing_to_replay() {
    let world = Headless::default();
    world.call("a", "add", "5").unwrap().unwrap();
    let state = Arc::clone(&world.state);
    world.stop().unwrap();
    assert_eq!(state.unsynced(), 0);
}

#[test]
fn concurrent_idempotent_requests_share_one_invocation() {
    let world = Headless::default();
    let receivers: Vec<_> =
        (0..10).map(|_| world.engine.call(Headless::request("a", "add", "3", Some("key"))).unwrap()).collect();
    let id = receivers[0].0;
    for (other, receiver) in receivers {
        assert_eq!(other, id);
        let outcome = receiver.into_receiver().blocking_recv().unwrap().unwrap().outcome;
        assert_eq!(outcome.kind, Some(OutcomeKind::Success("3".into())));
    }
    assert_eq!(world.value("a"), 3);
    world.stop().unwrap();
}

/// Requests and messages queue while a flow holds the key. Their order survives a crash.
#[test]
fn busy_object_runs_its_mailbox_by_priority() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    for crash in [false, true] {
        let mut world = Headless::default();
        let send = |world: &Headless, priority: Priority, input: &str| {
            let headers = vec![Header { key: Priority::HEADER.into(), value: priority.word().into() }];
            let request = InvokeRequest { headers, ..Headless::request("a", "append", input, None) };
            runtime.block_on(world.engine.send(request)).unwrap().invocation
        };
        let waiting = runtime.block_on(world.engine.send(Headless::request("a", "wait", "", None))).unwrap().invocation;
        let mut last = waiting;
        for (priority, digit) in [
            (Priority::Low, "5"),
            (Priority::Normal, "3"),
            (Priority::High, "1"),
            (Priority::Low, "6"),
            (Priority::Normal, "4"),
            (Priority::High, "2"),
        ] {
            let id = send(&world, priority, digit);
            if digit == "6" {
                last = id;
            }
        }
        let senders = [("turn", "sends", "7"), ("flow", "sends_slowly", "8")];
        for (key, handler, input) in senders {
            world.call(key, handler, input).unwrap().unwrap();
        }
        if crash {
            let (log, state) = world.crash();
            world = Headless::start(log, state, 1 << 20);
        }
        let object = ObjectId { service: "Counter".into(), key: "a".into() };
        let deadline = Instant::now() + Duration::from_secs(60);
        while runtime.block_on(world.engine.inspection().state(object.clone())).unwrap().queued < 9 {
            assert!(Instant::now() < deadline, "the messages did not arrive");
            std::thread::sleep(Duration::from_millis(5));
        }
        let go = SignalResult::Value(Value { content: "\"go\"".into() });
        runtime.block_on(world.engine.signal(waiting, "go".into(), go)).unwrap();
        runtime.block_on(world.engine.attach(last)).unwrap();
        // The sends may arrive late, but they run after the high-priority invocations that were already queued.
        let order = world.value("a");
        assert!([12_783_456, 12_873_456].contains(&order), "{order}");
        world.stop().unwrap();
    }
}

/// Cancelling an invocation queued after a running flow reloads the activation, which may have depended on it. Reads
/// are still answered.
#[test]
fn read_after_cancelling_a_queued_invocation_is_answered() {
    let world = Headless::default();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    assert_eq!(world.value("a"), 0);
    let (id, flow) = world.engine.call(Headless::request("a", "wait", "", None)).unwrap();
    let queued = runtime.block_on(world.engine.send(Headless::request("a", "add", "1", None))).unwrap();
    let answer = runtime.block_on(world.engine.control(queued.invocation, Order::Cancel)).unwrap();
    assert_eq!(answer, abide_model::effect::Answer::Done);
    let (_, read) = world.engine.call(Headless::request("a", "get", "", None)).unwrap();
    assert!(read.into_receiver().blocking_recv().unwrap().is_ok());
    let go = SignalResult::Value(Value { content: "\"go\"".into() });
    runtime.block_on(world.engine.signal(id, "go".into(), go)).unwrap();
    flow.into_receiver().blocking_recv().unwrap().unwrap();
    assert_eq!(world.call("a", "kept", "7"), Some(Ok("7".into())));
    assert_eq!(world.value("a"), 7);
    world.stop().unwrap();
}
