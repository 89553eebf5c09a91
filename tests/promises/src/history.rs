//! The requests and responses of one round. An operation's id is its index in the history.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The number of keys in a round.
pub const KEYS: usize = 4;
/// The keys that share the prefix which clients erase.
pub const PREFIXED_KEYS: Range<usize> = 0..2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BinderUser {
    Ada,
    Bob,
    /// Has access to every key.
    Auditor,
}

impl BinderUser {
    pub const ALL: [Self; 3] = [Self::Ada, Self::Bob, Self::Auditor];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Ada => "ada",
            Self::Bob => "bob",
            Self::Auditor => "auditor",
        }
    }

    pub(crate) fn has_access(self, owner: Option<Self>) -> bool {
        self == Self::Auditor || owner.is_none_or(|owner| owner == self)
    }
}

/// The runs after which a repeating timer cancels itself, so that a round comes to rest.
pub const TICKS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BinderAction {
    Read,
    Append,
    /// Overwrites the label and leaves no mark, so it often changes nothing.
    Label(u8),
    /// Writes, and then fails.
    Fail,
    /// Sets the owner. All users have access to a key without one.
    HandOver(Option<BinderUser>),
    /// Sets the unique field.
    Claim(usize),
    /// Appends, and sends the same mark to another key.
    Relay {
        to: usize,
    },
    /// Cancels the key's timer, and sets one with a new idempotency key.
    SetTimer(Duration),
    /// Like `SetTimer`, with the idempotency key of the cancelled timer.
    MoveTimer(Duration),
    CancelTimer,
    /// Sets or moves the key's timer of this name.
    SetNamedTimer {
        name: u8,
        delay: Duration,
    },
    CancelNamedTimer {
        name: u8,
    },
    /// Makes sure that the key's repeating timer is set, unless that has had its [`TICKS`] runs.
    SetRepeatingTimer,
    /// Makes the object store a view as the result of a message, under this number.
    Export(usize),
    /// Requests the result of that export.
    Fetch(usize),
    /// An exclusive flow that sleeps, and then appends.
    Hold(Duration),
    /// An exclusive flow that frees its key until the next turn with a mark or this timeout, and then appends.
    AwaitTurn(Duration),
    /// A shared flow that waits for new marks.
    Poll,
    /// A shared flow that appends once its timeout has fired.
    TimeOut(EndlessWait),
    Delete,
    EraseKey(Eraser),
    ErasePrefix(Eraser),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndlessWait {
    Sleep,
    /// A failed step whose retry is far away.
    BackingOffStep,
    /// A step that uses up the attempts of its handler.
    ExhaustedStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Eraser {
    Handler,
    Operator,
}

impl BinderAction {
    pub(crate) fn leaves_mark(self) -> bool {
        !self.removes() && !matches!(self, Self::Read | Self::Label(_) | Self::Fetch(_) | Self::Poll)
    }

    pub(crate) fn removes(self) -> bool {
        matches!(self, Self::Delete | Self::EraseKey(_) | Self::ErasePrefix(_))
    }

    pub(crate) fn is_by_operator(self) -> bool {
        matches!(self, Self::EraseKey(Eraser::Operator) | Self::ErasePrefix(Eraser::Operator))
    }

    pub(crate) fn timer_delay(self) -> Option<Duration> {
        match self {
            Self::SetTimer(delay) | Self::MoveTimer(delay) | Self::SetNamedTimer { delay, .. } => Some(delay),
            _ => None,
        }
    }

    pub(crate) fn timer_slot(self) -> Option<TimerSlot> {
        match self {
            Self::SetTimer(_) | Self::MoveTimer(_) | Self::CancelTimer => Some(TimerSlot::Unnamed),
            Self::SetNamedTimer { name, .. } | Self::CancelNamedTimer { name } => Some(TimerSlot::Named(name)),
            _ => None,
        }
    }
}

/// A key has one timer in each slot, so each action on a slot cancels its previous timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TimerSlot {
    Unnamed,
    Named(u8),
}

/// The trace of an operation in a key's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BinderMark {
    Ran(usize),
    /// The timer of this operation fired.
    Fired(usize),
}

impl BinderMark {
    pub(crate) fn operation(self) -> usize {
        let (Self::Ran(id) | Self::Fired(id)) = self;
        id
    }
}

