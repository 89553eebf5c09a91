//! Serves batches. Each item passes the checks of a single request, and has its own result.

mod response;

use std::collections::HashSet;
use std::time::Duration;

use abide_engine::engine::{Delivery, ItemRequest};
use abide_engine::request::InvokeRequest;
use abide_model::batch::{self, BatchItem};
use abide_model::id::Millis;
use abide_model::protocol::Header;
use abide_model::protocol::scope::Scope;
use bytes::Bytes;
use futures_util::future::join_all;
use http::{HeaderMap, Method, header};
use serde_json::value::RawValue;

use self::response::{BatchResponse, ItemOrigin};
use super::answer::BufferedResponse;
use super::body::{RequestBody, UnreadBody};
use super::directory::PublicHandler;
use super::error::IngressError;
use super::invoke::permit_listed;
use super::path::{InvokePath, ListPath};
use super::route::RoutedRequest;
use super::{IngressState, headers, request};
use crate::shares::Reservation;

impl IngressState {
    pub(super) async fn batch(
        &self,
        routed: &RoutedRequest<'_>,
        path: ListPath<'_>,
        body: UnreadBody<impl RequestBody>,
    ) -> Result<BufferedResponse, IngressError> {
        routed.allow(&[Method::POST], "POST")?;
        if routed.head.headers.contains_key(request::IDEMPOTENCY_KEY) {
            return Err(IngressError::KeyOnBatch);
        }
        let mut admission = BatchAdmission {
            state: self,
            routed,
            path,
            execute_at: self.start_time(routed.head.uri.query().unwrap_or_default(), path.send)?,
            retry_age: request::retry_age(&routed.head.headers)?,
            slots: self.request_slots.reservation(body.client),
            admitted: 0,
            headers: Vec::new(),
            held_objects: HashSet::new(),
        };
        let body = self.read_json(routed.head, body).await?;
        let items = batch::parse(&body)?;
        let mut response = BatchResponse::new(items.len(), &self.rejections, &routed.caller);
        let mut requests = Vec::with_capacity(items.len());
        let mut origins = Vec::with_capacity(items.len());
        for (position, mut item) in admission.resolve(items).await.into_iter().enumerate() {
            let metrics = item.handler.as_ref().map_or(&routed.directory.unknown, |&handler| &handler.metrics);
            match item.handler.and_then(|handler| admission.admit(handler, &mut item.request).map(|()| handler)) {
                Ok(handler) => {
                    requests.push(item.request);
                    origins.push(ItemOrigin { position, handler });
                }
                Err(error) => {
                    admission.hold_back_after(&error, item.request.invoke);
                    response.refuse(position, metrics, &error);
                }
            }
        }
        // Flows may take days, and the body holds a share of the budget for uploads.
        drop(body);

        let delivery = if path.send { Delivery::OneWay } else { Delivery::Call };
        self.engine.batch(requests, delivery, |index, outcome| response.answer(&origins[index], outcome)).await;
        Ok(response.finish())
    }
}

/// An item with its stored names, and its handler if the caller may call it.
struct ResolvedItem<'a> {
    request: ItemRequest,
    handler: Result<&'a PublicHandler, IngressError>,
}

/// The state of the checks that the items of one batch share.
struct BatchAdmission<'a> {
    state: &'a IngressState,
    routed: &'a RoutedRequest<'a>,
    path: ListPath<'a>,
    execute_at: Option<Millis>,
    /// The default for items without `retryAgeMs`.
    retry_age: Option<Duration>,
    /// The share of `ingress.requests_max` that the items hold.
    slots: Reservation,
    admitted: usize,
    /// The headers for each handler so far.
    headers: Vec<(&'a PublicHandler, Vec<Header>)>,
    /// The services and keys of the items that the caller may repeat.
    held_objects: HashSet<(String, Option<String>)>,
}

