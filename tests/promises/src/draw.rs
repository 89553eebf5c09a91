//! Draws the operations of one client.

use std::time::Duration;

use fastrand::Rng;

use crate::history::{
    BinderAction, BinderMark, BinderUser, ClientOperation, ClientReply, EndlessWait, Eraser, KEYS, KeyedAction,
    PREFIXED_KEYS, RequestMode,
};
use crate::mix::{FeatureMix, MixedFeature};

/// The longest delay of a send or a timer, in ms.
pub(crate) const DELAY_MS_MAX: u64 = 1_500;
const LONG_HOLD: Duration = Duration::from_secs(6);
const TIMER_NAMES: u8 = 2;
const BATCH_ITEMS_MAX: usize = 5;
/// The number of consecutive operations that compete for one unique value.
const OPERATIONS_PER_NAME: usize = 16;

pub(crate) enum ClientMove {
    /// Several operations form a batch.
    Begin(Vec<ClientOperation>),
    Repeat(usize),
}

pub(crate) struct MoveSource {
    pub(crate) rng: Rng,
    mix: FeatureMix,
    /// The features of the moves so far.
    pub(crate) used: FeatureMix,
    user: BinderUser,
    /// The first part of the last new operation.
    previous: Option<KeyedAction>,
}

impl MoveSource {
    pub(crate) fn new(rng: Rng, mix: FeatureMix, user: BinderUser) -> Self {
        Self { rng, mix, used: FeatureMix::default(), user, previous: None }
    }

    pub(crate) fn draw(&mut self, history: &[ClientOperation]) -> ClientMove {
        let id = history.len();
        if let Some(earlier) = self.pick_repeatable(history)
            && self.uses(MixedFeature::Repeats, 10)
        {
            return ClientMove::Repeat(earlier);
        }
        if let Some(operation) = self.share_key(history)
            && self.uses(MixedFeature::SharedKeys, 10)
        {
            return ClientMove::Begin(vec![operation]);
        }
        let mut operations = if let Some(KeyedAction { key, action }) = self.previous
            && action.removes()
            && self.uses(MixedFeature::Labels, 50)
        {
            // The client imports the removed key again.
            let action = BinderAction::Label(self.rng.u8(..2));
            vec![ClientOperation::new(self.user, RequestMode::Call, vec![KeyedAction { key, action }])]
        } else if self.uses(MixedFeature::Batches, 10) {
            let mode = self.mode();
            let count = self.rng.usize(2..=BATCH_ITEMS_MAX);
            (0..count).map(|_| ClientOperation::new(self.user, mode, vec![self.turn(id)])).collect()
        } else if self.uses(MixedFeature::Transactions, 10) {
            vec![self.transaction(RequestMode::Call, id)]
        } else if self.uses(MixedFeature::SentTransactions, 8) {
            vec![self.transaction(RequestMode::Send, id)]
        } else {
            vec![self.single(history)]
        };
        for (id, operation) in (id..).zip(&mut operations) {
            // A removal with an unknown outcome would excuse every later loss, so clients always retry it.
            let has_key = operation.parts[0].action.removes() || self.uses(MixedFeature::Retries, 50);
            operation.idempotency_key = has_key.then_some(id);
        }
        self.previous = Some(operations[0].parts[0]);
        ClientMove::Begin(operations)
    }

    /// Prefers the previous key, because most faults need two requests in quick succession.
    fn key(&mut self) -> usize {
        match self.previous {
            Some(previous) if self.rng.bool() => previous.key,
            _ => self.rng.usize(..KEYS),
        }
    }

    /// Counts the feature as used, so this is the last condition of a move.
    fn uses(&mut self, feature: MixedFeature, percent: u8) -> bool {
        let is_used = self.rng.u8(..100) < percent && self.mix.has(feature);
        if is_used {
            self.used = self.used.with(feature);
        }
        is_used
    }

    fn delay(&mut self) -> Duration {
        Duration::from_millis(self.rng.u64(1..=DELAY_MS_MAX))
    }

