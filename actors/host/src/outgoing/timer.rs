//! Turns a send into a [named timer](abide_model::timer).

use abide_model::command::{Access, Invoke};
use abide_model::limits::NAME_BYTES_MAX;
use abide_model::protocol::{Failure, Header};
use abide_model::timer::NAME_HEADER;

use crate::format::LogFormat;

/// Returns whether a send with these headers sets a timer. The SDK adds the name last.
pub(crate) fn is_named(headers: &[Header]) -> bool {
    headers.last().is_some_and(|header| header.key == NAME_HEADER)
}

pub(super) fn take_name(headers: &mut Vec<Header>) -> Option<String> {
    if is_named(headers) { headers.pop().map(|header| header.value) } else { None }
}

pub(super) fn set_name(format: &LogFormat, invoke: &mut Invoke, name: String) -> Result<(), Failure> {
    format.check_named_timers()?;
    if name.len() > NAME_BYTES_MAX {
        return Err(Failure::new(400, format!("the name of a timer has at most {NAME_BYTES_MAX} bytes")));
    }
    if invoke.idempotency_key.is_some() {
        return Err(Failure::new(400, format!("timer `{name}` cannot have an idempotency key: remove the key")));
    }
    if invoke.target.as_ref().is_none_or(|target| target.key.is_none() || target.access() == Access::Workflow) {
        let text = format!("timer `{name}` cannot call a service or start a workflow: use `send_after`");
        return Err(Failure::new(400, text));
    }
    invoke.is_timer = true;
    invoke.idempotency_key = Some(name);
    Ok(())
}
