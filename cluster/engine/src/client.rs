//! The client inside the process: typed clients of the SDK over the engine, without HTTP.

use abide_host::Refusal;
use abide_model::command::{Outcome, OutcomeKind};
use abide_model::effect::Answer;
use abide_model::id::{AwakeableId, InvocationId};
use abide_model::protocol::caller;
use abide_sdk::client::{
    Accepted, AcceptedStatus, BoxFuture, BoxStream, OutgoingRequest, SignalResult, Start, Stop, Transport,
    TransportError,
};
use bytes::Bytes;
use futures_util::stream;

use crate::engine::{Engine, Order};
use crate::request::{EngineError, InvokeRequest};

#[derive(Clone)]
pub struct LocalTransport {
    engine: Engine,
    /// The name that handlers see as their caller. Only test worlds set it.
    pub(crate) caller: Option<String>,
}

impl LocalTransport {
    #[must_use]
    pub fn new(engine: Engine) -> Self {
        Self { engine, caller: None }
    }

    fn request(&self, request: OutgoingRequest) -> InvokeRequest {
        self.engine.traced(self.untraced(request))
    }

    fn untraced(&self, mut request: OutgoingRequest) -> InvokeRequest {
        // A web application may forward the headers of its own clients.
        caller::remove(&mut request.headers);
        if let Some(name) = &self.caller {
            caller::add(&mut request.headers, name, None);
        }
        let execute_at = match request.start {
            Start::Now => None,
            Start::After(delay) => {
                let delay = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
                Some(self.engine.clock().plus(delay))
            }
            Start::At(time) => Some(time),
        };
        InvokeRequest {
            service: request.service,
            handler: request.handler,
            key: request.key,
            input: request.input,
            headers: request.headers,
            idempotency_key: request.idempotency_key,
            execute_at,
        }
    }
}

impl Transport for LocalTransport {
    fn call(&self, request: OutgoingRequest) -> BoxFuture<'_, Result<Bytes, TransportError>> {
        let called = self.engine.call(self.request(request));
        Box::pin(async move {
            let (id, receiver) = called.map_err(|error| refused(None, error))?;
            match receiver.await {
                Ok(Ok(completion)) => result(completion.outcome),
                Ok(Err(refusal)) => Err(refused(Some(id), refusal.into())),
                Err(_) => Err(refused(Some(id), Refusal::OutcomeUnknown.into())),
            }
        })
    }

    fn send(&self, request: OutgoingRequest) -> BoxFuture<'_, Result<Accepted, TransportError>> {
        let request = self.request(request);
        Box::pin(async move {
            let accepted = self.engine.send(request).await.map_err(|error| refused(None, error))?;
            let status = if accepted.known { AcceptedStatus::PreviouslyAccepted } else { AcceptedStatus::Accepted };
            Ok(Accepted { id: accepted.invocation, status })
        })
    }

    fn attach(&self, id: InvocationId) -> BoxFuture<'_, Result<Bytes, TransportError>> {
        Box::pin(async move { result(self.engine.attach(id).await.map_err(|error| refused(Some(id), error))?.outcome) })
    }

    fn output(&self, id: InvocationId) -> BoxFuture<'_, Result<Option<Bytes>, TransportError>> {
        Box::pin(async move {
            let completion = self.engine.output(id).await.map_err(|error| refused(Some(id), error))?;
            completion.map(|completion| result(completion.outcome)).transpose()
        })
    }

    fn signal(
        &self,
        target: InvocationId,
        name: String,
        result: SignalResult,
    ) -> BoxFuture<'_, Result<(), TransportError>> {
        Box::pin(async move { ordered(target, self.engine.signal(target, name, result).await) })
    }

    fn complete(&self, awakeable: AwakeableId, result: SignalResult) -> BoxFuture<'_, Result<(), TransportError>> {
        Box::pin(async move { ordered(awakeable.invocation, self.engine.complete_awakeable(awakeable, result).await) })
    }

    fn stop(&self, target: InvocationId, how: Stop) -> BoxFuture<'_, Result<(), TransportError>> {
        let order = match how {
            Stop::Cancel => Order::Cancel,
            Stop::Kill => Order::Kill,
        };
        Box::pin(async move { ordered(target, self.engine.control(target, order).await) })
    }

    fn watch(&self, request: OutgoingRequest) -> BoxStream<Result<Bytes, TransportError>> {
        let subscription = match self.engine.watch(self.untraced(request)) {
            Ok(subscription) => subscription,
            Err(error) => return Box::pin(stream::iter([Err(refused(None, error))])),
        };
        Box::pin(stream::unfold(Some(subscription), |subscription| async {
            let mut subscription = subscription?;
            Some(match subscription.next().await {
                Ok(outcome) => (result(outcome), Some(subscription)),
                Err(refusal) => (Err(refused(None, refusal.into())), None),
            })
        }))
    }
}

/// Converts the engine's answer to an order into the client's result.
fn ordered(target: InvocationId, answer: Result<Answer, EngineError>) -> Result<(), TransportError> {
    match answer.map_err(|error| refused(Some(target), error))? {
        Answer::Done | Answer::Appended | Answer::AlreadyCompleted | Answer::Created(_) | Answer::Node(_) => Ok(()),
        Answer::NotFound => Err(TransportError::NotFound { message: format!("there is no invocation {target}") }),
        Answer::Refused(failure) => {
            let code = u16::try_from(failure.code).unwrap_or(400);
            Err(TransportError::Rejected { code, message: failure.message })
        }
    }
}

fn result(outcome: Outcome) -> Result<Bytes, TransportError> {
    match outcome.kind {
        Some(OutcomeKind::Success(value)) => Ok(value),
        Some(OutcomeKind::Failure(failure)) => Err(TransportError::Failure(failure)),
        None => Ok(Bytes::new()),
    }
}

fn refused(id: Option<InvocationId>, error: EngineError) -> TransportError {
    let message = error.to_string();
    match error {
        EngineError::UnknownService { .. } | EngineError::UnknownHandler { .. } | EngineError::NotFound(_) => {
            TransportError::NotFound { message }
        }
        EngineError::UnknownSchedule { .. } => TransportError::NotFound { message },
        EngineError::Unknown { invocation } => TransportError::OutcomeUnknown { id: Some(invocation), message },
        EngineError::ScheduleExists { .. } => TransportError::Rejected { code: 409, message },
        EngineError::Invalid { .. } => TransportError::Rejected { code: 400, message },
        EngineError::Refused(refusal) => match refusal {
            Refusal::Overloaded | Refusal::MailboxFull | Refusal::ShuttingDown | Refusal::NotLeader => {
                TransportError::Overloaded { message, retry_after: None }
            }
            Refusal::RateLimited { retry_after } => {
                TransportError::Overloaded { message, retry_after: Some(retry_after) }
            }
            Refusal::OutcomeUnknown | Refusal::Interrupted => TransportError::OutcomeUnknown { id, message },
            Refusal::NotFound => TransportError::NotFound { message },
            refusal if refusal.is_code_elsewhere() => TransportError::Overloaded { message, retry_after: None },
            Refusal::Invalid(failure) => {
                TransportError::Rejected { code: u16::try_from(failure.code).unwrap_or(400), message }
            }
        },
    }
}
