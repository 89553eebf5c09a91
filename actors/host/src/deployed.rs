//! Runs one turn in a deployment.
//!
//! A direct call gets one request and [`DIRECT_TIME`]. If that yields no result, the call enters the log. There it has
//! the handler's retry policy and timeouts, and operators can see and end it.

mod output;

use std::rc::Rc;
use std::time::Duration;

use abide_model::command::{Invoke, Next};
use abide_model::effect::Work;
use abide_model::hold::CodeSite;
use abide_model::id::InvocationId;
use abide_model::protocol::{Code, Failure, Input, PLACE_METADATA, RawMessage, STACK_METADATA, Value};
use abide_model::table::JournalRow;
use abide_model::trace::{Span, SpanId, SpanKind, SpanOutcome, TraceContext, TraceParent};
use abide_sdk::host::{AttemptStart, Executable, RemoteFailure};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout, timeout_at};

use crate::env::{BoundService, Env};
use crate::event::Fields;
use crate::fault::{AttemptFault, FailedTurn};
use crate::port::Port;
use crate::request_log::RequestStage;
use crate::trace::now_us;
use crate::turn::{self, TurnOutput, TurnRequest};
use output::TurnDraft;

/// Maximum time that a direct call spends outside of the log, including its wait for earlier calls of its key.
const DIRECT_TIME: Duration = Duration::from_secs(3);
/// Maximum concurrent turns of one service on one thread.
const REQUESTS_MAX: u32 = 1_024;
/// A request counts once more for each this many bytes of its state and argument.
const REQUEST_BYTES: usize = 128 << 10;

/// The result of a turn. A failure goes to the caller, and changes nothing.
pub(crate) type TurnResult = Result<TurnOutput, Failure>;

/// Returns [`DIRECT_TIME`], extended so that a cold start of the deployment does not run a turn twice.
pub(crate) fn direct_time(service: &BoundService) -> Duration {
    direct_time_of(&*service.executable)
}

/// Returns the time that a deployment has for a direct call, or for the evaluation of a watch.
#[must_use]
pub fn direct_time_of(code: &dyn Executable) -> Duration {
    DIRECT_TIME + code.remote().map_or(Duration::ZERO, |remote| remote.cold_start_time())
}

/// Bounds the connections and the memory that a slow deployment can take.
pub(crate) struct RequestBudget(Semaphore);

impl Default for RequestBudget {
    fn default() -> Self {
        Self(Semaphore::new(REQUESTS_MAX as usize))
    }
}

impl RequestBudget {
    /// Returns a failed attempt if the budget is used up. The retry then waits in the driver's queue, which needs no
    /// state in memory.
    pub(crate) fn defer_if_spent(&self) -> Option<FailedTurn> {
        (self.0.available_permits() == 0).then(|| FailedTurn::deferred("the deployment runs too many turns at once"))
    }
}

/// A handler of a deployment, and the state that it runs on.
pub(crate) struct DeployedTurn<P> {
    pub(crate) env: Rc<Env<P>>,
    pub(crate) service: Rc<BoundService>,
    pub(crate) handler: usize,
    pub(crate) fields: Fields,
}

impl<P: Port> DeployedTurn<P> {
    /// Runs a call that is not in the log. Returns `None` if it must enter the log.
    pub(crate) async fn run_direct(&self, invoke: &Invoke, deadline: Instant) -> Option<TurnResult> {
        let request = TurnRequest::of_invoke(invoke.id()?, invoke);
        let run = async {
            let _permits = self.admit(&request).await.ok()?;
            self.run(&request, 0).await.ok()
        };
        let result = timeout_at(deadline, run).await.ok().flatten();
        if result.is_none() {
            self.env.metrics.calls_failed.increment(1);
        }
        result
    }

    /// Runs the evaluation of a watch. Returns `None` if it has no result, and logs the cause.
    pub(crate) async fn run_watched(&self, id: InvocationId, invoke: &Invoke) -> Option<TurnResult> {
        let request = TurnRequest::of_invoke(id, invoke);
        let run = async {
            let _permits = self.admit(&request).await.map_err(|deferred| deferred.failure)?;
            self.run(&request, 0).await.map_err(|failed| failed.failure)
        };
        let time = direct_time(&self.service);
        let failure = match timeout(time, run).await {
            Ok(Ok(result)) => return Some(result),
            Ok(Err(failure)) => failure.message,
            Err(_) => format!("no result within {} s", time.as_secs()),
        };
        self.env.metrics.calls_failed.increment(1);
        let service = self.service.executable.descriptor();
        let target = format!("{}/{}", service.name, service.handlers[self.handler].name);
        let warnings = self.env.settings.containment.warnings();
        if let Some(omitted) = warnings.admit(format!("watch of {target}"), self.env.now()) {
            let omitted = (omitted > 0).then_some(omitted);
            tracing::warn!(%target, failure, omitted, "a watched handler has no result; its watches report that and retry");
        }
        None
    }

    /// Runs an invocation from the log, which has failed `failures` times.
    pub(crate) async fn run_logged(&self, work: &Work, failures: u32) -> Result<TurnResult, FailedTurn> {
        let request = TurnRequest::of_work(work);
        let _permits = self.admit(&request).await?;
        let ended = self.run(&request, failures).await;
        ended.map_err(|failed| self.decide_retry(work, failed, failures + 1))
    }