    fn mode(&mut self) -> RequestMode {
        if self.uses(MixedFeature::Sends, 30) {
            RequestMode::Send
        } else if self.uses(MixedFeature::Delays, 15) {
            RequestMode::SendAfter(self.delay())
        } else {
            RequestMode::Call
        }
    }

    fn pick_repeatable(&mut self, history: &[ClientOperation]) -> Option<usize> {
        let is_repeatable = |id: &usize| {
            let operation = &history[*id];
            let is_order = operation.parts[0].action.is_by_operator();
            operation.idempotency_key == Some(*id) && operation.acknowledgement().is_some() && !is_order
        };
        let candidates: Vec<_> = (0..history.len()).filter(is_repeatable).collect();
        let id = self.rng.choice(candidates)?;
        // A send that `authorize` refused at its start frees its idempotency key, so a repeat would be new work.
        let may_be_refused = history[id].mode != RequestMode::Call && self.mix.has(MixedFeature::Owners);
        (!may_be_refused || is_seen(history, id)).then_some(id)
    }

    /// Copies the other user's latest delayed append.
    fn share_key(&self, history: &[ClientOperation]) -> Option<ClientOperation> {
        let original = history.iter().rfind(|operation| {
            matches!(operation.mode, RequestMode::SendAfter(_))
                && operation.user != self.user
                && operation.parts[0].action == BinderAction::Append
                && operation.acknowledgement().is_some()
        })?;
        let copy = ClientOperation::new(self.user, RequestMode::Send, original.parts.clone());
        Some(ClientOperation { idempotency_key: Some(original.idempotency_key?), ..copy })
    }

    fn transaction(&mut self, mode: RequestMode, id: usize) -> ClientOperation {
        let mut keys: Vec<_> = (0..KEYS).collect();
        self.rng.shuffle(&mut keys);
        keys.truncate(self.rng.usize(2..KEYS));
        let mut parts = Vec::new();
        for key in keys {
            let action = if parts.is_empty() && self.uses(MixedFeature::UniqueValues, 30) {
                BinderAction::Claim(id / OPERATIONS_PER_NAME)
            } else if self.uses(MixedFeature::Failures, 15) {
                BinderAction::Fail
            } else if self.rng.u8(..3) == 0 {
                BinderAction::Read
            } else {
                BinderAction::Append
            };
            parts.push(KeyedAction { key, action });
        }
        ClientOperation::new(self.user, mode, parts)
    }

    fn single(&mut self, history: &[ClientOperation]) -> ClientOperation {
        let key = self.key();
        let user = self.user;
        let on_key = |mode, action| ClientOperation::new(user, mode, vec![KeyedAction { key, action }]);
        if let Some(removal) = self.removal(key) {
            on_key(RequestMode::Call, removal)
        } else if self.rng.u8(..6) == 0 {
            on_key(RequestMode::Call, BinderAction::Read)
        } else if self.uses(MixedFeature::Polls, 5) {
            on_key(RequestMode::Call, BinderAction::Poll)
        } else if let Some(number) = find_last_export(history, key)
            && self.uses(MixedFeature::Exports, 8)
        {
            on_key(RequestMode::Call, BinderAction::Fetch(number))
        } else if self.mix.has(MixedFeature::Conditions) && self.uses(MixedFeature::Conditions, 12) {
            // A mix without the feature draws no number, so it repeats the seeds that tests have pinned.
            on_key(self.mode(), BinderAction::AwaitTurn(self.delay()))
        } else if self.uses(MixedFeature::Flows, 8) {
            on_key(self.mode(), BinderAction::Hold(self.delay() / 10))
        } else if self.uses(MixedFeature::LongFlows, 1) {
            on_key(RequestMode::Send, BinderAction::Hold(LONG_HOLD))
        } else if self.uses(MixedFeature::Timeouts, 3) {
            on_key(RequestMode::Send, BinderAction::TimeOut(EndlessWait::Sleep))
        } else if self.uses(MixedFeature::StepTimeouts, 2) {
            let wait = if self.rng.bool() { EndlessWait::BackingOffStep } else { EndlessWait::ExhaustedStep };
            on_key(RequestMode::Send, BinderAction::TimeOut(wait))
        } else {
            ClientOperation::new(user, self.mode(), vec![self.turn(history.len())])
        }
    }

