//! Turns a send into a [named timer](abide_model::timer).

use abide_model::command::{Access, Invoke};
use abide_model::limits::NAME_BYTES_MAX;
use abide_model::protocol::{Failure, Header};
use abide_model::timer::NAME_HEADER;

/// Removes the header that names a timer, and returns its value. The SDK adds that header last.
pub(super) fn take_name(headers: &mut Vec<Header>) -> Option<String> {
    headers.pop_if(|header| header.key == NAME_HEADER).map(|header| header.value)
}

pub(super) fn set_name(invoke: &mut Invoke, name: String) -> Result<(), Failure> {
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
