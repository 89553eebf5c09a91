//! Holds keep the code of a service, a handler or a key from starting. Pauses and quarantines are both holds.
//!
//! A hold changes no rule of a partition: work is accepted and queued as usual, and nodes do not start it. Holds thus
//! lose nothing. Only a transaction with a held later part leaves its mailboxes, and tries again.

mod copy;
mod list;
mod site;

use prost::Message;

pub use self::copy::{COPY_ID_PREFIX, CopyMark, is_copy_id};
pub use self::list::{ErasedKeys, HOLDS_MAX, HoldAction, HoldCommand, HoldsRow, QUARANTINE_WINDOW_MS, TooManyHolds};
pub use self::site::{CodePhase, CodeSite, HoldScope, SlowCall};
use crate::erasure::KeySelection;
use crate::error::HANDLER_HELD;
use crate::protocol::Failure;

/// Maximum length of [`Hold::reason`].
pub const REASON_BYTES_MAX: usize = 512;
/// Ends the reason of a pause after crashes without a culprit. A new cause would make older nodes obey that pause too.
pub const CRASH_PAUSE_ENDING: &str = "this pause ends by itself";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum HoldCause {
    /// An operator's order.
    Paused = 0,
    /// The code ended a process.
    Quarantined = 1,
    /// A node started with these handlers paused. Other nodes run them.
    Startup = 2,
    /// The code has not returned. The hold ends when it does, or with its node's process.
    Stuck = 3,
    /// The code may have ended a process. It waits only until the meta group has counted that death.
    Suspected = 4,
    /// The node has just started, and may not know the latest stored holds.
    Unconfirmed = 5,
    /// The restored work of a copy for tests. Such a hold only describes a [`CopyMark`], and is never stored.
    Restored = 6,
}

impl HoldCause {
    /// Returns whether such a hold can end without an operator or a deploy. Work in flight then waits in place.
    #[must_use]
    pub fn is_transient(self) -> bool {
        matches!(self, Self::Stuck | Self::Suspected | Self::Unconfirmed)
    }

    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Paused | Self::Startup => "paused",
            Self::Quarantined => "quarantined",
            Self::Stuck => "stuck",
            Self::Suspected => "suspected",
            Self::Unconfirmed => "waiting for its node to start",
            Self::Restored => "held",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Hold {
    #[prost(message, required, tag = "1")]
    pub scope: HoldScope,
    #[prost(enumeration = "HoldCause", tag = "2")]
    pub cause: i32,
    /// Callers see this text, so nodes never put a key into it.
    #[prost(string, tag = "3")]
    pub reason: String,
    /// In ms since the Unix epoch. Together with `node`, it identifies a death.
    #[prost(uint64, tag = "4")]
    pub since: u64,
    /// The node that created the hold; 0 for an operator's.
    #[prost(uint32, tag = "5")]
    pub node: u32,
    /// The fingerprint of the program that died; 0 if unknown.
    #[prost(fixed64, tag = "6")]
    pub build: u64,
    /// The binary id of the invocation that caused the hold; empty if there is none.
    #[prost(bytes = "vec", tag = "7")]
    pub culprit: Vec<u8>,
}

impl Hold {
    /// Returns the answer to a call that this hold covers. It names no key, because a request by id must not reveal
    /// one.
    #[must_use]
    pub fn failure(&self) -> Failure {
        let HoldScope { service, handler, key, invocation } = &self.scope;
        let code = HoldScope { service: service.clone(), handler: handler.clone(), ..HoldScope::default() };
        let subject = match () {
            () if service.is_empty() => "every handler".to_owned(),
            () if !key.is_empty() => format!("this key of `{code}`"),
            () if !invocation.is_empty() => format!("this invocation of `{code}`"),
            () => format!("`{code}`"),
        };
        let reason = if self.reason.is_empty() { String::new() } else { format!(": {}", self.reason) };
        Failure::coded(503, HANDLER_HELD, format!("{subject} is {}{reason}; nothing was accepted", self.cause().word()))
    }

    /// Returns whether a node has paused its handlers for a while, after crashes without a culprit.
    #[must_use]
    pub fn is_crash_pause(&self) -> bool {
        self.cause() == HoldCause::Startup && self.reason.ends_with(CRASH_PAUSE_ENDING)
    }

    /// Returns the reason of a pause up to the first of `keys`, or `None` if no word of it is such a key.
    #[must_use]
    pub fn reason_before(&self, keys: &KeySelection) -> Option<&str> {
        let start = keys.find_word(&self.reason)?;
        (self.cause() == HoldCause::Paused).then(|| self.reason[..start].trim_end())
    }

    /// Returns the reason why the hold cannot be stored.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        let is_long = self.reason.len() > REASON_BYTES_MAX;
        self.scope.fault().or_else(|| is_long.then(|| format!("the reason is longer than {REASON_BYTES_MAX} bytes")))
    }
}
