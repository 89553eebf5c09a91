use std::sync::Arc;

use abide_model::command::{
    Access, Body, Command, Deliver, FieldChange, Form, Invoke, OutboxAck, Outcome, StateVersion, Target, Turn,
};
use abide_model::effect::Effect;
use abide_model::id::{InvocationId, ObjectId, PartitionId, PartitionKey};
use abide_model::table::{self, Objects};
use abide_model::view::{RawView, Write, WriteOp};
use abide_storage::{LogBatch, LogStore, MemLog, MemState, Overlay};
use bytes::Bytes;

use super::*;

/// A minimal shell with one partition.
struct Node {
    log: MemLog,
    state: MemState,
    partition: Partition,
    effects: Vec<Effect>,
    cuts: Vec<Exported>,
    now: u64,
}

impl Node {
    fn open(mut log: MemLog, state: MemState) -> Result<Self, PartitionError> {
        let recovered = log.recover(0).unwrap();
        let overlay = Overlay::new(0, Arc::new(state.clone()));
        let partition = Partition::open(PartitionSettings::single(PartitionId(0), 1), recovered, overlay)?;
        Ok(Self { log, state, partition, effects: Vec::new(), cuts: Vec::new(), now: 1_000 })
    }

    fn start() -> Self {
        Self::open(MemLog::new(), MemState::new()).unwrap().elected()
    }

    fn elected(mut self) -> Self {
        self.handle(Input::Campaign);
        self.run();
        assert!(self.partition.leading().is_some());
        self
    }

    fn handle(&mut self, input: Input) {
        self.partition.handle(input, Millis(self.now)).unwrap();
    }

    /// Executes all outputs and returns the number of log writes.
    fn run(&mut self) -> usize {
        let mut writes = 0;
        while let Some(output) = self.partition.poll_output().unwrap() {
            match output {
                Output::Persist { write, sync } => {
                    self.log.commit(&LogBatch { writes: vec![write], sync }).unwrap();
                    writes += 1;
                    self.handle(Input::Persisted);
                }
                Output::Effect(effect) => self.effects.push(effect),
                Output::Cut => self.cuts.extend(self.partition.take_cut()),
                Output::Leading { .. } | Output::Following { .. } | Output::Applied { .. } => {}
                // Occurs in tests that simulate a second partition.
                Output::Acknowledge { .. } => {}
                other => panic!("unexpected output from a single replica: {other:?}"),
            }
        }
        writes
    }

    fn restart(self) -> Result<Self, PartitionError> {
        Self::open(self.log, self.state)
    }

    fn checkpoint(&mut self, sync: bool) -> u64 {
        let (checkpoint, index) = self.partition.begin_checkpoint().expect("something to write");
        abide_storage::StateStore::write(&self.state, checkpoint.writes()).unwrap();
        if sync {
            abide_storage::StateStore::sync(&self.state).unwrap();
        }
        self.partition.end_checkpoint();
        index
    }

    fn counter(&self) -> Option<String> {
        counter_of(self.partition.view())
    }

    fn completed(&self) -> usize {
        self.effects.iter().filter(|effect| matches!(effect, Effect::Completed { .. })).count()
    }
}

fn counter_of(view: &dyn RawView) -> Option<String> {
    let object = ObjectId { service: "Counter".into(), key: "a".into() };
    let row = view.get::<Objects>(&object).unwrap().unwrap_or_default();
    let value = table::fields(view, &object, &row).unwrap().remove("n")?;
    Some(String::from_utf8(value.to_vec()).unwrap())
}

/// A turn that sets the counter to `value` on top of `base`.
fn turn(n: u128, base: StateVersion, value: &str) -> Command {
    let id = InvocationId { partition_key: PartitionKey(0), unique: n };
    let id = Bytes::copy_from_slice(&id.to_bytes());
    let target = Target {
        service: "Counter".into(),
        handler: "add".into(),
        key: Some("a".into()),
        access: Access::Exclusive as i32,
        form: Form::Turn as i32,
        ..Target::default()
    };
    let turn = Turn {
        id: id.clone(),
        accept: Some(Box::new(Invoke { id, target: Some(target), ..Invoke::default() })),
        activation: 1,
        base: Some(base),
        changes: vec![FieldChange { field: "n".into(), value: Some(Bytes::copy_from_slice(value.as_bytes())) }],
        sends: vec![],
        outcome: Some(Outcome::success(Bytes::new())),
        incarnation: 0,
        cancels: Vec::new(),
        awakeables: Vec::new(),
        removal: None,
        unique: Vec::new(),
        still_waiting: Vec::new(),
        collections: Vec::new(),
    };
    Command::new(Body::Turn(turn))
}

