//! Runs native handlers as if a deployment had them. Its requests take time, fail and hang.
//!
//! Handlers have no reference to the run, so the counts are thread-local. A run stays on one thread.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use abide_model::command::Access;
use abide_model::protocol::{Code, End, Failure, Input, OneWayCall, Output, OutputResult, RawMessage, SetState, Value};
use abide_model::trace::TraceParent;
use abide_sdk::host::{
    Attempt, AttemptStart, Executable, Execution, Instance, OutgoingSend, Remote, StoredJournal, TurnResponse,
    TurnStart,
};
use abide_sdk::service::{Fields, RegistryBuilder, ServiceDescriptor, StateError};
use abide_sdk::{Read, Turn};
use tokio::time::sleep;

use crate::pauses::checks::check_start;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::{EventCounts, steps};

/// Longer than a direct call may stay outside of the log.
const HANG_TIME: Duration = Duration::from_millis(3_500);
const ROUND_TRIP_MS_MAX: u64 = 20;
// Chances in 10,000.
const HANG_CHANCE: u64 = 50;
const FAILURE_CHANCE: u64 = 800;

thread_local! {
    static COUNTS: RefCell<EventCounts> = RefCell::default();
}

pub(crate) fn take_counts() -> EventCounts {
    COUNTS.take()
}

fn count(event: &'static str) {
    COUNTS.with_borrow_mut(|counts| counts.count(event));
}

/// Replaces the services whose turns the model and the clients check, if the scenario has a deployment.
pub(super) fn move_services(builder: RegistryBuilder, scenario: Scenario) -> RegistryBuilder {
    if !scenario.has_deployed_turns {
        return builder;
    }
    let native = builder.clone().build();
    // Objects of a deployment cannot be watched.
    let counter = (scenario.watcher_count == 0).then_some("Counter");
    let moved = ["Account", "Tally", "Relay"].into_iter().chain(counter).filter_map(|name| native.get(name));
    moved.fold(builder, |builder, code| builder.with(Arc::new(SimulatedDeployment(code))))
}

struct SimulatedDeployment(Arc<dyn Executable>);

impl Executable for SimulatedDeployment {
    fn descriptor(&self) -> &ServiceDescriptor {
        self.0.descriptor()
    }

    fn instantiate(&self, _: &Fields) -> Result<Box<dyn Instance>, StateError> {
        let reason = "the node ran a deployment's code itself".to_owned();
        Err(StateError { object: self.descriptor().name.clone(), field: None, found: None, reason })
    }

    fn remote(&self) -> Option<&dyn Remote> {
        Some(self)
    }
}

impl Remote for SimulatedDeployment {
    fn begin(
        &self,
        mut start: AttemptStart,
        stored: Option<&StoredJournal>,
        handler: usize,
        _: Option<TraceParent>,
    ) -> Result<Box<dyn Execution>, String> {
        if let Some(stored) = stored {
            for index in (0..stored.entries()).skip(start.journal.len()) {
                start.journal.push(stored.read(index)?);
            }
        }
        check_start(self.descriptor(), handler, start.key.as_deref().unwrap_or_default());
        Ok(Box::new(Attempt::start(start, &self.0, handler).expect("the journal and the state decode")))
    }

    fn turn(&self, start: AttemptStart, handler: usize, _: Option<TraceParent>) -> TurnResponse {
        check_start(self.descriptor(), handler, start.key.as_deref().unwrap_or_default());
        let code = Arc::clone(&self.0);
        let mut rng = Rng::stream(steps::draw(), "deployment");
        Box::pin(async move {
            if rng.chance(HANG_CHANCE) {
                sleep(HANG_TIME).await;
            }
            sleep(rng.millis(0, ROUND_TRIP_MS_MAX)).await;
            // Retries succeed, so no policy is exhausted.
            if start.failures == 0 && rng.chance(FAILURE_CHANCE) {
                count("failed turns of deployments");
                return Err(Failure::new(500, "the connection failed").into());
            }
            count("turns of deployments");
            Ok(respond(&*code, handler, start))
        })
    }
}

/// Returns the messages that an SDK would send for the turn.
fn respond(code: &dyn Executable, handler: usize, start: AttemptStart) -> Vec<RawMessage> {
    let Input { headers, value, random_secret, .. } =
        start.journal[0].message().decode().expect("a journal begins with its input");
    let input = value.unwrap_or_default().content;
    let mut instance = code.instantiate(&start.fields).expect("the state decodes");
    let is_read = start.key.is_some() && code.descriptor().handlers[handler].access == Access::Shared;
    let seed = start.id.random_seed(random_secret);
    let request = TurnStart { id: start.id, key: start.key, headers, now: start.clock.now(), seed };
    let mut messages = Vec::new();
    let result = if is_read {
        instance.read(handler, &Read::new(request), input)
    } else {
        let mut cx = Turn::new(request);
        let result = instance.turn(handler, &mut cx, input);
        for (field, content) in instance.fields().expect("the state encodes") {
            let set = SetState { key: field.into(), value: Some(Value { content }), name: String::new() };
            messages.push(RawMessage::new(Code::SET_STATE, &set));
        }
        messages.extend(cx.into_sends().into_iter().map(one_way_call));
        result
    };
    let result = result.map_or_else(OutputResult::Failure, |content| OutputResult::Value(Value { content }));
    messages.push(RawMessage::new(Code::OUTPUT, &Output { name: String::new(), result: Some(result) }));
    messages.push(RawMessage::new(Code::END, &End {}));
    messages
}

fn one_way_call(send: OutgoingSend) -> RawMessage {
    let call = OneWayCall {
        service_name: send.service,
        handler_name: send.handler,
        key: send.key.unwrap_or_default(),
        parameter: send.input,
        ..OneWayCall::default()
    };
    RawMessage::new(Code::ONE_WAY_CALL, &call)
}
