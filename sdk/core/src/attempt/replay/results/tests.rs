use std::task::Waker;

use super::*;
use crate::attempt::replay::operations::OpKind;
use crate::random::Random;

const CANCEL: NotificationId = NotificationId::SignalIndex(SIGNAL_CANCEL);

/// The results and operations of an attempt, beside a plain queue that every search scans from its start.
struct Rig {
    results: PendingResults,
    ops: Operations,
    /// The notification and the number of each event, in journal order.
    queue: Vec<(NotificationId, u32)>,
    events: u32,
    staged: u64,
}

impl Rig {
    fn new() -> Self {
        Self { results: PendingResults::default(), ops: Operations::new(), queue: Vec::new(), events: 0, staged: 0 }
    }

    fn event(&mut self, on: NotificationId) -> ResultEvent {
        self.events += 1;
        let result = Ok(NotificationResult::Void(Void {}));
        ResultEvent { on, code: Code::SIGNAL, result, index: self.events, is_unloaded: false }
    }

    fn arrive(&mut self, on: NotificationId) {
        let event = self.event(on);
        self.queue.push((event.on.clone(), event.index));
        self.results.push(event);
    }

    fn begin(&mut self, on: NotificationId, kind: OpKind) -> OpId {
        self.staged += 1;
        self.results.recall(&on);
        let op = self.ops.begin(on, kind, self.staged);
        self.ops.poll(op, Waker::noop());
        op
    }

    fn run_step(&mut self, on: NotificationId) {
        let op = self.begin(on.clone(), OpKind::Step);
        self.results.seek(&on, &self.ops);
        self.staged += 1;
        let event = self.event(on);
        self.results.push_local(LocalStep { op, staged_at: self.staged, flush: None, event });
    }

    fn commit(&mut self) {
        for step in &self.results.local {
            let is_later = |on| self.ops.staged_at(on).is_some_and(|at| at > step.staged_at);
            let place = self.queue.iter().position(|(on, _)| is_later(on)).unwrap_or(self.queue.len());
            self.queue.insert(place, (step.event.on.clone(), step.event.index));
        }
        self.results.flushed(1);
        self.results.committed(1, &self.ops);
    }

    fn next_in_queue(&self) -> Option<usize> {
        for (place, (on, _)) in self.queue.iter().enumerate() {
            if *on == CANCEL && self.ops.is_blocked() {
                return Some(place);
            }
            if let Some(at) = self.ops.staged_at(on) {
                return self.results.precedes_local_steps(at).then_some(place);
            }
        }
        None
    }

    /// Reveals the next event, lets the code take it, and returns its number.
    fn reveal(&mut self) -> Option<u32> {
        self.results.pass_unrequested(&self.ops);
        let event = self.results.remove(self.results.next(&self.ops)?)?;
        if let Some(op) = self.ops.pending_on(&event.on) {
            self.ops.resolve(op, event.result);
            self.ops.poll(op, Waker::noop());
        }
        Some(event.index)
    }

    /// Returns the most events that a search for the next result visits.
    fn searched_events(&self) -> usize {
        self.results.recalled.len() + self.results.events.iter_from(self.results.frontier).count()
    }
}

fn signal(name: impl ToString) -> NotificationId {
    NotificationId::SignalName(name.to_string())
}

#[test]
fn random_events_and_operations_are_revealed_like_a_plain_queue() {
    for seed in 0..100 {
        let mut random = Random::new(seed);
        let mut below = |bound: u32| u32::try_from(random.u64() % u64::from(bound)).unwrap();
        let mut rig = Rig::new();
        for _ in 0..300 {
            // A replay has the results of operations that it has yet to begin.
            let near = NotificationId::Completion((rig.ops.next_completion() + 2).saturating_sub(below(8)));
            match below(16) {
                0 | 1 => rig.arrive(near.clone()),
                2 | 3 => rig.arrive(signal(below(3))),
                4 if below(4) == 0 => rig.arrive(CANCEL),
                5 | 6 => {
                    let on = NotificationId::Completion(rig.ops.allocate_completion());
                    rig.begin(on, OpKind::Other);
                }
                7 => _ = rig.begin(signal(below(3)), OpKind::LongWait),
                8 => {
                    let on = NotificationId::Completion(rig.ops.allocate_completion());
                    rig.run_step(on);
                }
                9 => rig.commit(),
                10 => rig.ops.abandon(rig.ops.next_op().saturating_sub(below(6).into())),
                _ => {
                    let expected = rig.next_in_queue().map(|place| rig.queue.remove(place).1);
                    assert_eq!(rig.reveal(), expected, "seed {seed}");
                }
            }

            let found = rig.results.find_on(&near).and_then(|place| rig.results.get(place));
            let expected = rig.queue.iter().find(|(on, _)| *on == near);
            assert_eq!(found.map(|event| event.index), expected.map(|(_, number)| *number), "seed {seed}");
        }
    }
}

#[test]
fn results_that_no_operation_awaits_are_passed_once() {
    let mut rig = Rig::new();
    for _ in 0..1_000 {
        rig.arrive(signal("early"));
        rig.arrive(NotificationId::Completion(0));
    }
    for _ in 0..1_000 {
        rig.begin(signal("early"), OpKind::LongWait);
        assert!(rig.reveal().is_some());
        assert_eq!(rig.reveal(), None);
        assert_eq!(rig.searched_events(), 0);
    }
}
