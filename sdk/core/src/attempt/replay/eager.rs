//! The option `eager_steps`, which lets a step start before the results of earlier steps commit.
//!
//! A crash may then repeat several steps, and they may return other values. A step therefore passes only the values of
//! successful steps. Every other event closes the window until all commands are durable:
//!
//! | event | reason |
//! |---|---|
//! | any other command, such as a send or a change of state | The partition may refuse it, and the step may rely on it. |
//! | `cx.save` | The flow requests it. |
//! | `cx.now` | The step may store the time, and a replay would read another. |
//! | a new awakeable or other wait | The step may hand out an id that another path would use for something else. |
//! | a failed step, a cancellation, a dropped operation | The step may compensate, and a replay might not. |

use abide_model::limits::{UNCOMMITTED_STEP_BYTES_MAX, UNCOMMITTED_STEPS_MAX};
use abide_model::protocol::{Code, RawMessage};

use crate::descriptor::ServiceDescriptor;

/// The earliest time at which a step may start.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StartCondition {
    /// All earlier commands are durable, whatever the handler's options.
    Durable,
    /// The same, or the [`EagerWindow`] is open.
    Eager,
}

/// Tracks the commands since the last moment at which all were durable.
#[derive(Default)]
pub(super) struct EagerWindow {
    is_enabled: bool,
    is_closed: bool,
    steps: usize,
    bytes: usize,
}

impl EagerWindow {
    /// Reads the option of the handler at index `handler`, or else that of its service.
    pub(super) fn configure(&mut self, service: &ServiceDescriptor, handler: usize) {
        let own = service.handlers.get(handler).and_then(|handler| handler.options.eager_steps);
        self.is_enabled = own.or(service.options.eager_steps).unwrap_or(false);
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_enabled
            && !self.is_closed
            && self.steps < UNCOMMITTED_STEPS_MAX
            && self.bytes <= UNCOMMITTED_STEP_BYTES_MAX
    }

    pub(super) fn add(&mut self, message: &RawMessage) {
        self.bytes += message.payload.len();
        match message.code {
            Code::RUN => self.steps += 1,
            Code::PROPOSE_RUN_COMPLETION => {}
            _ => self.close(),
        }
    }

    pub(super) fn close(&mut self) {
        self.is_closed = true;
    }

    /// Call it only while all commands are durable.
    pub(super) fn reopen(&mut self) {
        *self = Self { is_enabled: self.is_enabled, ..Self::default() };
    }
}
