//! Completes awakeables from a turn.

use abide_model::command::Signal;
use abide_model::id::AwakeableId;
use abide_model::protocol::{Failure, SignalResult, Value};
use serde::Serialize;

use crate::turn::Turn;
use crate::wire;

impl Turn {
    /// Completes an awakeable with a value when the turn commits, in order with the turn's other messages.
    ///
    /// It has no effect if the awakeable is unknown or no longer waits. A value that does not encode fails the turn
    /// with code 500. The waiting flow receives a [`crate::Terminal`] if the value is not of its type.
    pub fn resolve_awakeable(&self, id: AwakeableId, value: &impl Serialize) {
        match wire::encode(value) {
            Ok(content) => self.complete_awakeable(id, SignalResult::Value(Value { content })),
            Err(reason) => self.refuse(format!("the value for an awakeable does not encode: {reason}")),
        }
    }

    /// Like [`Turn::resolve_awakeable`], with a failure of code 500.
    pub fn reject_awakeable(&self, id: AwakeableId, message: impl Into<String>) {
        self.complete_awakeable(id, SignalResult::Failure(Failure::new(500, message)));
    }

    fn complete_awakeable(&self, id: AwakeableId, result: SignalResult) {
        self.push_completion(Signal::completing(id, Some(result)));
    }
}
