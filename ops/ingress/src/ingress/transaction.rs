//! Serves calls and sends of transactions. Each part passes the checks of a single call.
//!
//! The engine adds the checks that it has for every caller: the form of the parts, rate limits and `authorize`.

use std::collections::BTreeSet;

use abide_engine::request::InvokeRequest;
use abide_host::port::Refusal;
use abide_model::protocol::scope::Scope;
use abide_model::quota::QuotaSubject;
use abide_model::transaction::{self, PartRequest};
use http::Method;

use super::access::IngressCaller;
use super::answer::{self, BufferedResponse};
use super::body::{RequestBody, UnreadBody};
use super::directory::PublicHandler;
use super::error::IngressError;
use super::invoke::permit_listed;
use super::path::{InvokePath, ListPath};
use super::route::{Observation, RoutedRequest};
use super::{IngressState, headers, request};

/// A part that the caller may call.
struct PermittedPart<'a> {
    position: u32,
    /// The request with its stored names and its qualified key.
    request: PartRequest,
    handler: &'a PublicHandler,
}

impl IngressState {
    pub(super) async fn transaction(
        &self,
        routed: &RoutedRequest<'_>,
        path: ListPath<'_>,
        body: UnreadBody<impl RequestBody>,
        observed: &mut Observation<'_>,
    ) -> Result<BufferedResponse, IngressError> {
        let mut invoke = self.admit_transaction(routed, path, body).await?;
        observed.span.begin(&self.engine, &routed.head.method, &mut invoke, path.send);
        if let Some(age) = request::retry_age(&routed.head.headers)?.filter(|_| invoke.idempotency_key.is_some()) {
            return Box::pin(self.retry(&routed.caller, invoke, age, path.send, None)).await;
        }
        if path.send {
            return self.send(invoke).await;
        }
        let (invocation, result) = self.engine.call(invoke)?;
        match result.await.unwrap_or(Err(Refusal::OutcomeUnknown)) {
            Ok(completion) => Ok(answer::completion(&routed.caller, completion, None)),
            Err(refusal) => Err(IngressError::Refused { refusal, invocation }),
        }
    }

    async fn admit_transaction(
        &self,
        routed: &RoutedRequest<'_>,
        path: ListPath<'_>,
        body: UnreadBody<impl RequestBody>,
    ) -> Result<InvokeRequest, IngressError> {
        let RoutedRequest { head, caller, .. } = routed;
        routed.allow(&[Method::POST], "POST")?;
        let idempotency_key = request::idempotency_key(&head.headers)?;
        let execute_at = self.start_time(head.uri.query().unwrap_or_default(), path.send)?;
        let requested = transaction::parse(&self.read_json(head, body).await?)?;

        let mut parts = Vec::with_capacity(requested.len());
        for (position, part) in (0..).zip(&requested) {
            match permit(routed, path, position, part) {
                Ok(permitted) => parts.push(permitted),
                Err(error) => {
                    let error = error.during_deploy(&self.engine, &self.directories).await;
                    return Err(error.in_part(position, part));
                }
            }
        }
        let stores_result = path.send || idempotency_key.is_some();
        for part in parts.iter().filter(|part| stores_result || !part.handler.is_shared) {
            let checked = self.check_stored_bytes(caller, &part.request.service);
            checked.map_err(|error| error.in_part(part.position, &part.request))?;
        }
        self.count_parts(caller, &parts)?;

        // The parts share one list of headers, so a credential is dropped unless all of them take it.
        let handlers: Vec<_> = parts.iter().map(|part| part.handler).collect();
        let cluster = self.engine.cluster();
        let mut headers = headers::for_handlers(head, &handlers, self.credentials, caller.identity(), cluster);
        self.authenticator.mask_secrets(&head.headers, &mut headers);
        headers.extend(path.scope.map(Scope::header));
        let requests: Vec<_> = parts.into_iter().map(|part| part.request).collect();
        Ok(InvokeRequest {
            service: transaction::SERVICE.to_owned(),
            handler: transaction::HANDLER.to_owned(),
            key: None,
            // The id covers the qualified keys, so the idempotency key needs no scope.
            idempotency_key,
            execute_at,
            headers,
            input: transaction::encode(&requests)?,
        })
    }

    /// Counts each part as one request of its service and of the caller's token.
    fn count_parts(&self, caller: &IngressCaller, parts: &[PermittedPart<'_>]) -> Result<(), IngressError> {
        let quotas = self.engine.cluster().quotas();
        let mut services = BTreeSet::new();
        let (first_of_service, further): (Vec<_>, Vec<_>) =
            parts.iter().partition(|&part| services.insert(part.request.service.as_str()));
        for part in first_of_service {
            let counted = quotas.count_request(QuotaSubject::Service(&part.request.service));
            counted.map_err(|exceeded| IngressError::from(exceeded).in_part(part.position, &part.request))?;
        }
        for part in further {
            quotas.charge_request(QuotaSubject::Service(&part.request.service));
        }
        if let Some(identity) = caller.identity() {
            // The request itself has counted once.
            for _ in 1..parts.len() {
                quotas.charge_request(QuotaSubject::Token(&identity.name));
            }
        }
        Ok(())
    }
}

fn permit<'a>(
    routed: &RoutedRequest<'a>,
    ListPath { scope, send }: ListPath<'_>,
    position: u32,
    part: &PartRequest,
) -> Result<PermittedPart<'a>, IngressError> {
    let mut path = InvokePath {
        scope,
        service: part.service.as_str().into(),
        key: Some(part.key.as_str().into()),
        handler: part.handler.as_str().into(),
        send,
    };
    let handler = permit_listed(routed, &mut path)?;

    let mut request = PartRequest {
        service: path.service.into_owned(),
        key: part.key.clone(),
        handler: path.handler.into_owned(),
        input: part.input.clone(),
    };
    if let Some(scope) = scope {
        scope.qualify_request(Some(&mut request.key), None);
    }
    Ok(PermittedPart { position, request, handler })
}