/// The state of a key, as a handler returned it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BinderView {
    /// All marks since the key was last removed, oldest first.
    pub marks: Vec<BinderMark>,
    pub label: Option<u8>,
    pub name: Option<String>,
    /// The due times of the repeating timer's runs since the key was last removed.
    pub ticks: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyedAction {
    pub key: usize,
    pub action: BinderAction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestMode {
    Call,
    Send,
    SendAfter(Duration),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientReply {
    /// One view for each part, or none if the operation removes keys.
    Done(Vec<BinderView>),
    Accepted,
    /// This request did not run, and a retry may succeed.
    Busy,
    /// The operation had no effect.
    Refused {
        code: u32,
        message: String,
    },
    /// The operation has run or is running, but this caller does not get its result.
    Withheld,
    /// An erasure has ended the operation or removed its result.
    Gone,
    Unknown,
}

impl ClientReply {
    pub(crate) fn is_success(&self) -> bool {
        matches!(self, Self::Done(_) | Self::Accepted)
    }
}

/// One request with its response. Times count from the start of the round, and only the items of a batch share one.
#[derive(Clone, Debug)]
pub struct RoundTrip {
    pub start: Duration,
    pub end: Duration,
    pub reply: ClientReply,
}

#[derive(Clone, Debug)]
pub struct ClientOperation {
    pub user: BinderUser,
    /// Several parts form a transaction.
    pub parts: Vec<KeyedAction>,
    pub mode: RequestMode,
    pub idempotency_key: Option<usize>,
    /// The first request and its retries.
    pub trips: Vec<RoundTrip>,
}

impl ClientOperation {
    #[must_use]
    pub fn new(user: BinderUser, mode: RequestMode, parts: Vec<KeyedAction>) -> Self {
        Self { user, parts, mode, idempotency_key: None, trips: Vec::new() }
    }

    pub(crate) fn start(&self) -> Duration {
        self.trips.first().map_or(Duration::MAX, |trip| trip.start)
    }

    pub(crate) fn acknowledgement(&self) -> Option<&RoundTrip> {
        self.trips.iter().find(|trip| trip.reply.is_success())
    }

    /// Returns `Duration::MAX` without an acknowledgement.
    pub(crate) fn acknowledged_at(&self) -> Duration {
        self.acknowledgement().map_or(Duration::MAX, |trip| trip.end)
    }

    pub(crate) fn may_have_run(&self) -> bool {
        let is_refused = |trip: &RoundTrip| matches!(trip.reply, ClientReply::Busy | ClientReply::Refused { .. });
        !self.must_fail() && !self.trips.iter().all(is_refused)
    }

    pub(crate) fn delay(&self) -> Duration {
        if let RequestMode::SendAfter(delay) = self.mode { delay } else { Duration::ZERO }
    }

    pub(crate) fn must_fail(&self) -> bool {
        self.parts.iter().any(|part| part.action == BinderAction::Fail)
    }

    pub(crate) fn is_transaction(&self) -> bool {
        self.parts.len() > 1
    }

    pub(crate) fn action_on(&self, key: usize) -> Option<BinderAction> {
        self.parts.iter().find(|part| part.key == key).map(|part| part.action)
    }
}

/// The alternate form includes the views.
impl fmt::Display for ClientOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} by {:?}", self.mode, self.user)?;
        for KeyedAction { key, action } in &self.parts {
            write!(f, ", {action:?} on key {key}")?;
        }
        if let Some(key) = self.idempotency_key {
            write!(f, ", idempotency key {key}")?;
        }
        for RoundTrip { start, end, reply } in &self.trips {
            write!(f, "; {}..{} ms ", start.as_millis(), end.as_millis())?;
            match reply {
                ClientReply::Done(_) if !f.alternate() => f.write_str("Done")?,
                reply => write!(f, "{reply:?}")?,
            }
        }
        Ok(())
    }
}

/// A member of a room, as the other members see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedVisitor {
    pub visitor: usize,
    pub value: Option<u32>,
}

/// A visitor that has not left its room.
#[derive(Clone, Debug)]
pub struct RemainingVisitor {
    /// Has the newest value that the visitor has set.
    pub own: ListedVisitor,
    /// The last list that it has received.
    pub list: Vec<ListedVisitor>,
}

#[derive(Clone, Debug)]
pub struct RoomSnapshot {
    /// The arguments of the room's `occupied` turns, or `None` if the request for them has failed.
    pub reports: Option<Vec<bool>>,
    pub remaining: Vec<RemainingVisitor>,
}