    fn decide_retry(&self, work: &Work, failed: RemoteFailure, failures: u32) -> FailedTurn {
        let policy = self.env.next(Some((&self.service, self.handler)), failures);
        let next = match (failed.next, policy) {
            // The deployment sets the delay, but the policy limits the number of attempts.
            (None, _) | (Some(Next::RetryAfter(_)), Next::Pause(_) | Next::Fail(_)) => policy,
            (Some(requested), _) => requested,
        };
        let fault = match next {
            Next::Fail(_) => AttemptFault::error(for_caller(failed.failure)).of_last_attempt(),
            Next::RetryAfter(_) | Next::Pause(_) => AttemptFault::error(failed.failure),
        };
        let target = format_args!("{}/{}", work.target.service, work.target.handler);
        if failures == 10_u32.pow(failures.ilog10())
            && let Some(omitted) = self.env.settings.containment.warnings().admit(target.to_string(), self.env.now())
        {
            let id = work.id;
            let omitted = (omitted > 0).then_some(omitted);
            let failure = fault.failure.message.as_str();
            tracing::warn!(%target, failures, failure, omitted, "a turn failed; `abide invocations describe {id}` shows more");
        }
        FailedTurn::new(&self.env.metrics, fault, next)
    }

    /// Waits for room in the budget. A hold may begin meanwhile, so that is checked last.
    async fn admit(&self, request: &TurnRequest<'_>) -> Result<SemaphorePermit<'_>, FailedTurn> {
        let bytes = request.input.len() + self.fields.values().map(|value| value.len()).sum::<usize>();
        let permits = u32::try_from(1 + bytes / REQUEST_BYTES).unwrap_or(u32::MAX).min(REQUESTS_MAX);
        let permits = self.service.requests.0.acquire_many(permits).await.expect("the semaphore is never closed");
        match request.target.and_then(|target| self.env.holds().find(|| CodeSite::new(target, request.id))) {
            Some(hold) => Err(FailedTurn::deferred(&format!("its handler or key is {}", hold.cause().word()))),
            None => Ok(permits),
        }
    }

    /// Runs one attempt, and reports its span.
    async fn run(&self, request: &TurnRequest<'_>, failures: u32) -> Result<TurnResult, RemoteFailure> {
        let tracer = self.env.settings.tracer.as_ref();
        let context = tracer.and_then(|_| TraceContext::of(request.headers));
        let parent = context.map(|context| context.traceparent(SpanId(self.env.random.u64().max(1))));
        let start_us = context.map_or(0, |_| now_us());
        RequestStage::AttemptStarted { attempt: None }.log(request.id, request.target);
        let ended = match self.exchange(request, failures, parent).await {
            Err(RemoteFailure { failure, next: Some(Next::Fail(_)) }) => Ok(Err(for_caller(failure))),
            ended => ended,
        };
        if let Err(failed) = &ended {
            RequestStage::AttemptFailed { attempt: None, code: failed.failure.code }.log(request.id, request.target);
        }
        if let (Some(tracer), Some(context), Some(parent)) = (tracer, context, parent) {
            let outcome = match &ended {
                Ok(Ok(_)) => SpanOutcome::Success,
                Ok(Err(failure)) | Err(RemoteFailure { failure, .. }) => SpanOutcome::Failure(failure.code),
            };
            let span = Span::invocation(context, request.id, request.target, outcome);
            tracer.end(span.into_child(parent.span, SpanKind::Attempt { number: None }, start_us));
        }
        Ok(ended?.map_err(turn::bounded))
    }

    /// Sends one request, and another each time the handler awaits a lazy read or the id of a send.
    async fn exchange(
        &self,
        request: &TurnRequest<'_>,
        failures: u32,
        span: Option<TraceParent>,
    ) -> Result<TurnResult, RemoteFailure> {
        let remote = self.service.executable.remote().ok_or_else(|| Failure::new(500, "the service is native"))?;
        let _timer = self.service.metrics.deployed_turn(self.handler);
        let value = Some(Value { content: request.input.clone() });
        let input = Input {
            headers: request.headers.to_vec(),
            value,
            random_secret: request.random_secret,
            ..Input::default()
        };
        let mut journal = vec![RawMessage::new(Code::INPUT, &input)];
        let mut draft = TurnDraft::new(self, request);
        loop {
            let now = self.env.now();
            let start = AttemptStart {
                key: request.key.map(str::to_owned),
                shared: draft.is_shared(),
                fields: draft.fields().clone(),
                failures,
                // Mailbox entries lack the key, and a handler must see the same request on either path.
                idempotency_key: None,
                ..AttemptStart::new(
                    request.id,
                    journal.iter().map(|entry| JournalRow::new(entry.clone(), now)).collect(),
                    Rc::clone(&self.env.clock),
                )
            };
            for message in remote.turn(start, self.handler, span).await? {
                match message.code {
                    Code::END => return Ok(draft.finish()),
                    Code::SUSPENSION => break,
                    _ => draft.apply(&message)?,
                }
                journal.push(message);
            }
            journal.extend(draft.take_results()?);
        }
    }
}

/// Removes the debugging details, which only operators may see.
fn for_caller(mut failure: Failure) -> Failure {
    failure.metadata.retain(|fact| ![PLACE_METADATA, STACK_METADATA].contains(&fact.key.as_str()));
    failure
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spent_budget_defers_a_turn_without_counting_a_failure() {
        let budget = RequestBudget::default();
        let running = budget.0.try_acquire_many(REQUESTS_MAX).unwrap();
        let deferred = budget.defer_if_spent().unwrap();
        assert!(deferred.is_uncounted && matches!(deferred.next, Next::RetryAfter(_)));
        drop(running);
        assert!(budget.defer_if_spent().is_none());
    }
}
