//! Refuses the values of a flow that cannot be read back.
//!
//! Earlier releases accepted such values. A step records each refusal, so a replay accepts a value that has none.

use bytes::Bytes;

use super::Replay;
use super::steps::run_message;
use crate::wire::Encoded;

/// The name of the step that refuses to send NaN or an infinity. The steps for other losses add a number.
const REFUSAL: &str = "refused value";

/// Counts the other losses that share a completion id, because accepted entries and signals allocate none.
#[derive(Default)]
pub(super) struct LossCounter {
    completion: u32,
    count: u32,
}

impl LossCounter {
    fn next_number(&mut self, completion: u32) -> u32 {
        if self.completion != completion {
            *self = Self { completion, count: 0 };
        }
        self.count += 1;
        self.count
    }
}

impl Replay {
    /// Returns the bytes of a value that the flow is about to send or store, or the reason for refusing it.
    pub(crate) fn admit(&mut self, value: Encoded) -> Result<Bytes, String> {
        // Earlier builds can replay only the refusal of a number.
        let may_refuse = value.has_lost_number || !self.state_rules().is_before_level_14();
        self.journal.add_sets(value.sets);
        let Some(loss) = value.loss else { return Ok(value.bytes) };
        let completion = self.ops.next_completion();
        let name = if value.has_lost_number {
            REFUSAL.to_owned()
        } else {
            format!("{REFUSAL} {}", self.losses.next_number(completion))
        };
        let refusal = run_message(completion, &name);
        let is_refused =
            if self.is_replaying() { self.journal.commands().any(|recorded| *recorded == refusal) } else { may_refuse };
        if !is_refused {
            return Ok(value.bytes);
        }
        let recorded = self.instant_step(&name, |_| serde_json::Value::from(loss.as_str()).to_string().into());
        Err(serde_json::from_slice(&recorded).unwrap_or(loss))
    }
}
