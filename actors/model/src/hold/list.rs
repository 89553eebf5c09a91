//! The stored holds of a cluster, and the commands that change them.

use prost::Message;

use super::{CopyMark, Hold, HoldCause, HoldScope};
use crate::erasure::KeySelection;

/// Maximum holds of a cluster. Beyond it, pauses are refused and a quarantine covers its whole handler.
pub const HOLDS_MAX: usize = 256;
/// Time within which deaths count together.
pub const QUARANTINE_WINDOW_MS: u64 = 10 * 60 * 1000;
/// Maximum suspects to remember. The oldest is forgotten first.
const SUSPECTS_MAX: usize = 64;

#[derive(Clone, PartialEq, Eq, Message)]
pub struct HoldsRow {
    /// Pauses and quarantines, oldest first.
    #[prost(message, repeated, tag = "1")]
    pub holds: Vec<Hold>,
    /// Code that may have caused one death. It still runs.
    #[prost(message, repeated, tag = "2")]
    pub suspects: Vec<Hold>,
    /// Grows with every change.
    #[prost(uint64, tag = "3")]
    pub version: u64,
    /// Present in a copy for tests.
    #[prost(message, optional, tag = "4")]
    pub copy: Option<CopyMark>,
}

/// Changes the holds. Every command is idempotent.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct HoldCommand {
    #[prost(oneof = "HoldAction", tags = "1, 2, 3, 4, 5")]
    pub action: Option<HoldAction>,
    /// The number of recent quarantines from which their whole handler is held; 0 means never.
    #[prost(uint32, tag = "10")]
    pub widen_at: u32,
}

#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum HoldAction {
    #[prost(message, tag = "1")]
    Put(Hold),
    /// Removes all holds within the scope, and releases the restored work of a copy.
    #[prost(message, tag = "2")]
    Resume(HoldScope),
    /// Removes exactly this hold.
    #[prost(message, tag = "3")]
    Lift(Hold),
    #[prost(message, tag = "4")]
    Erase(ErasedKeys),
    /// Lets a copy project this service.
    #[prost(string, tag = "5")]
    Project(String),
}

/// Selects the holds that name an erased key.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ErasedKeys {
    #[prost(message, required, tag = "1")]
    pub keys: KeySelection,
    /// The time of the erasure, in ms since the Unix epoch. Later holds concern a new use of the key.
    #[prost(uint64, tag = "2")]
    pub at: u64,
}

