//! The operations that the code has begun, until it takes their results.
//!
//! A join may have thousands of pending operations, and a loop thousands of finished ones. The questions of every poll
//! are therefore answered from counters, and no scan visits an operation whose result the code has taken.

use std::collections::{BTreeMap, VecDeque};
use std::task::Waker;

use abide_model::id::AwakeableId;
use abide_model::protocol::{Failure, NotificationId, NotificationResult, SIGNAL_CANCEL};
use abide_model::table::Awaiting;

use super::ascending::AscendingMap;
use super::postponed::Timer;

/// Number of an operation, in the order in which the code began them.
pub(crate) type OpId = u64;

/// The result of an operation, or the failure that its notification carries.
pub(crate) type OpResult = Result<NotificationResult, Failure>;

struct Op {
    on: NotificationId,
    kind: OpKind,
    /// The position of its command in staging order. Zero for signals, which have no command.
    staged_at: u64,
    /// The result and its position in the order of reveals.
    result: Option<(u64, OpResult)>,
    /// Whether the code polled it while it was pending. Cancellation interrupts only such operations.
    awaited: bool,
    /// Whether the code last polled it inside a shield. Until its first poll, whether it began there.
    is_shielded: bool,
    /// Whether it is a step that a cancellation does not wait for.
    stops_at_once: bool,
    /// Whether it is a step whose result this attempt has produced.
    has_local_result: bool,
    /// Whether [`Operations::unstarted`] names it.
    awaits_start: bool,
    waker: Option<Waker>,
    /// Present for sleeps and timeouts.
    timer: Option<Timer>,
}