fn version(n: u64) -> StateVersion {
    StateVersion { version: n, writer: u64::from(n > 0) }
}

#[test]
fn clock_ahead_while_following_does_not_reach_log() {
    let mut node = Node::open(MemLog::new(), MemState::new()).unwrap();
    node.now = 7_200_000;
    node.handle(Input::Tick);
    node.now = 1_000;
    let mut node = node.elected();
    assert_eq!(node.partition.log_time(), Millis(1_000));
    node.now = 500;
    node.handle(Input::Propose(turn(1, version(0), "1")));
    node.run();
    assert_eq!(node.partition.log_time(), Millis(1_000), "it does not go back");
}

fn counter_in(cut: &Exported) -> Option<String> {
    let rows = abide_storage::paged_rows(|after| cut.rows.page(after, 1_000)).map(Result::unwrap);
    let mut tables = Overlay::new(0, Arc::new(MemState::new()));
    tables.apply(rows.map(|(key, value)| Write { key: (*key).into(), op: WriteOp::Put(value) }));
    counter_of(&tables)
}

#[test]
fn cut_exports_state_before_its_entry() {
    let mut node = Node::start();
    node.handle(Input::Propose(turn(1, version(0), "1")));
    node.run();
    let index = node.partition.applied_index();
    node.handle(Input::Cut { number: 7 });
    node.handle(Input::Propose(turn(2, version(1), "2")));
    assert_eq!((node.run(), node.counter().as_deref()), (1, Some("2")));
    let cut = node.cuts.pop().unwrap();
    assert_eq!((cut.cut, cut.point.index, node.partition.last_cut()), (7, index, 7));
    assert_eq!(counter_in(&cut).as_deref(), Some("1"));
    // A cut begins only once, even on an idle partition.
    node.handle(Input::Cut { number: 7 });
    assert_eq!((node.run(), node.cuts.len()), (0, 0));
    assert_eq!(node.checkpoint(true), index, "sealed writes come first");
    node.handle(Input::Cut { number: 8 });
    assert_eq!((node.run(), node.partition.last_cut()), (1, 8));
    let cut = node.cuts.pop().unwrap();
    assert_eq!((cut.cut, counter_in(&cut).as_deref()), (8, Some("2")));
    assert_eq!(node.restart().unwrap().elected().partition.last_cut(), 8);
}

#[test]
fn delivery_with_newer_cut_begins_it() {
    let mut node = Node::start();
    let deliver = |first, cut| Body::Deliver(Deliver { from: 1, first, messages: Vec::new(), cut });
    node.handle(Input::Propose(Command::new(deliver(1, 0))));
    node.run();
    assert_eq!(node.cuts.len(), 0);
    for (first, cut) in [(2, 4), (3, 3)] {
        let taken = node.partition.applied_index();
        node.handle(Input::Propose(Command::new(deliver(first, cut))));
        node.run();
        let begun = node.cuts.pop().map(|it| (it.cut, it.point.index));
        assert_eq!(begun, (cut == 4).then_some((4, taken)), "before the message is taken");
    }
    let ack = OutboxAck { by: 1, up_to: 0, cut: 5 };
    node.checkpoint(false);
    node.handle(Input::Propose(Command::new(Body::OutboxAck(ack))));
    node.run();
    assert_eq!(node.cuts.len(), 1, "an acknowledgement also begins its cut");
}

#[test]
fn pending_commands_share_one_write() {
    let mut node = Node::start();
    for n in 0..10 {
        node.handle(Input::Propose(turn(u128::from(n), version(n), &n.to_string())));
    }
    assert_eq!(node.run(), 1);
    assert_eq!(node.counter().as_deref(), Some("9"));
    assert_eq!(node.completed(), 10);
}

#[test]
fn call_of_a_flow_on_a_busy_key_shares_the_write_of_the_next_command_or_tick() {
    let invoke = |n: u128| {
        let Some(Body::Turn(turn)) = turn(n, version(0), "").body else { unreachable!() };
        let mut invoke = *turn.accept.unwrap();
        invoke.target.as_mut().unwrap().set_form(Form::Flow);
        invoke
    };
    let writes = |node: &mut Node, invoke: Invoke| {
        node.handle(Input::Propose(Command::new(Body::Invoke(Box::new(invoke)))));
        node.run()
    };
    let mut node = Node::start();
    assert_eq!([0, 1, 2, 3, 4, 5].map(|n| writes(&mut node, invoke(n))), [1, 1, 1, 1, 0, 0]);
    assert_eq!(node.partition.ticket(), node.partition.applied_ticket(), "reads do not wait for deferred calls");
    assert_eq!(writes(&mut node, Invoke { one_way: true, ..invoke(6) }), 1);
    assert_eq!(writes(&mut node, invoke(7)), 0);
    node.handle(Input::Tick);
    assert_eq!(node.run(), 1);
    let accepted = node.effects.iter().filter_map(|effect| match effect {
        Effect::Enqueued { work, .. } => Some(work.id.unique),
        _ => None,
    });
    assert_eq!(Vec::from_iter(accepted), Vec::from_iter(0..8));
}