impl HoldAction {
    /// Returns whether the action removes a record of `scope` from the time `since`.
    #[must_use]
    pub fn removes(&self, scope: &HoldScope, since: u64) -> bool {
        match self {
            Self::Put(_) | Self::Project(_) => false,
            Self::Resume(resumed) => resumed.includes(scope),
            Self::Lift(lifted) => lifted.scope == *scope && lifted.since == since,
            Self::Erase(ErasedKeys { keys, at }) => {
                !scope.key.is_empty() && keys.contains(&scope.service, &scope.key) && since <= *at
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a cluster has at most {HOLDS_MAX} holds; resume one, or pause the whole handler")]
pub struct TooManyHolds;

impl HoldsRow {
    /// Applies an action. See [`HoldCommand::widen_at`].
    pub fn apply(&mut self, action: HoldAction, widen_at: u32) -> Result<(), TooManyHolds> {
        match (&mut self.copy, &action) {
            (Some(copy), HoldAction::Resume(scope)) => copy.release(scope)?,
            (Some(copy), HoldAction::Project(service)) => copy.project(service)?,
            _ => {}
        }
        match action {
            HoldAction::Put(hold) => match hold.cause() {
                HoldCause::Quarantined => self.quarantine(hold, widen_at),
                HoldCause::Suspected => self.suspect(hold, widen_at),
                HoldCause::Restored => {}
                HoldCause::Paused | HoldCause::Startup | HoldCause::Stuck | HoldCause::Unconfirmed => {
                    return self.pause(hold);
                }
            },
            removal => {
                self.holds.retain(|hold| !removal.removes(&hold.scope, hold.since));
                self.suspects.retain(|hold| !removal.removes(&hold.scope, hold.since));
                if let HoldAction::Erase(ErasedKeys { keys, .. }) = &removal {
                    for hold in &mut self.holds {
                        hold.reason.truncate(hold.reason_before(keys).unwrap_or(&hold.reason).len());
                    }
                }
            }
        }
        Ok(())
    }

    fn pause(&mut self, hold: Hold) -> Result<(), TooManyHolds> {
        // Whole handlers keep room of their own, so that an operator can always stop one.
        let limit = if hold.scope == hold.scope.for_all_keys() { 2 * HOLDS_MAX } else { HOLDS_MAX };
        let is_full = self.holds.len() >= limit;
        match self.holds.iter_mut().find(|known| known.cause == hold.cause && known.scope == hold.scope) {
            Some(_) if hold.reason.is_empty() => {}
            Some(known) => known.reason = hold.reason,
            None if is_full => return Err(TooManyHolds),
            None => self.holds.push(hold),
        }
        Ok(())
    }

    /// Quarantines code at its second death. Clients repeat a call under new ids and keys, so deaths of one handler
    /// count together.
    fn suspect(&mut self, mut hold: Hold, widen_at: u32) {
        self.suspects.retain(|known| is_recent(known, &hold));
        let is_other_death = |known: &Hold| known.node != hold.node || known.since != hold.since;
        let code = hold.scope.for_all_keys();
        if self.suspects.iter().any(|known| is_other_death(known) && known.scope.for_all_keys() == code) {
            hold.set_cause(HoldCause::Quarantined);
            self.quarantine(hold, widen_at);
        } else if !self.suspects.contains(&hold) {
            self.suspects.push(hold);
            self.suspects.drain(..self.suspects.len().saturating_sub(SUSPECTS_MAX));
        }
    }

    fn quarantine(&mut self, hold: Hold, widen_at: u32) {
        let code = hold.scope.for_all_keys();
        let is_full = self.holds.len() >= HOLDS_MAX;
        if !is_full {
            self.add_quarantine(hold.clone());
        }
        let is_sibling =
            |known: &&Hold| known.cause == hold.cause && known.scope.for_all_keys() == code && is_recent(known, &hold);
        // The hold of an invocation does not stop a client that repeats its call, so its first death counts too.
        let is_keyless_suspect =
            |known: &Hold| known.scope.key.is_empty() && known.scope.for_all_keys() == code && is_recent(known, &hold);
        let count =
            self.holds.iter().filter(is_sibling).count() + usize::from(self.suspects.iter().any(is_keyless_suspect));
        if hold.scope == code {
            self.add_quarantine(hold);
        } else if is_full || (widen_at > 0 && count >= widen_at as usize) {
            let reason = format!("too many of its calls were quarantined; in the last, {}", hold.reason);
            self.add_quarantine(Hold { scope: code, reason, culprit: Vec::new(), ..hold });
        }
    }

    fn add_quarantine(&mut self, hold: Hold) {
        if !self.holds.iter().any(|known| known.cause == hold.cause && known.scope == hold.scope) {
            self.holds.push(hold);
        }
    }
}

fn is_recent(known: &Hold, new: &Hold) -> bool {
    known.since.abs_diff(new.since) <= QUARANTINE_WINDOW_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(cause: HoldCause, scope: &str, since: u64) -> HoldAction {
        HoldAction::Put(Hold { scope: HoldScope::parse(scope).unwrap(), cause: cause.into(), since, ..Hold::default() })
    }

    fn held_after(actions: impl IntoIterator<Item = HoldAction>) -> Vec<String> {
        let mut row = HoldsRow::default();
        for action in actions {
            row.apply(action, 3).unwrap();
        }
        row.holds.iter().map(|hold| hold.scope.to_string()).collect()
    }

    #[test]
    fn third_recent_quarantine_holds_the_handler() {
        let crash = |scope, since| put(HoldCause::Quarantined, scope, since);
        let with_third = |third| held_after([crash("S/a/h", 1), crash("S/b/h", 2), third]);
        assert_eq!(with_third(crash("S/c/h", 3)), ["S/a/h", "S/b/h", "S/c/h", "S/h"]);
        assert_eq!(with_third(crash("S/b/h", 3)), ["S/a/h", "S/b/h"]);
        assert_eq!(with_third(crash("S/c/other", 3)).len(), 3);
        assert_eq!(with_third(crash("S/c/h", QUARANTINE_WINDOW_MS + 2)).len(), 3);
    }

    #[test]
    fn suspect_is_held_only_after_a_second_recent_death() {
        let after = |times: [u64; 2]| held_after(times.map(|since| put(HoldCause::Suspected, "S/a/h", since)));
        assert!(after([1, 1]).is_empty());
        assert!(after([1, QUARANTINE_WINDOW_MS + 2]).is_empty());
        assert_eq!(after([1, 2]), ["S/a/h"]);
    }

    #[test]
    fn repeated_pause_without_reason_keeps_the_reason() {
        let mut row = HoldsRow::default();
        for reason in ["first", "second", ""] {
            row.apply(HoldAction::Put(Hold { reason: reason.into(), ..Hold::default() }), 0).unwrap();
        }
        assert_eq!(row.holds[0].reason, "second");
    }

    #[test]
    fn third_kill_by_repeated_service_call_holds_the_handler() {
        let mut row = HoldsRow::default();
        let handler = HoldScope::parse("S/h").unwrap();
        for death in 1..=3 {
            let scope = HoldScope { invocation: vec![death], ..handler.clone() };
            let hold = Hold { scope, cause: HoldCause::Suspected.into(), since: death.into(), ..Hold::default() };
            row.apply(HoldAction::Put(hold), 3).unwrap();
            assert_eq!(row.holds.iter().any(|hold| hold.scope == handler), death == 3);
        }
    }

    #[test]
    fn resume_keeps_wider_holds() {
        let pauses = ["S", "S/h", "S/a/h", "T/h"].map(|scope| put(HoldCause::Paused, scope, 1));
        let resume = HoldAction::Resume(HoldScope::parse("S/h").unwrap());
        assert_eq!(held_after(pauses.into_iter().chain([resume])), ["S", "T/h"]);
    }

    #[test]
    fn erasure_keeps_later_and_keyless_holds() {
        let pause = |scope, since| put(HoldCause::Paused, scope, since);
        let erase = HoldAction::Erase(ErasedKeys { keys: KeySelection::prefix("S", ""), at: 5 });
        assert_eq!(held_after([pause("S", 1), pause("S/a/*", 1), pause("S/b/*", 6), erase]), ["S", "S/b/*"]);
    }

    #[test]
    fn full_list_refuses_keys_and_widens_quarantines() {
        let mut row = HoldsRow::default();
        for key in 0..HOLDS_MAX {
            row.apply(put(HoldCause::Paused, &format!("S/{key}/*"), 1), 3).unwrap();
        }
        assert_eq!(row.apply(put(HoldCause::Paused, "S/more/*", 1), 3), Err(TooManyHolds));
        assert_eq!(row.apply(put(HoldCause::Paused, "S", 1), 3), Ok(()));
        row.apply(put(HoldCause::Quarantined, "T/a/h", 1), 3).unwrap();
        assert_eq!(row.holds.last().unwrap().scope.to_string(), "T/h");
    }
}
