//! Serves the results and the ids of earlier invocations.

use abide_engine::request::EngineError::NotFound;
use http::{Method, StatusCode};
use serde_json::json;

use super::answer::{self, BufferedResponse};
use super::body::{RequestBody, UnreadBody};
use super::error::IngressError;
use super::path::{ResultMode, ResultTarget};
use super::route::RoutedRequest;
use super::{IngressState, request, target};

impl IngressState {
    pub(super) async fn result_by_path(
        &self,
        routed: &RoutedRequest<'_>,
        of: &ResultTarget<'_>,
        wait: ResultMode,
    ) -> Result<BufferedResponse, IngressError> {
        routed.allow(&[Method::GET], "GET")?;
        self.result(routed, of, wait).await
    }

    pub(super) async fn result_by_body(
        &self,
        routed: &RoutedRequest<'_>,
        wait: ResultMode,
        body: UnreadBody<impl RequestBody>,
    ) -> Result<BufferedResponse, IngressError> {
        routed.allow(&[Method::POST], "POST")?;
        let of = self.read_target(routed, body).await?;
        self.result(routed, &of, wait).await
    }

    /// Derives the id of a target. The invocation need not exist.
    pub(super) async fn lookup(
        &self,
        routed: &RoutedRequest<'_>,
        body: UnreadBody<impl RequestBody>,
    ) -> Result<BufferedResponse, IngressError> {
        routed.allow(&[Method::POST], "POST")?;
        let of = self.read_target(routed, body).await?;
        let (id, _) = routed.caller.resolve(&of, routed.directory)?;
        Ok(answer::json(StatusCode::OK, json!({ "invocationId": id.to_string() }).to_string()))
    }

    async fn read_target(
        &self,
        routed: &RoutedRequest<'_>,
        body: UnreadBody<impl RequestBody>,
    ) -> Result<ResultTarget<'static>, IngressError> {
        let json = request::json(self.read(routed.head, body).await?)?;
        target::read(&json)
    }

    async fn result(
        &self,
        routed: &RoutedRequest<'_>,
        of: &ResultTarget<'_>,
        wait: ResultMode,
    ) -> Result<BufferedResponse, IngressError> {
        let RoutedRequest { directory, caller, .. } = routed;
        let (id, named) = caller.resolve(of, directory)?;
        let id = if matches!(of, ResultTarget::Id(_)) { self.engine.imports().stored_id(id).await? } else { id };
        // A handler given by name is public, or its name would not have resolved to an id.
        let found = match named.zip(target::named(of)) {
            Some(found) => Some(found),
            None => self.public_handler(directory, caller, id).await?,
        };
        let Some((handler, target)) = found else {
            return match wait {
                ResultMode::Attach => Ok(answer::with_id(answer::error(&IngressError::AttachNotFound), id)),
                ResultMode::Output => Err(IngressError::InvocationNotFound),
            };
        };
        let authorizer = self.engine.authorizer();
        let requester = caller.requester();
        match wait {
            ResultMode::Attach => match Box::pin(authorizer.attach(id, &target, &requester)).await {
                Ok(completion) => Ok(answer::completion(caller, completion, handler.output_type.as_ref())),
                // Restate's clients expect this error to appear to come from the invocation.
                Err(NotFound(id)) => Ok(answer::with_id(answer::error(&IngressError::AttachNotFound), id)),
                Err(error) => Err(error.into()),
            },
            ResultMode::Output => match Box::pin(authorizer.output(id, &target, &requester)).await {
                Ok(Some(completion)) => Ok(answer::completion(caller, completion, handler.output_type.as_ref())),
                Ok(None) => Err(IngressError::NotCompleted),
                Err(NotFound(_)) => Err(IngressError::InvocationNotFound),
                Err(error) => Err(error.into()),
            },
        }
    }
}