impl Op {
    fn is_blocking(&self) -> bool {
        self.awaited && self.result.is_none()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OpKind {
    Step,
    /// Kept for the whole attempt, because the code may read it repeatedly.
    InvocationId,
    /// The sleep of a timeout. Cancellation interrupts the guarded future but not this sleep.
    Timeout,
    /// A signal, awakeable, promise or sleep.
    LongWait,
    Other,
}

pub(super) struct Operations {
    ops: AscendingMap<OpId, Op>,
    /// The operations of [`OpKind::InvocationId`] that have their result.
    known_ids: BTreeMap<OpId, Op>,
    pending: PendingOps,
    /// The number of operations that [block](Op::is_blocking) the code.
    blocking: usize,
    /// The steps that could not start in their latest poll, and whose combinator polls them only after a wake.
    unstarted: Vec<OpId>,
    /// Pending calls. Maps the result's completion id to the operation that yields the callee's id.
    children: BTreeMap<u32, OpId>,
    next_op: OpId,
    next_completion: u32,
    next_signal: u32,
    reveals: u64,
    waker_losses: u64,
    /// The waker of the whole attempt.
    top: Option<Waker>,
    pub(super) shields: Shields,
}

/// The operations without a result, by the notification that completes them.
#[derive(Default)]
struct PendingOps {
    completions: AscendingMap<u32, OpId>,
    /// Several operations may wait for the signals of one name. The oldest gets the next one.
    signals: BTreeMap<NotificationId, VecDeque<OpId>>,
    /// The number of steps.
    steps: usize,
    /// The number of all others.
    others: usize,
}

impl PendingOps {
    fn count_mut(&mut self, kind: OpKind) -> &mut usize {
        if kind == OpKind::Step { &mut self.steps } else { &mut self.others }
    }

    fn insert(&mut self, id: OpId, on: &NotificationId, kind: OpKind) {
        *self.count_mut(kind) += 1;
        match on {
            NotificationId::Completion(completion) => self.completions.insert(*completion, id),
            signal => self.signals.entry(signal.clone()).or_default().push_back(id),
        }
    }

    fn remove(&mut self, id: OpId, op: &Op) {
        *self.count_mut(op.kind) -= 1;
        if let NotificationId::Completion(completion) = op.on {
            self.completions.remove(completion);
        } else if let Some(waiting) = self.signals.get_mut(&op.on)
            && let Ok(place) = waiting.binary_search(&id)
        {
            waiting.remove(place);
            if waiting.is_empty() {
                self.signals.remove(&op.on);
            }
        }
    }

    fn first_on(&self, on: &NotificationId) -> Option<OpId> {
        match on {
            NotificationId::Completion(completion) => self.completions.get(*completion).copied(),
            signal => self.signals.get(signal)?.front().copied(),
        }
    }
}

/// The futures of [`crate::Flow::shield`].
#[derive(Default)]
pub(super) struct Shields {
    /// The number of shields around the code that is being polled.
    pub(super) depth: u32,
    /// Whether all operations have been woken since the last result, to learn whether the code still polls a shield.
    pub(super) is_probed: bool,
    /// Whether the code has polled a pending shield since then.
    pub(super) is_polled: bool,
}

/// A call without a result that a cancellation reaches.
pub(super) struct Callee {
    /// The completion id of its result.
    pub(super) completion: u32,
    pub(super) id: String,
    pub(super) is_awaited: bool,
}

impl Operations {
    pub(super) fn new() -> Self {
        Self {
            ops: AscendingMap::default(),
            known_ids: BTreeMap::new(),
            pending: PendingOps::default(),
            blocking: 0,
            unstarted: Vec::new(),
            children: BTreeMap::new(),
            next_op: 0,
            next_completion: 1,
            next_signal: AwakeableId::FIRST_SIGNAL,
            reveals: 0,
            waker_losses: 0,
            top: None,
            shields: Shields::default(),
        }
    }

    pub(super) fn next_completion(&self) -> u32 {
        self.next_completion
    }

    pub(super) fn allocate_completion(&mut self) -> u32 {
        self.next_completion += 1;
        self.next_completion - 1
    }

    pub(super) fn allocate_signal(&mut self) -> u32 {
        self.next_signal += 1;
        self.next_signal - 1
    }

    /// Returns the number of operations that the code has begun.
    pub(super) fn begun(&self) -> u64 {
        self.next_op
    }

    pub(super) fn polled_by(&mut self, waker: Waker) {
        self.top = Some(waker);
    }

    /// Begins an operation. `staged_count` is the number of commands that the code has issued.
    pub(super) fn begin(&mut self, on: NotificationId, kind: OpKind, staged_count: u64) -> OpId {
        let op = self.next_op;
        self.next_op += 1;
        self.pending.insert(op, &on, kind);
        let staged_at = if matches!(on, NotificationId::Completion(_)) { staged_count } else { 0 };
        let is_shielded = self.shields.depth > 0;
        let begun = Op {
            on,
            kind,
            staged_at,
            result: None,
            awaited: false,
            is_shielded,
            stops_at_once: false,
            has_local_result: false,
            awaits_start: false,
            waker: None,
            timer: None,
        };
        self.ops.insert(op, begun);
        op
    }

    /// Moves an operation whose command the code has issued later than it began.
    pub(super) fn set_staged_at(&mut self, id: OpId, staged_count: u64) {
        if let Some(op) = self.ops.get_mut(id) {
            op.staged_at = staged_count;
        }
    }

    pub(super) fn set_stops_at_once(&mut self, id: OpId) {
        if let Some(op) = self.ops.get_mut(id) {
            op.stops_at_once = true;
        }
    }

    pub(super) fn stops_at_once(&self, id: OpId) -> bool {
        self.ops.get(id).is_some_and(|op| op.stops_at_once)
    }

    pub(super) fn set_local_result(&mut self, id: OpId) {
        if let Some(op) = self.ops.get_mut(id) {
            op.has_local_result = true;
        }
    }

    pub(super) fn has_local_result(&self, id: OpId) -> bool {
        self.ops.get(id).is_some_and(|op| op.has_local_result)
    }

    fn get(&self, id: OpId) -> Option<&Op> {
        self.ops.get(id).or_else(|| self.known_ids.get(&id))
    }

    pub(super) fn is_shielded(&self, id: OpId) -> bool {
        self.get(id).is_some_and(|op| op.is_shielded)
    }

    pub(super) fn awaits_shielded(&self) -> bool {
        self.ops.values().any(|op| op.is_shielded && op.is_blocking())
    }

    /// Returns whether the code receives the notification `on` while a shield defers a cancellation.
    pub(super) fn continues_in_shield(&self, on: &NotificationId) -> bool {
        self.op_on(on).is_some_and(|op| op.is_shielded || matches!(op.kind, OpKind::Step | OpKind::Timeout))
    }

    pub(super) fn is_timeout(&self, on: &NotificationId) -> bool {
        self.op_on(on).is_some_and(|op| op.kind == OpKind::Timeout)
    }

    pub(super) fn top_waker(&self) -> &Waker {
        self.top.as_ref().unwrap_or(Waker::noop())
    }

    pub(super) fn set_timer(&mut self, id: OpId, timer: Timer) {
        if let Some(op) = self.ops.get_mut(id) {
            op.timer = Some(timer);
        }
    }

    /// Returns the timer of `id`, unless it has fired.
    pub(super) fn pending_timer(&mut self, id: OpId) -> Option<&mut Timer> {
        self.ops.get_mut(id).filter(|op| op.result.is_none())?.timer.as_mut()
    }

    /// Iterates over the pending sleeps that take part in a race, apart from those of timeouts.
    pub(super) fn raced_sleeps(&self) -> impl Iterator<Item = OpId> {
        let is_raced = |op: &Op| op.kind != OpKind::Timeout && op.timer.is_some_and(|timer| timer.is_raced);
        self.ops.iter().filter(move |(_, op)| op.result.is_none() && is_raced(op)).map(|(id, _)| id)
    }

    pub(super) fn next_op(&self) -> OpId {
        self.next_op
    }

    pub(super) fn add_child(&mut self, id_op: OpId, result: u32) {
        self.children.insert(result, id_op);
    }

    /// Takes an operation's result and its position in the order of reveals, or registers `waker`.
    pub(super) fn poll(&mut self, id: OpId, waker: &Waker) -> Option<(u64, OpResult)> {
        let Some(op) = self.ops.get_mut(id) else { return self.known_ids.get(&id)?.result.clone() };
        if op.result.is_some() {
            return self.ops.remove(id)?.result;
        }
        self.blocking += usize::from(!op.awaited);
        op.awaited = true;
        op.is_shielded = self.shields.depth > 0;
        // Two branches may await the same id, and the operation keeps only one waker.
        self.waker_losses += u64::from(op.waker.as_ref().is_some_and(|earlier| earlier.data() != waker.data()));
        // The attempt polls its whole future after each reveal; only inner executors need to be woken.
        op.waker = self.top.as_ref().is_none_or(|top| top.data() != waker.data()).then(|| waker.clone());
        None
    }

    /// Forgets an operation whose future was dropped.
    pub(super) fn abandon(&mut self, id: OpId) {
        let Some(op) = self.ops.get_mut(id) else { return };
        self.blocking -= usize::from(op.is_blocking());
        // A cancellation still needs the callee's id.
        if op.kind == OpKind::InvocationId {
            op.awaited = false;
            return;
        }
        if op.result.is_none() {
            self.pending.remove(id, op);
            // A timeout inside a shield has dropped the call, and a cancellation must still spare its callee.
            if let (true, NotificationId::Completion(completion)) = (op.is_shielded, &op.on) {
                self.children.remove(completion);
            }
        }
        self.ops.remove(id);
    }

    /// Advances the position that the next results get in the order of reveals.
    pub(super) fn count_reveal(&mut self) {
        self.reveals += 1;
    }

    /// Gives an operation its result. Returns `false` if the code has abandoned it.
    pub(super) fn resolve(&mut self, id: OpId, result: OpResult) -> bool {
        let Some(op) = self.ops.get_mut(id) else { return false };
        self.blocking -= usize::from(op.is_blocking());
        if op.result.is_none() {
            self.pending.remove(id, op);
        }
        if let NotificationId::Completion(completion) = &op.on {
            self.children.remove(completion);
        }
        op.result = Some((self.reveals, result));
        op.awaited = false;
        self.shields.is_probed = false;
        if let Some(waker) = op.waker.take() {
            waker.wake();
        }

        if op.kind == OpKind::InvocationId
            && let Some(op) = self.ops.remove(id)
        {
            self.known_ids.insert(id, op);
        }
        true
    }

    /// Returns the pending operation that the notification `on` completes.
    pub(super) fn pending_on(&self, on: &NotificationId) -> Option<OpId> {
        self.pending.first_on(on)
    }

    fn op_on(&self, on: &NotificationId) -> Option<&Op> {
        self.ops.get(self.pending_on(on)?)
    }

    pub(super) fn is_open_step(&self, completion: u32) -> bool {
        self.op_on(&NotificationId::Completion(completion)).is_some_and(|op| op.kind == OpKind::Step)
    }

    pub(super) fn is_long_wait(&self, id: OpId) -> bool {
        self.ops.get(id).is_some_and(|op| op.kind == OpKind::LongWait)
    }

    pub(super) fn notification_of(&self, id: OpId) -> Option<&NotificationId> {
        self.get(id).map(|op| &op.on)
    }

    /// Returns the staging position of the pending operation that `on` completes.
    pub(super) fn staged_at(&self, on: &NotificationId) -> Option<u64> {
        self.op_on(on).map(|op| op.staged_at)
    }

    /// Returns whether `on` completes a step that the code awaits outside of a shield.
    pub(super) fn is_awaited_step(&self, on: &NotificationId) -> bool {
        self.op_on(on).is_some_and(|op| op.kind == OpKind::Step && op.awaited && !op.is_shielded)
    }

    /// Returns whether an operation other than a step has no result yet.
    pub(super) fn has_outstanding(&self) -> bool {
        self.pending.others > 0
    }

    /// Returns whether the code holds an operation whose result it has not taken.
    #[cfg(feature = "sqlx")]
    pub(super) fn has_untaken(&self) -> bool {
        self.ops.values().any(|op| op.kind != OpKind::InvocationId)
    }

    #[cfg(feature = "sqlx")]
    pub(super) fn reveals(&self) -> u64 {
        self.reveals
    }

    /// Returns whether the code waits for any result.
    pub(super) fn is_blocked(&self) -> bool {
        self.blocking > 0
    }

    pub(super) fn is_blocked_on(&self, id: OpId) -> bool {
        self.ops.get(id).is_some_and(Op::is_blocking)
    }

    /// Returns the completion id of `id`, if it is a timeout that the code waits for.
    pub(super) fn awaited_timeout(&self, id: OpId) -> Option<u32> {
        let op = self.ops.get(id).filter(|op| op.kind == OpKind::Timeout && op.is_blocking())?;
        if let NotificationId::Completion(completion) = op.on { Some(completion) } else { None }
    }

    /// Iterates over the operations that a cancellation would interrupt, if no shield covered them.
    pub(super) fn interruptible(&self) -> impl DoubleEndedIterator<Item = OpId> {
        self.ops.iter().filter(|(_, op)| op.is_blocking() && op.kind != OpKind::Timeout).map(|(id, _)| id)
    }

    /// Returns whether the code waits for a result, and every step that it has created has one.
    pub(super) fn waits_without_steps(&self) -> bool {
        !self.has_open_steps() && self.is_blocked()
    }

    /// Returns whether the code awaits more than steps and their timeouts.
    pub(super) fn awaits_more_than_steps(&self) -> bool {
        self.ops.values().any(|op| op.is_blocking() && !matches!(op.kind, OpKind::Step | OpKind::Timeout))
    }

    fn callee_ids(&self) -> impl Iterator<Item = &Op> {
        self.children.values().filter_map(|id| self.get(*id))
    }

    /// Returns the notification that carries the id of a pending call, if one is not revealed yet.
    pub(super) fn unknown_callee(&self) -> Option<&NotificationId> {
        self.callee_ids().find(|op| op.result.is_none()).map(|op| &op.on)
    }

    /// Returns the pending calls outside of shields whose ids are known.
    pub(super) fn callees(&self) -> Vec<Callee> {
        let mut callees = Vec::new();
        for (&completion, id_op) in &self.children {
            let call = self.op_on(&NotificationId::Completion(completion));
            let result = self.get(*id_op).and_then(|op| op.result.as_ref());
            if let Some((_, Ok(NotificationResult::InvocationId(id)))) = result
                && !call.is_some_and(|call| call.is_shielded)
            {
                callees.push(Callee { completion, id: id.clone(), is_awaited: call.is_some_and(Op::is_blocking) });
            }
        }
        callees
    }

    /// Wakes the steps inside combinators that poll only woken children, such as `FuturesUnordered`.
    pub(super) fn wake_steps(&self) {
        for waker in self.ops.values().filter(|op| op.kind == OpKind::Step).filter_map(|op| op.waker.as_ref()) {
            waker.wake_by_ref();
        }
    }

    /// Like [`Operations::wake_steps`], for the step with this completion id.
    pub(super) fn wake_step(&self, completion: u32) {
        if let Some(waker) = self.op_on(&NotificationId::Completion(completion)).and_then(|op| op.waker.as_ref()) {
            waker.wake_by_ref();
        }
    }

    /// Records that step `id` could not start in its poll.
    pub(super) fn note_unstarted(&mut self, id: OpId) {
        if let Some(op) = self.ops.get_mut(id).filter(|op| op.waker.is_some() && !op.awaits_start) {
            op.awaits_start = true;
            self.unstarted.push(id);
        }
    }

    /// Like [`Operations::wake_steps`], without the steps that have started.
    pub(super) fn wake_unstarted_steps(&mut self) {
        // `FuturesUnordered` polls its children in the order of their wakes, and older steps start first.
        self.unstarted.sort_unstable();
        for id in self.unstarted.drain(..) {
            let Some(op) = self.ops.get_mut(id) else { continue };
            op.awaits_start = false;
            if let Some(waker) = &op.waker {
                waker.wake_by_ref();
            }
        }
    }

    /// Wakes and drops the wakers of all operations, and returns whether there were any. The next poll registers them
    /// again.
    pub(super) fn wake_all(&mut self) -> bool {
        self.waker_losses += 1;
        let mut has_any = false;
        for waker in self.ops.values_mut().filter_map(|op| op.waker.take()) {
            waker.wake();
            has_any = true;
        }
        has_any
    }

    /// Returns a number that grows whenever a pending operation may have lost the waker of a branch that awaits it.
    pub(super) fn waker_losses(&self) -> u64 {
        self.waker_losses
    }

    pub(super) fn has_open_steps(&self) -> bool {
        self.pending.steps > 0
    }

    pub(super) fn has_pending_timeout(&self) -> bool {
        self.ops.values().any(|op| op.kind == OpKind::Timeout && op.result.is_none())
    }

    /// Returns the notifications that the code waits for, if any.
    pub(super) fn awaiting(&self) -> Option<Awaiting> {
        let mut awaiting = Awaiting { signals: vec![SIGNAL_CANCEL], ..Awaiting::default() };
        let mut any = false;
        for op in self.ops.values().filter(|op| op.is_blocking()) {
            any = true;
            match &op.on {
                NotificationId::Completion(id) => awaiting.completions.push(*id),
                NotificationId::SignalIndex(index) => awaiting.signals.push(*index),
                NotificationId::SignalName(name) => awaiting.names.push(name.clone()),
            }
        }
        any.then_some(awaiting)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct WakeCount(AtomicUsize);

    impl Wake for WakeCount {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn begin(ops: &mut Operations, kind: OpKind) -> OpId {
        let completion = ops.allocate_completion();
        ops.begin(NotificationId::Completion(completion), kind, 0)
    }

    #[test]
    fn finished_calls_leave_nothing_to_scan_and_keep_their_ids() {
        let mut ops = Operations::new();
        let callee = || Ok(NotificationResult::InvocationId("callee".to_owned()));
        for _ in 0..100 {
            let id_op = begin(&mut ops, OpKind::InvocationId);
            let call = begin(&mut ops, OpKind::Other);
            assert!(ops.poll(call, Waker::noop()).is_none() && ops.waits_without_steps());
            assert!(ops.resolve(id_op, callee()) && ops.resolve(call, callee()));
            assert!(ops.poll(call, Waker::noop()).is_some() && !ops.is_blocked());
        }
        assert!(ops.ops.is_empty() && !ops.has_outstanding());
        assert_eq!(ops.poll(0, Waker::noop()), Some((0, callee())));
    }

    #[test]
    fn start_of_a_step_wakes_no_running_one() {
        let mut ops = Operations::new();
        let wakes = Arc::<WakeCount>::default();
        let waker = Waker::from(Arc::clone(&wakes));
        for _ in 0..100 {
            let step = begin(&mut ops, OpKind::Step);
            ops.poll(step, &waker);
            ops.note_unstarted(step);
            ops.wake_unstarted_steps();
        }
        assert_eq!(wakes.0.load(Ordering::Relaxed), 100);
    }
}
