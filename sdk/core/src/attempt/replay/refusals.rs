//! Refuses the values of a flow that cannot be read back.
//!
//! A step records each refusal, and a replay follows that record. Some earlier releases accepted all values, and others
//! refused each one that loads with any difference.

use abide_model::protocol::{Code, RawMessage};
use bytes::Bytes;

use super::Replay;
use super::steps::run_message;
use crate::wire::Encoded;

/// The name of the step that refuses to send NaN, an infinity or a loss that serde hides. The steps for other losses add a number.
const REFUSAL: &str = "refused value";

impl Replay {
    /// Returns the bytes of a value that the flow is about to send, or the reason for refusing it.
    pub(crate) fn admit(&mut self, value: Encoded) -> Result<Bytes, String> {
        self.decide(value, |replay| {
            // A step leaves the journal when it begins, and any other operation at the next await.
            let staged = replay.outgoing.staged().iter().filter(|it| is_operation(it) && it.code != Code::RUN);
            replay.journal.commands().filter(|it| is_operation(it)).nth(staged.count()).is_some()
        })
    }

    /// Like [`Replay::admit`], for a value that the flow is about to store.
    pub(crate) fn admit_stored(&mut self, value: Encoded) -> Result<Bytes, String> {
        self.decide(value, |replay| replay.journal.commands().any(|command| command.code != Code::ACQUIRE))
    }

    /// `is_recorded` returns whether the journal reaches the value. A restart or a removed limit can leave commands that
    /// all come before it.
    fn decide(&mut self, value: Encoded, is_recorded: fn(&Self) -> bool) -> Result<Bytes, String> {
        self.journal.add_sets(value.sets);
        if value.loss.is_none() && !value.is_changed {
            return Ok(value.bytes);
        }
        let completion = *self.upcoming_completions().end();
        let name = if value.has_lost_number || value.has_hidden_loss && !value.is_changed {
            REFUSAL.to_owned()
        } else {
            self.losses += 1;
            format!("{REFUSAL} {}", self.losses)
        };
        let refusal = run_message(completion, &name);
        let is_refused = if is_recorded(self) {
            let place = self.journal.find_completion(completion);
            place.and_then(|place| self.journal.commands().nth(place)) == Some(&refusal)
        } else {
            value.has_lost_number || value.loss.is_some()
        };
        if !is_refused {
            return Ok(value.bytes);
        }
        let loss = value.loss.unwrap_or_else(|| "another value is read back".to_owned());
        let recorded = self.instant_step(&name, |_| serde_json::Value::from(loss.as_str()).to_string().into());
        Err(serde_json::from_slice(&recorded).unwrap_or(loss))
    }
}

/// Returns whether `message` is a command that is neither a part of the state nor a request for a permit.
fn is_operation(message: &RawMessage) -> bool {
    let others = [Code::ACQUIRE, Code::GET_EAGER_STATE, Code::SET_STATE, Code::CLEAR_STATE, Code::WRITE_ENTRIES];
    message.code.is_command() && !others.contains(&message.code)
}
