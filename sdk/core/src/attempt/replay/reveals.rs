//! Determines the order in which the code sees results.

use abide_model::protocol::{Code, NotificationId, NotificationResult, SIGNAL_CANCEL};
use abide_model::table::{Awaiting, JournalRow};

use super::ResultEvent;
use super::{OpId, OpKind, Replay, cancel_message};
use crate::attempt::compare;
use crate::observer::AwaitPoint;

impl Replay {
    pub(in crate::attempt) fn notify(&mut self, index: u32, entry: &JournalRow) {
        let message = entry.message();
        if message.code == Code::STEP_PERMITTED {
            return self.step_permitted(&message);
        }
        if !message.code.is_notification() || message.code == Code::RUN_DONE {
            return;
        }
        match ResultEvent::decode(&message) {
            Ok(event) => {
                self.held &= !event.is_cancel();
                self.events.push_back(event);
            }
            Err(reason) => self.fail(compare::unreadable(index, &reason), None),
        }
    }

    /// Returns the position of the next event to reveal, if any.
    ///
    /// Events that the code has not requested yet are skipped. If a local step's result has no journal position yet, events of later
    /// operations wait for that step.
    pub(super) fn next_event(&self) -> Option<usize> {
        let unplaced = self.local.front().map(|step| step.staged_at);
        for (place, event) in self.events.iter().enumerate() {
            if event.is_cancel() {
                if self.ops.values().any(|op| op.awaited && op.result.is_none()) {
                    return Some(place);
                }
            } else if let Some(at) = self.staged_at(&event.on) {
                return unplaced.is_none_or(|step| at <= step).then_some(place);
            }
        }
        None
    }

    /// Reveals one result to the code. Returns `false` if none is available.
    pub(in crate::attempt) fn reveal_next(&mut self) -> bool {
        self.reveals += 1;
        self.starting = false;
        if let Some(place) = self.next_event() {
            if !self.events[place].is_cancel() {
                self.reveal_event(place);
            } else if !self.reveal_finished_step() {
                return self.cancel_at(place);
            }
            return true;
        }
        self.outstanding == 0 && self.reveal_local(0)
    }

    fn reveal_event(&mut self, place: usize) {
        let Some(event) = self.take_event(place) else { return };
        if let Some(op) = self.op_for(&event.on) {
            self.resolve(op, event.result);
        }
    }

    fn reveal_local(&mut self, place: usize) -> bool {
        let Some(step) = self.local.remove(place) else { return false };
        self.resolve(step.op, step.event.result);
        true
    }

    /// Reveals a finished step before a cancellation. Its result proves that the cancellation did
    /// not interrupt it.
    fn reveal_finished_step(&mut self) -> bool {
        let awaited = |replay: &Self, on: &NotificationId| {
            let op = replay.op_for(on).and_then(|id| replay.ops.get(&id));
            op.is_some_and(|op| op.kind == OpKind::Step && op.awaited)
        };
        if let Some(place) = self.events.iter().position(|event| awaited(self, &event.on)) {
            self.reveal_event(place);
            return true;
        }
        let place = self.local.iter().position(|step| awaited(self, &step.event.on));
        place.is_some_and(|place| self.reveal_local(place))
    }

    /// Applies a cancellation once the ids of all callees are known. Otherwise a callee would keep
    /// running and hold its key. Returns `false` while an id is in flight.
    fn cancel_at(&mut self, place: usize) -> bool {
        let unknown = self.children.values().filter_map(|id| self.ops.get(id)).find(|op| op.result.is_none());
        let Some(op) = unknown else {
            self.events.remove(place);
            self.cancel();
            return true;
        };
        let arrived = self.events.iter().position(|event| event.on == op.on);
        arrived.inspect(|place| self.reveal_event(*place)).is_some()
    }

    /// Cancels unfinished callees and interrupts all awaited operations.
    fn cancel(&mut self) {
        self.cancelled = true;
        let ids: Vec<String> = self.children.values().filter_map(|id| self.callee(*id)).collect();
        for target_invocation_id in ids {
            let message = cancel_message(target_invocation_id);
            // Earlier builds did not cancel a callee whose id arrived after the cancellation.
            let differs = |(index, recorded): &(u32, _)| {
                self.unloaded.difference(*index, recorded, &message, &self.sets).is_some()
            };
            if !self.remaining.front().is_some_and(differs) {
                self.stage(message);
                self.settle();
            }
        }
        let awaited = self.ops.iter().filter(|(_, op)| op.awaited && op.result.is_none() && op.kind != OpKind::Timeout);
        let awaited: Vec<OpId> = awaited.map(|(id, _)| *id).collect();
        for op in awaited {
            self.resolve(op, Err(crate::Terminal::cancelled().failure()));
        }
    }

    fn callee(&self, id_op: OpId) -> Option<String> {
        match &self.ops.get(&id_op)?.result {
            Some((_, Ok(NotificationResult::InvocationId(id)))) => Some(id.clone()),
            _ => None,
        }
    }

    /// Reports the current await to the test world. Returns whether the flow has to stand still until it is cancelled.
    pub(in crate::attempt) fn hold_for_cancellation(&mut self) -> bool {
        let Some(observer) = &self.observer else { return false };
        if self.cancelled || self.is_replaying() || self.events.iter().any(ResultEvent::is_cancel) {
            return false;
        }
        let mut awaited = self.ops.iter().filter(|(_, op)| op.awaited && op.kind != OpKind::Timeout);
        let Some((&operation, _)) = awaited.next_back() else { return false };
        self.held =
            observer.cancels_at(AwaitPoint { invocation: self.id, operation, step_running: self.steps_running > 0 });
        self.held
    }

    pub(in crate::attempt) fn is_held(&self) -> bool {
        self.held
    }

    /// Returns the results that the code awaits, if nothing else can wake it.
    pub(in crate::attempt) fn waiting(&self) -> Option<Awaiting> {
        if self.flushed != self.committed || self.steps_running > 0 {
            return None;
        }
        let mut awaiting = Awaiting { signals: vec![SIGNAL_CANCEL], ..Awaiting::default() };
        let mut any = false;
        for op in self.ops.values().filter(|op| op.awaited && op.result.is_none()) {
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