impl<'a> BatchAdmission<'a> {
    async fn resolve(&self, items: Vec<BatchItem<&RawValue>>) -> Vec<ResolvedItem<'a>> {
        let items: Vec<_> = items.into_iter().map(|item| self.resolve_item(item)).collect();
        if items.iter().all(|item| item.handler.is_ok()) {
            return items;
        }
        // An unknown name costs a round trip to a quorum, so all items wait for it together.
        let checks: Vec<_> = items.into_iter().map(|item| self.during_deploy(item)).collect();
        join_all(checks).await
    }

    async fn during_deploy(&self, mut item: ResolvedItem<'a>) -> ResolvedItem<'a> {
        if let Err(error) = item.handler {
            item.handler = Err(Box::pin(error.during_deploy(&self.state.engine, &self.state.directories)).await);
        }
        item
    }

    fn resolve_item(&self, item: BatchItem<&RawValue>) -> ResolvedItem<'a> {
        let mut path = InvokePath {
            scope: self.path.scope,
            service: item.service.into(),
            key: item.key.map(Into::into),
            handler: item.handler.into(),
            send: self.path.send,
        };
        let handler = permit_listed(self.routed, &mut path);
        let invoke = InvokeRequest {
            service: path.service.into_owned(),
            handler: path.handler.into_owned(),
            key: path.key.map(Into::into),
            input: Bytes::copy_from_slice(item.input.map_or("", RawValue::get).as_bytes()),
            headers: Vec::new(),
            idempotency_key: item.idempotency_key,
            execute_at: self.execute_at,
        };
        let retry_age = item.retry_age_ms.map(Duration::from_millis).or(self.retry_age);
        ResolvedItem { request: ItemRequest { invoke, retry_age }, handler }
    }

    /// Checks the limits and quotas, and then adds the headers and the scope.
    fn admit(&mut self, handler: &'a PublicHandler, item: &mut ItemRequest) -> Result<(), IngressError> {
        let RoutedRequest { head, caller, .. } = self.routed;
        // A repeated read is harmless, however old it is.
        item.retry_age = item.retry_age.filter(|_| !handler.reads);
        let invoke = &mut item.invoke;
        request::check_key(invoke.key.as_deref())?;
        request::check_idempotency_key(invoke.idempotency_key.as_ref().map_or(0, String::len))?;
        if let Some(takes) = &handler.takes {
            let no_headers = HeaderMap::new();
            let headers = if invoke.input.is_empty() { &no_headers } else { &head.headers };
            request::check_media(headers, &invoke.input, takes)?;
        }
        if !self.held_objects.is_empty() && self.held_objects.contains(&(invoke.service.clone(), invoke.key.clone())) {
            return Err(IngressError::HeldBack);
        }
        // The request itself has counted for the first item.
        if self.admitted > 0 {
            if !self.slots.grow(1) {
                return Err(IngressError::TooMany);
            }
            self.state.count_request(caller)?;
        }
        let stores = self.path.send || invoke.idempotency_key.is_some() || !handler.is_shared;
        self.state.check_quotas(caller, &invoke.service, stores)?;
        self.admitted += 1;

        invoke.headers = self.headers_for(handler);
        if let Some(scope) = self.path.scope {
            scope.qualify_request(invoke.key.as_mut(), invoke.idempotency_key.as_mut());
        }
        *invoke = self.state.engine.traced(std::mem::take(invoke));
        Ok(())
    }

    /// Keeps later items from overtaking the retry of a refused one.
    fn hold_back_after(&mut self, error: &IngressError, refused: InvokeRequest) {
        let class = error.class();
        if refused.key.is_some() && (class.retryable || class.status.is_server_error()) {
            self.held_objects.insert((refused.service, refused.key));
        }
    }

    fn headers_for(&mut self, handler: &'a PublicHandler) -> Vec<Header> {
        if let Some((_, headers)) = self.headers.iter().find(|(known, _)| std::ptr::eq(*known, handler)) {
            return headers.clone();
        }
        let RoutedRequest { head, caller, .. } = self.routed;
        let cluster = self.state.engine.cluster();
        let mut headers = headers::for_handlers(head, &[handler], self.state.credentials, caller.identity(), cluster);
        // The length is that of the whole batch.
        headers.retain(|header| header.key != header::CONTENT_LENGTH.as_str());
        self.state.authenticator.mask_secrets(&head.headers, &mut headers);
        headers.extend(self.path.scope.map(Scope::header));
        self.headers.push((handler, headers.clone()));
        headers
    }
}