/// Rule P1: no effect before the entry is durable.
#[test]
fn effects_wait_for_durable_write() {
    let mut node = Node::start();
    node.handle(Input::Propose(turn(1, version(0), "1")));
    let first = node.partition.poll_output().unwrap();
    assert!(matches!(first, Some(Output::Persist { sync: true, .. })));
    assert_eq!(node.partition.poll_output().unwrap(), None);
    assert_eq!(node.counter(), None);
    node.handle(Input::Persisted);
    node.run();
    assert_eq!(node.counter().as_deref(), Some("1"));
    assert_eq!(node.completed(), 1);
}

/// Row B.7: raft-rs would forward a follower's proposals.
#[test]
fn follower_drops_proposals() {
    let mut node = Node::open(MemLog::new(), MemState::new()).unwrap();
    node.handle(Input::Propose(turn(1, version(0), "1")));
    assert_eq!(node.run(), 0);
    let mut node = node.elected();
    node.run();
    assert_eq!(node.completed(), 0);
    node.handle(Input::Propose(turn(1, version(0), "1")));
    node.run();
    assert_eq!(node.completed(), 1);
}

#[test]
fn durable_entries_survive_crash() {
    let mut node = Node::start();
    for n in 0..5 {
        node.handle(Input::Propose(turn(u128::from(n), version(n), &n.to_string())));
        node.run();
    }
    let before = node.partition.stats();
    node.log.crash(0);
    node.state.crash(0);
    let mut node = node.restart().unwrap();
    node.handle(Input::Campaign);
    node.run();
    assert_eq!(node.counter().as_deref(), Some("4"));
    assert!(node.partition.stats().applied > before.applied, "the new term's entry");
    assert!(node.effects.iter().all(|effect| !matches!(effect, Effect::Completed { .. })), "replay emits no effects");
}

/// Invariant I9: the same log gives the same state, however often it was checkpointed on the way.
#[test]
fn replay_gives_the_same_hash() {
    let run = |checkpoints: bool| {
        let mut node = Node::start();
        for n in 0..20 {
            node.handle(Input::Propose(turn(u128::from(n), version(n), &n.to_string())));
            node.run();
            if checkpoints && n % 3 == 0 {
                node.checkpoint(n % 2 == 0);
            }
        }
        let hash = node.partition.stats().state_hash;
        node.state.crash(0);
        let mut node = node.restart().unwrap();
        node.handle(Input::Campaign);
        let output = node.partition.poll_output().unwrap();
        let replayed = node.partition.stats().state_hash;
        drop(output);
        (hash, replayed)
    };
    let (hash, _) = run(false);
    let (other, replayed) = run(true);
    assert_eq!(hash, other);
    // All old entries are committed by the new term's first entry at the latest; the state has at least the synced
    // part.
    assert_ne!(replayed, 0);
}

/// Rule P5: the state may be durable before the log's commit index is.
#[test]
fn state_ahead_of_commit_index_opens() {
    let mut node = Node::start();
    node.handle(Input::Propose(turn(1, version(0), "1")));
    node.run();
    let index = node.checkpoint(true);
    node.log.crash(0);
    let recovered = node.log.recover(0).unwrap();
    assert!(recovered.hard_state.commit < index, "the commit index travels with the next write");
    let mut node = node.restart().unwrap().elected();
    node.run();
    assert_eq!(node.counter().as_deref(), Some("1"));
}

/// Rule P5.
#[test]
fn log_missing_entries_is_refused() {
    let mut node = Node::start();
    node.handle(Input::Propose(turn(1, version(0), "1")));
    node.run();
    node.checkpoint(true);
    node.log = MemLog::new();
    assert!(matches!(node.restart().err(), Some(PartitionError::LogBehindState { .. })));
}

