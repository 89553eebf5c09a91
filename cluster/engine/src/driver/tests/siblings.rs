//! Two drivers of one node, which the test steps by hand. Partition 0 and meta are on the first, and partition 1 on the
//! second.

use abide_model::id::PartitionKey;
use abide_placement::Wanted;

use super::*;
use crate::engine::Engine;
use crate::request::ResultReceiver;

struct Siblings {
    drivers: Vec<Driver>,
    engine: Engine,
    unsaved: Unsaved,
    _host: Host,
}

impl Siblings {
    fn new(attempts: usize) -> Self {
        let registry = Registry::builder().bind::<Counter>().build();
        let (handle, events) = DriverHandle::for_drivers(2, 1024);
        let host_settings = HostSettings { partitions: 2, ..HostSettings::default() };
        let host = Host::start(registry.clone(), handle.clone(), host_settings).unwrap();
        let cluster = Cluster::new(FOUNDER);
        let unsaved = Unsaved::default();
        let surroundings = Surroundings {
            events,
            host: host.handle(),
            cluster: cluster.clone(),
            frames: None,
            snapshots: None,
            delegator: None,
            unsaved: Some(unsaved.clone()),
            deployments: None,
        };
        let settings = DriverSettings { meta: true, attempts, writers: Writers::InPlace, ..settings(2, 1 << 20) };
        let retention = settings.retention;
        let state = Arc::new(MemState::new());
        let mut drivers = Driver::open_all(Box::new(MemLog::new()), state, settings, surroundings, &registry).unwrap();
        let mut wanted = Wanted::default();
        wanted.cluster.features = abide_model::codec::features();
        cluster.set_wanted(wanted);
        for driver in &mut drivers {
            driver.lead().unwrap();
            // Without ticks, no resend can hide a lost message.
            driver.due.tick_once();
        }
        let engine = Engine::new(registry, handle, host.handle(), 2, retention, cluster, None);
        Self { drivers, engine, unsaved, _host: host }
    }

    fn call(&self, partition: u32, handler: &str, input: &str) -> (InvocationId, ResultReceiver) {
        let (id, pending) = self.engine.call(Headless::request(&key_in(partition), handler, input, None)).unwrap();
        (id, pending.into_receiver())
    }

    /// Steps the drivers that have work until `done` holds.
    fn run_until(&mut self, mut done: impl FnMut(&Self) -> bool) {
        let deadline = Instant::now() + Duration::from_secs(30);
        while !done(self) {
            assert!(Instant::now() < deadline, "the drivers made no progress");
            for driver in &mut self.drivers {
                let DriverInputs { events, peers, .. } = &driver.inputs;
                if !events.is_empty() || !peers.is_empty() || driver.time_to_work() == Some(Duration::ZERO) {
                    driver.step().unwrap();
                }
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    fn result(&mut self, mut pending: ResultReceiver) -> Option<OutcomeKind> {
        let mut result = None;
        self.run_until(|_| {
            result = pending.try_recv().ok();
            result.is_some()
        });
        result.unwrap().unwrap().outcome.kind
    }

    fn state(&self, partition: u32) -> usize {
        let object = ObjectId { service: "Counter".into(), key: key_in(partition) };
        load::state(self.drivers[partition as usize].replicas.view(PartitionId(partition)), &object, false)
            .unwrap()
            .0
            .len()
    }
}

fn key_in(partition: u32) -> String {
    (0..).map(|n| format!("k{n}")).find(|key| PartitionId::of(PartitionKey::of(key), 2).0 == partition).unwrap()
}

#[test]
fn message_to_another_drivers_partition_arrives_without_a_resend() {
    let mut node = Siblings::new(100);
    let (_, sent) = node.call(0, "pass", &format!(r#"{{"to":"{}","amount":1}}"#, key_in(1)));
    node.result(sent);
    node.run_until(|node| node.state(1) > 0);
}

/// A client may have read partition 0 after the cut, so its next write to partition 1 must follow the cut too.
#[test]
fn cut_on_one_driver_precedes_the_next_proposal_of_the_other() {
    let mut node = Siblings::new(100);
    node.drivers[1].step().unwrap();
    let (_, written) = node.call(1, "add", "1");
    let proposal = loop {
        match node.drivers[1].inputs.events.recv_timeout(Duration::from_secs(30)).unwrap() {
            Event::HostRequest(request) if matches!(request.job, abide_host::Job::Propose { .. }) => break request,
            event => node.drivers[1].on_event(event).unwrap(),
        }
        node.drivers[1].step().unwrap();
    };
    node.drivers[0].on_peer_input(PeerInput::Cut { number: 1 }).unwrap();
    node.drivers[1].on_event(Event::HostRequest(proposal)).unwrap();
    node.drivers[1].pump().unwrap();
    node.result(written);
    node.run_until(|node| node.unsaved.has(PartitionId(1)));
    let cut = std::iter::from_fn(|| node.unsaved.take()).find(|cut| cut.partition == PartitionId(1)).unwrap();
    let rows = cut.rows.lock().unwrap().page(None, usize::MAX).unwrap();
    assert!(!format!("{rows:?}").contains("Counter"), "the cut holds a later write");
    assert!(node.state(1) > 0);
}

#[test]
fn slot_freed_on_one_driver_starts_the_attempt_of_the_other() {
    let mut node = Siblings::new(1);
    let (holder, held) = node.call(0, "wait", "");
    node.drivers[0].step().unwrap();
    let (_, mut waiting) = node.call(1, "kept", "1");
    node.drivers[1].step().unwrap();
    assert!(node.drivers[1].inputs.events.recv_timeout(Duration::from_millis(100)).is_err(), "the limit is shared");
    assert!(waiting.try_recv().is_err());
    let target = bytes::Bytes::copy_from_slice(&holder.to_bytes());
    let signal = abide_model::command::Signal {
        target,
        signal: Some(abide_model::protocol::SignalId::Name("go".into())),
        result: Some(SignalResult::Value(Value { content: r#""now""#.into() })),
        awakeable_token: None,
    };
    node.drivers[0].replicas.propose(PartitionId(0), Command::new(Body::Signal(signal))).unwrap();
    node.result(held);
    assert_eq!(node.result(waiting), Some(OutcomeKind::Success("1".into())));
}

#[test]
fn status_of_the_first_driver_lists_the_replicas_of_all() {
    let mut node = Siblings::new(100);
    node.drivers[0].step().unwrap();
    assert!(node.engine.cluster().statuses().is_empty(), "a partial status looks like lost replicas");
    node.drivers[1].step().unwrap();
    node.drivers[0].step().unwrap();
    let statuses = node.engine.cluster().statuses();
    let listed: Vec<_> = statuses[&FOUNDER].status.replicas.iter().map(|replica| replica.partition).collect();
    assert_eq!(listed, [0, 1, PartitionId::META.0]);
}

#[test]
fn feature_level_reaches_the_other_driver_before_its_next_proposal() {
    let mut node = Siblings::new(100);
    let replicas = &mut node.drivers[1].replicas;
    assert_eq!(replicas.features(), u32::from(abide_model::codec::FLOOR));
    replicas.propose(PartitionId(1), Command::new(Body::FireTimers(abide_model::command::FireTimers {}))).unwrap();
    assert_eq!(replicas.features(), abide_model::codec::features());
}
