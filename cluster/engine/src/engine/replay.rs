//! Prepares attempts of recorded flows, to rehearse them outside the handler host.

use std::rc::Rc;
use std::sync::Arc;

use abide_api::{RecordedEntry, Recording};
use abide_model::command::Access;
use abide_model::id::{InvocationId, Millis};
use abide_model::protocol::Code;
use abide_sdk::Registry;
use abide_sdk::host::{Attempt, AttemptStart, Clock, Executable};

/// The reason why a flow does not replay from a journal without its random secret.
pub(crate) const WITHHELD_NUMBERS: &str =
    "the flow depends on `cx.random`, and only the role `operate` may read the secret of those numbers";
/// The reason why a flow does not replay from a journal without the causes of its failures.
pub(crate) const WITHHELD_CAUSES: &str =
    "the flow may depend on the text of a panic or of a step's error, which only the role `operate` may read";

struct StoppedClock(Millis);

impl Clock for StoppedClock {
    fn now(&self) -> Millis {
        self.0
    }
}

/// Returns the code that the flow runs on, or the reason why `registry` lacks it.
pub(crate) fn code(registry: &Registry, recording: &Recording) -> Result<Arc<dyn Executable>, String> {
    match &recording.version {
        Some(version) => registry
            .version(&recording.service, version)
            .ok_or_else(|| format!("there is no code of version `{version}`: keep it, or leave the version as it was")),
        None => {
            let is_command =
                |entry: &RecordedEntry| u16::try_from(entry.code).is_ok_and(|code| Code(code).is_command());
            let has_begun = recording.journal.iter().skip(1).any(is_command);
            let kept = registry.unversioned(&recording.service, &recording.handler).filter(|_| has_begun);
            kept.or_else(|| registry.get(&recording.service)).ok_or_else(|| "the service is not bound".to_owned())
        }
    }
}

/// Returns an attempt of the flow whose clock shows `now`. Runs user code, which may panic.
pub(crate) fn attempt(code: &Arc<dyn Executable>, recording: &Recording, now: Millis) -> Result<Attempt, String> {
    let Recording { id, handler, key, state, journal, .. } = recording;
    let handlers = &code.descriptor().handlers;
    let number = handlers.iter().position(|known| known.name == *handler).ok_or("there is no such handler")?;
    let start = AttemptStart {
        key: key.clone(),
        shared: handlers[number].access == Access::Shared,
        fields: state.iter().map(|(field, value)| (field.clone(), value.0.clone().into())).collect(),
        ..AttemptStart::new(
            id.parse::<InvocationId>().map_err(|error| error.to_string())?,
            journal.iter().cloned().map(abide_inspect::recorded_row).collect(),
            Rc::new(StoppedClock(now)),
        )
    };
    Attempt::start(start, code, number).map_err(|error| error.to_string())
}