    /// Spares the last key, so that no loss on it has an excuse.
    fn removal(&mut self, key: usize) -> Option<BinderAction> {
        let has_prefix = PREFIXED_KEYS.contains(&key);
        if key == KEYS - 1 {
            None
        } else if self.uses(MixedFeature::Deletions, 2) {
            Some(BinderAction::Delete)
        } else if self.uses(MixedFeature::KeyErasures, 2) {
            Some(BinderAction::EraseKey(Eraser::Handler))
        } else if self.uses(MixedFeature::OperatorErasures, 1) {
            Some(BinderAction::EraseKey(Eraser::Operator))
        } else if has_prefix && self.uses(MixedFeature::PrefixErasures, 3) {
            Some(BinderAction::ErasePrefix(Eraser::Handler))
        } else if has_prefix && self.uses(MixedFeature::OperatorErasures, 1) {
            Some(BinderAction::ErasePrefix(Eraser::Operator))
        } else {
            None
        }
    }

    fn turn(&mut self, id: usize) -> KeyedAction {
        let key = self.key();
        // The first and the last key stay open to all users, so that most requests run.
        let has_owners = (1..KEYS - 1).contains(&key);
        let action = if has_owners && self.uses(MixedFeature::Owners, 20) {
            BinderAction::HandOver(self.rng.choice([None, Some(BinderUser::Ada), Some(BinderUser::Bob)]).flatten())
        } else if self.uses(MixedFeature::Labels, 25) {
            BinderAction::Label(self.rng.u8(..2))
        } else if self.uses(MixedFeature::Messages, 15) {
            BinderAction::Relay { to: (key + self.rng.usize(1..KEYS)) % KEYS }
        } else if self.uses(MixedFeature::UniqueValues, 12) {
            BinderAction::Claim(id / OPERATIONS_PER_NAME)
        } else if self.uses(MixedFeature::Timers, 12) {
            BinderAction::SetTimer(self.delay())
        } else if self.uses(MixedFeature::MovedTimers, 10) {
            BinderAction::MoveTimer(self.delay())
        } else if self.uses(MixedFeature::Timers, 4) {
            BinderAction::CancelTimer
        } else if self.uses(MixedFeature::NamedTimers, 22) {
            BinderAction::SetNamedTimer { name: self.rng.u8(..TIMER_NAMES), delay: self.delay() }
        } else if self.uses(MixedFeature::NamedTimers, 8) {
            BinderAction::CancelNamedTimer { name: self.rng.u8(..TIMER_NAMES) }
        } else if self.uses(MixedFeature::Exports, 10) {
            BinderAction::Export(id)
        } else if self.uses(MixedFeature::Failures, 5) {
            BinderAction::Fail
        } else if id.is_multiple_of(4) && self.mix.has(MixedFeature::RepeatingTimers) {
            // This choice draws no number, so a mix without the feature repeats the seeds that tests have pinned.
            self.used = self.used.with(MixedFeature::RepeatingTimers);
            BinderAction::SetRepeatingTimer
        } else {
            BinderAction::Append
        };
        KeyedAction { key, action }
    }
}

/// Returns whether a later operation has returned the mark of `id`.
fn is_seen(history: &[ClientOperation], id: usize) -> bool {
    let mut trips = history[id..].iter().flat_map(|operation| &operation.trips);
    trips.any(|trip| match &trip.reply {
        ClientReply::Done(views) => views.iter().any(|view| view.marks.contains(&BinderMark::Ran(id))),
        _ => false,
    })
}

fn find_last_export(history: &[ClientOperation], key: usize) -> Option<usize> {
    history.iter().rev().find_map(|operation| match operation.action_on(key)? {
        BinderAction::Export(number) if operation.acknowledgement().is_some() => Some(number),
        _ => None,
    })
}
