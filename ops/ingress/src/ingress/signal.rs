//! Delivers values to running flows: completes awakeables and sends named signals.

use abide_host::port::Refusal;
use abide_model::authorization::AccessOperation;
use abide_model::effect::Answer as Verdict;
use abide_model::id::{AwakeableId, InvocationId};
use abide_model::limits;
use abide_model::protocol::{Failure, SignalResult, Value, Void};
use http::{Method, StatusCode};
use serde::de::IgnoredAny;

use super::IngressState;
use super::answer::{self, BufferedResponse};
use super::body::{RequestBody, UnreadBody};
use super::error::IngressError;
use super::path::AwakeableVerb;
use super::route::RoutedRequest;

impl IngressState {
    /// Completes an awakeable, even one of a private handler. As in Restate, an unknown or finished awakeable is not an
    /// error.
    pub(super) async fn awakeable(
        &self,
        routed: &RoutedRequest<'_>,
        id: &str,
        verb: AwakeableVerb,
        body: UnreadBody<impl RequestBody>,
    ) -> Result<BufferedResponse, IngressError> {
        routed.allow(&[Method::POST], "POST")?;
        let RoutedRequest { directory, head, caller } = routed;
        let id: AwakeableId = id.parse().map_err(|error| IngressError::AwakeableId(format!("{error}")))?;
        if id.signal < AwakeableId::FIRST_SIGNAL {
            // Lower numbers are built-in signals: 1 would cancel the invocation.
            return Err(IngressError::AwakeableId(format!("signal {} is reserved", id.signal)));
        }
        let id = AwakeableId { invocation: self.engine.imports().stored_id(id.invocation).await?, ..id };
        let may_exist = self.authorize_awakeable(directory, caller, id.invocation).await?;
        let content = self.read(head, body).await?;
        let result = match verb {
            AwakeableVerb::Resolve => SignalResult::Value(Value { content }),
            AwakeableVerb::Reject => {
                let reason = std::str::from_utf8(&content).map_err(|_| IngressError::ReasonEncoding)?;
                SignalResult::Failure(Failure::new(500, reason))
            }
        };
        if !may_exist {
            return Ok(answer::empty(StatusCode::ACCEPTED));
        }
        match self.engine.complete_awakeable(id, result).await? {
            Verdict::Done
            | Verdict::Appended
            | Verdict::Created(_)
            | Verdict::Node(_)
            | Verdict::NotFound
            | Verdict::AlreadyCompleted => Ok(answer::empty(StatusCode::ACCEPTED)),
            Verdict::Refused(failure) => {
                let refusal = Refusal::Invalid(failure);
                Err(IngressError::Refused { refusal, invocation: id.invocation })
            }
        }
    }

    /// Sends a named signal. Unlike an awakeable, a signal names its invocation, so the caller gets an error if that
    /// does not exist.
    pub(super) async fn signal(
        &self,
        routed: &RoutedRequest<'_>,
        id: &str,
        name: String,
        body: UnreadBody<impl RequestBody>,
    ) -> Result<BufferedResponse, IngressError> {
        routed.allow(&[Method::POST], "POST")?;
        let RoutedRequest { directory, head, caller } = routed;
        let id: InvocationId = id.parse().map_err(|error| IngressError::InvocationId(format!("{error}")))?;
        if name.len() > limits::NAME_BYTES_MAX {
            return Err(IngressError::SignalName);
        }
        let id = self.engine.imports().stored_id(id).await?;
        let handler = self.public_handler(directory, caller, id).await?;
        let content = self.read_json(head, body).await?;
        let result = if content.is_empty() {
            SignalResult::Void(Void {})
        } else {
            serde_json::from_slice::<IgnoredAny>(&content)
                .map_err(|error| IngressError::SignalBody(error.to_string()))?;
            SignalResult::Value(Value { content })
        };
        let Some((_, target)) = handler else { return Err(IngressError::InvocationNotFound) };
        self.engine.authorizer().check(&target, &caller.requester(), AccessOperation::Signal).await?;
        match self.engine.signal(id, name, result).await? {
            Verdict::Done | Verdict::Appended | Verdict::Created(_) | Verdict::Node(_) => {
                Ok(answer::empty(StatusCode::ACCEPTED))
            }
            Verdict::NotFound => Err(IngressError::InvocationNotFound),
            Verdict::AlreadyCompleted => Err(IngressError::AlreadyCompleted),
            Verdict::Refused(failure) => {
                Err(IngressError::Refused { refusal: Refusal::Invalid(failure), invocation: id })
            }
        }
    }
}
