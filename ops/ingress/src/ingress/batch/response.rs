//! Collects the results of a batch as JSON, and counts each one for its handler.

use std::time::Instant;

use abide_engine::engine::{ItemAnswer, ItemError};
use abide_engine::metrics::{HandlerMetrics, Rejections};
use abide_host::port::Completion;
use abide_model::command::OutcomeKind;
use abide_model::error::RESULT_OMITTED;
use abide_model::id::InvocationId;
use abide_model::limits::BATCH_RESULTS_BYTES_MAX;
use abide_model::protocol::Failure;
use http::StatusCode;
use serde_json::value::RawValue;

use crate::ingress::access::IngressCaller;
use crate::ingress::answer::{self, BufferedResponse};
use crate::ingress::directory::PublicHandler;
use crate::ingress::error::IngressError;
use crate::ingress::invoke::{accepted_json, completion_of};

/// The place in the request, and the handler, of an item that the engine runs.
pub(super) struct ItemOrigin<'a> {
    pub(super) position: usize,
    pub(super) handler: &'a PublicHandler,
}

pub(super) struct BatchResponse<'a> {
    /// One JSON object for each item.
    results: Vec<Vec<u8>>,
    /// The unused part of [`BATCH_RESULTS_BYTES_MAX`].
    room: usize,
    begun: Instant,
    rejections: &'a Rejections,
    caller: &'a IngressCaller,
}

impl<'a> BatchResponse<'a> {
    pub(super) fn new(items: usize, rejections: &'a Rejections, caller: &'a IngressCaller) -> Self {
        Self {
            results: vec![Vec::new(); items],
            room: BATCH_RESULTS_BYTES_MAX,
            begun: Instant::now(),
            rejections,
            caller,
        }
    }

    pub(super) fn answer(&mut self, origin: &ItemOrigin<'_>, outcome: Result<ItemAnswer, ItemError>) {
        let ItemOrigin { position, handler } = *origin;
        let completion = match outcome {
            Ok(ItemAnswer::Accepted(accepted)) => {
                return self.set(position, &handler.metrics, StatusCode::ACCEPTED, accepted_json(accepted).into());
            }
            Ok(ItemAnswer::Completed(done)) => completion_of(handler, done.invocation, Ok(done)),
            Err(ItemError::Refused { refusal, invocation }) => completion_of(handler, invocation, Err(refusal)),
            Err(error) => Err(error.into()),
        };
        match completion {
            Ok(completion) => self.complete(origin, completion),
            Err(error) => self.refuse(position, &handler.metrics, &error),
        }
    }

    pub(super) fn refuse(&mut self, position: usize, metrics: &HandlerMetrics, error: &IngressError) {
        let class = error.class();
        if let Some(rejection) = class.rejection {
            self.rejections.count(rejection);
        }
        metrics.refused(class.status.as_u16(), || error.to_string());
        let json = error_json(&answer::refusal_json(error), error.invocation(), error.retry_after());
        self.set(position, metrics, class.status, json);
    }

    fn complete(&mut self, origin: &ItemOrigin<'_>, mut completion: Completion) {
        let ItemOrigin { position, handler } = *origin;
        self.caller.conceal(&mut completion.outcome);
        let failure = match completion.outcome.kind {
            Some(OutcomeKind::Success(output)) => match self.output_json(&output) {
                Ok(json) => return self.set(position, &handler.metrics, StatusCode::OK, json),
                Err(omission) => omission,
            },
            Some(OutcomeKind::Failure(failure)) if self.reserve(failure_bytes(&failure)) => failure,
            Some(OutcomeKind::Failure(failure)) => {
                Failure::new(failure.code, "the call failed, and the response has no room for its error")
            }
            // Only damaged data lacks both.
            None => Failure::new(500, "the stored outcome is empty"),
        };
        let json = error_json(&answer::failure_json(&failure), Some(completion.invocation), None);
        self.set(position, &handler.metrics, answer::status_of(failure.code), json);
    }

    fn output_json(&mut self, output: &[u8]) -> Result<Vec<u8>, Failure> {
        let output = if output.is_empty() { b"null" } else { output };
        // A deployment may return any bytes, and they must not change the results of other items.
        if serde_json::from_slice::<&RawValue>(output).is_err() {
            return Err(Failure::coded(406, RESULT_OMITTED, "the call succeeded, but its result is not JSON"));
        }
        if !self.reserve(output.len()) {
            let text =
                format!("the call succeeded, but the results of its batch exceed {BATCH_RESULTS_BYTES_MAX} bytes");
            return Err(Failure::coded(413, RESULT_OMITTED, text));
        }
        Ok([br#"{"output":"#, output, b"}"].concat())
    }

    fn reserve(&mut self, bytes: usize) -> bool {
        let Some(room) = self.room.checked_sub(bytes) else { return false };
        self.room = room;
        true
    }

    fn set(&mut self, position: usize, metrics: &HandlerMetrics, status: StatusCode, json: Vec<u8>) {
        metrics.answered(status.as_u16(), self.begun.elapsed());
        self.results[position] = json;
    }

    pub(super) fn finish(self) -> BufferedResponse {
        answer::json(StatusCode::OK, [b"[", self.results.join(&b',').as_slice(), b"]"].concat())
    }
}

fn failure_bytes(failure: &Failure) -> usize {
    failure.message.len() + failure.metadata.iter().map(|entry| entry.key.len() + entry.value.len()).sum::<usize>()
}

fn error_json(error: &[u8], invocation: Option<InvocationId>, retry_after: Option<u64>) -> Vec<u8> {
    let invocation = invocation.map(|id| format!(r#","invocationId":"{id}""#)).unwrap_or_default();
    let retry_after = retry_after.map(|seconds| format!(r#","retryAfter":{seconds}"#)).unwrap_or_default();
    [br#"{"error":"#, error, invocation.as_bytes(), retry_after.as_bytes(), b"}"].concat()
}