/// Rule P6.
#[test]
fn trimmed_log_restarts_from_checkpoint() {
    let mut node = Node::start();
    for n in 0..10 {
        node.handle(Input::Propose(turn(u128::from(n), version(n), &n.to_string())));
        node.run();
    }
    let through = node.checkpoint(true);
    node.handle(Input::Trim { through });
    node.run();
    node.handle(Input::Propose(turn(10, version(10), "10")));
    node.run();
    assert_eq!(node.log.recover(0).unwrap().start.index, through);
    node.log.crash(0);
    let node = node.restart().unwrap().elected();
    assert_eq!(node.counter().as_deref(), Some("10"));
}

#[test]
fn trim_stops_at_applied_index() {
    let mut node = Node::start();
    node.checkpoint(true);
    node.handle(Input::Trim { through: 1_000 });
    node.run();
    assert_eq!(node.log.recover(0).unwrap().start.index, node.partition.stats().applied);
}

#[test]
#[should_panic(expected = "P6")]
fn trim_without_checkpoint_panics() {
    let mut node = Node::start();
    let through = node.partition.applied_index();
    node.handle(Input::Trim { through });
    node.run();
}

/// A delayed invocation starts when log time has reached it, not before, and the shell knows when to wake.
#[test]
fn timers_fire_when_due() {
    let mut node = Node::start();
    let id = InvocationId { partition_key: PartitionKey(0), unique: 1 };
    let target = Target { service: "S".into(), handler: "h".into(), ..Target::default() };
    let invoke = Invoke {
        id: Bytes::copy_from_slice(&id.to_bytes()),
        target: Some(target),
        execute_at: 5_000,
        ..Invoke::default()
    };
    node.handle(Input::Propose(Command::new(Body::Invoke(Box::new(invoke)))));
    node.run();
    assert_eq!(node.partition.poll_timeout(), Some(Millis(5_000)));
    node.now = 4_999;
    node.handle(Input::Wake);
    assert_eq!(node.run(), 0);
    node.now = 5_000;
    node.handle(Input::Wake);
    node.run();
    assert!(node.effects.contains(&Effect::Start { invocation: id }));
    assert_eq!(node.partition.poll_timeout(), None);
}

#[test]
fn entry_from_newer_build_stops_replica() {
    let mut node = Node::start();
    node.handle(Input::Propose(Command::default()));
    let mut failed = false;
    loop {
        match node.partition.poll_output() {
            Ok(Some(Output::Persist { .. })) => {
                if node.partition.handle(Input::Persisted, Millis(1_000)).is_err() {
                    failed = true;
                    break;
                }
            }
            Ok(Some(_)) => {}
            Ok(None) => break,
            Err(_) => {
                failed = true;
                break;
            }
        }
    }
    assert!(failed, "a command without a body is of an unknown kind");
}

#[test]
fn lost_message_is_retransmitted() {
    let recovered = MemLog::new().recover(0).unwrap();
    let overlay = Overlay::new(0, Arc::new(MemState::new()));
    let settings = PartitionSettings::single(PartitionId(0), 2);
    let mut partition = Partition::open(settings, recovered, overlay).unwrap();
    let step = |partition: &mut Partition, input| {
        let mut deliveries = Vec::new();
        partition.handle(input, Millis(1_000)).unwrap();
        while let Some(output) = partition.poll_output().unwrap() {
            match output {
                Output::Persist { .. } => partition.handle(Input::Persisted, Millis(1_000)).unwrap(),
                Output::Deliver { to, delivery } => deliveries.push((to, delivery)),
                _ => {}
            }
        }
        deliveries
    };
    step(&mut partition, Input::Campaign);
    let elsewhere = InvocationId { partition_key: PartitionKey(u64::MAX), unique: 1 };
    let mut command = turn(1, version(0), "1");
    if let Some(Body::Turn(turn)) = &mut command.body {
        let target = Some(Target { service: "S".into(), handler: "h".into(), ..Target::default() });
        turn.sends = vec![Invoke { id: Bytes::copy_from_slice(&elsewhere.to_bytes()), target, ..Invoke::default() }];
    }
    let first = step(&mut partition, Input::Propose(command));
    assert_eq!(first.len(), 1);
    let again: Vec<_> = (0..20).flat_map(|_| step(&mut partition, Input::Tick)).collect();
    assert!(!again.is_empty() && again.iter().all(|delivery| *delivery == first[0]), "{again:?}");
    let ack = abide_model::command::OutboxAck { by: 1, up_to: 1, cut: 0 };
    step(&mut partition, Input::Propose(Command::new(Body::OutboxAck(ack))));
    assert_eq!(partition.stats().unacknowledged, 0);
    assert!((0..40).all(|_| step(&mut partition, Input::Tick).is_empty()));
}

mod group;
