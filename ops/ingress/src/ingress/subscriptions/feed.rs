//! Opens one subscription with the checks of its single route, and turns its results into events.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use abide_engine::engine::{EvaluationWindow, LiveQuery};
use abide_engine::request::{EngineError, InvokeRequest};
use abide_model::command::{Outcome, OutcomeKind};
use abide_model::protocol::Failure;
use abide_sdk::client::BoxStream;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode, header};
use http_body_util::Empty;
use serde_json::value::RawValue;
use sha2::{Digest as _, Sha256};

use super::event::LiveEvent;
use super::invalid;
use super::list::{ListEntry, SubscriptionKind, SubscriptionRequest};
use super::member::CallerMembership;
use crate::ingress::access::IngressCaller;
use crate::ingress::body::UnreadBody;
use crate::ingress::error::IngressError;
use crate::ingress::invoke::AdmittedRequest;
use crate::ingress::live::{EVENT_STREAM, WatcherSlot};
use crate::ingress::path::{self, IndexPath, IngressRoute, PathError};
use crate::ingress::route::{Observation, RoutedRequest};
use crate::ingress::stream::{Batch, LogReader, ReadError};
use crate::ingress::trace::RequestSpan;
use crate::ingress::watch::CallerWatch;
use crate::ingress::{IngressState, answer, query_token, request};

/// Size of the hash in the tag of a result, in bytes.
const TAG_BYTES: usize = 16;

/// The sender of a list of subscriptions.
pub(super) struct Subscriber {
    state: Arc<IngressState>,
    address: IpAddr,
    caller: IngressCaller,
    head: Parts,
    window: EvaluationWindow,
}

/// An open subscription.
struct Feed {
    id: String,
    source: FeedSource,
    _slot: WatcherSlot,
}

enum FeedSource {
    /// `known` is the tag of the result that the client had before the first event.
    Watch {
        watch: CallerWatch,
        known: Option<String>,
    },
    Query {
        query: Box<LiveQuery>,
        known: Option<String>,
    },
    Stream {
        reader: LogReader,
        has_read: bool,
    },
    Members(CallerMembership),
}

/// The next events of a subscription.
struct FeedOutput {
    events: Bytes,
    /// `None` if the subscription is over.
    rest: Option<Feed>,
}

/// Returns the events of a subscription. It opens when it is first polled, so a slow partition delays no other one.
pub(super) fn events(subscriber: Arc<Subscriber>, entry: ListEntry) -> BoxStream<Bytes> {
    let first = stream::once(Box::pin(subscriber.first_output(entry)));
    Box::pin(first.flat_map(|FeedOutput { events, rest }| stream::iter([events]).chain(stream::unfold(rest, next))))
}

async fn next(feed: Option<Feed>) -> Option<(Bytes, Option<Feed>)> {
    let feed = feed?;
    let id = feed.id.clone();
    let FeedOutput { events, rest } = feed.read().await.unwrap_or_else(|error| failed(&id, &error));
    Some((events, rest))
}

/// Returns the head of a GET for events, with the other headers of `request`.
pub(super) fn head_for_events(request: &Parts) -> Parts {
    let mut head = request.clone();
    head.method = Method::GET;
    head.headers.remove(header::CONTENT_ENCODING);
    head.headers.insert(header::ACCEPT, HeaderValue::from_static(EVENT_STREAM));
    head
}

impl Subscriber {
    pub(super) fn new(state: Arc<IngressState>, address: IpAddr, routed: &RoutedRequest<'_>) -> Self {
        let head = head_for_events(routed.head);
        Self { state, address, caller: routed.caller.clone(), head, window: EvaluationWindow::default() }
    }

    async fn first_output(self: Arc<Self>, entry: ListEntry) -> FeedOutput {
        self.open(&entry).await.unwrap_or_else(|error| {
            if let ReadError::Ingress(error) = &error
                && let Some(rejection) = error.class().rejection
            {
                self.state.rejections.count(rejection);
            }
            failed(&entry.id, &error)
        })
    }

    /// Opens the subscription, and records it as a request of its handler.
    async fn open(&self, entry: &ListEntry) -> Result<FeedOutput, ReadError> {
        let begun = Instant::now();
        let slot = self.state.watcher_slot(self.address, &self.caller)?;
        let SubscriptionRequest { path, kind } = entry.request()?;
        let mut head = self.head.clone();
        head.uri = path;
        let directory = self.state.directories.now();
        let routed = RoutedRequest { directory: &directory, head: &head, caller: self.caller.clone() };
        let mut observed = Observation { metrics: &directory.unknown, span: RequestSpan::default() };
        let output = match self.source(&routed, kind, &mut observed).await {
            Ok(mut source) => {
                source.set_window(self.window.clone());
                Feed { id: entry.id.clone(), source, _slot: slot }.read().await
            }
            Err(ReadError::Handler(failure)) => Err(ReadError::Handler(failure)),
            Err(ReadError::Ingress(error)) => {
                Err(error.during_deploy(&self.state.engine, &self.state.directories).await.into())
            }
        };
        let status = output.as_ref().err().map_or(StatusCode::OK, status_of);
        observed.metrics.answered(status.as_u16(), begun.elapsed());
        output
    }

    async fn source<'a>(
        &self,
        routed: &RoutedRequest<'a>,
        kind: SubscriptionKind,
        observed: &mut Observation<'a>,
    ) -> Result<FeedSource, ReadError> {
        let state = &self.state;
        request::check_head(routed.head)?;
        state.count_request(&routed.caller)?;
        let route = path::parse(routed.head.uri.path(), |service| routed.directory.kind(service));
        if routed.caller.is_visitor() {
            // A member needs a token, whatever its handler allows.
            let open_route = route.as_ref().ok().filter(|_| !matches!(kind, SubscriptionKind::Join { .. }));
            state.admit_visitor(routed.directory, open_route, Some(0))?;
        }
        if let Err(PathError::UnknownService(service)) = &route {
            routed.caller.check_service(service).map_err(IngressError::from)?;
        }
        let path = match route.map_err(IngressError::from)? {
            IngressRoute::Index(path) => {
                observed.metrics = &routed.directory.index_queries;
                return Ok(self.query_source(routed, path, kind).await?);
            }
            _ if routed.head.uri.query().is_some() => {
                return Err(IngressError::BadPath("only the path of an index takes a query").into());
            }
            IngressRoute::Invoke(path) if !path.send => path,
            _ => {
                return Err(IngressError::BadPath("expected /{object}/{key}/{read handler} or /restate/index/…").into());
            }
        };
        let body = UnreadBody { client: self.address, body: Empty::<Bytes>::new(), waits: false };
        let AdmittedRequest { handler, invoke, .. } = state.admit(routed, path, body, observed).await?;
        match kind {
            SubscriptionKind::Watch { argument, known } => {
                let watch = state.subscribe_to_handler(routed, handler, InvokeRequest { input: argument, ..invoke })?;
                Ok(FeedSource::Watch { watch, known })
            }
            SubscriptionKind::Stream(position) if handler.is_stream => {
                let reader = state.log_reader(&routed.caller, routed.head, invoke, position)?;
                Ok(FeedSource::Stream { reader, has_read: false })
            }
            SubscriptionKind::Stream(_) => {
                Err(invalid("the handler returns no log; use `watch` instead of `stream`").into())
            }
            SubscriptionKind::Join { argument, member } => {
                let membership = state.join(routed, InvokeRequest { input: argument, ..invoke }, member).await?;
                Ok(FeedSource::Members(membership))
            }
        }
    }

    async fn query_source(
        &self,
        routed: &RoutedRequest<'_>,
        path: IndexPath<'_>,
        kind: SubscriptionKind,
    ) -> Result<FeedSource, IngressError> {
        // All subscriptions have the request's caller, so a token in one path would be ignored.
        query_token::refuse(routed.head)?;
        match kind {
            SubscriptionKind::Watch { argument, known } if argument.is_empty() => {
                Ok(FeedSource::Query { query: Box::new(self.state.subscribe_to_index(routed, path).await?), known })
            }
            SubscriptionKind::Watch { .. } => Err(invalid("an index takes no `argument`; add its query to the path")),
            SubscriptionKind::Stream(_) => Err(invalid("an index is no log; use `watch` instead of `stream`")),
            SubscriptionKind::Join { .. } => Err(invalid("an index has no members; use `watch` instead of `join`")),
        }
    }
}

impl FeedSource {
    fn set_window(&mut self, window: EvaluationWindow) {
        match self {
            Self::Watch { watch, .. } => watch.subscription.set_window(window),
            Self::Query { query, .. } => query.set_window(window),
            Self::Stream { reader, .. } => reader.watch.subscription.set_window(window),
            // The handler's results are small.
            Self::Members(_) => {}
        }
    }
}

impl Feed {
    async fn read(mut self) -> Result<FeedOutput, ReadError> {
        match &mut self.source {
            FeedSource::Watch { watch, known } => {
                let outcome = watch.next().await.map_err(|it| IngressError::from(EngineError::from(it)))?;
                let events = result_event(&self.id, &outcome, known.take().as_deref())?;
                Ok(FeedOutput { events, rest: Some(self) })
            }
            FeedSource::Query { query, known } => {
                let outcome = Outcome::success(query.next().await.map_err(IngressError::from)?);
                let events = result_event(&self.id, &outcome, known.take().as_deref())?;
                Ok(FeedOutput { events, rest: Some(self) })
            }
            FeedSource::Stream { reader, has_read } => {
                // The first batch is sent even if it is empty, because it gives the client an offset.
                let batch = if *has_read { reader.read_more().await? } else { reader.read().await? };
                *has_read = true;
                let events = batch_events(&self.id, &batch)?;
                Ok(FeedOutput { events, rest: (!batch.is_last).then_some(self) })
            }
            FeedSource::Members(membership) => {
                let events = membership.next_event(&self.id).await?;
                Ok(FeedOutput { events, rest: Some(self) })
            }
        }
    }
}

fn result_event(id: &str, outcome: &Outcome, known: Option<&str>) -> Result<Bytes, ReadError> {
    let json = match &outcome.kind {
        Some(OutcomeKind::Failure(failure)) => Bytes::from(answer::failure_json(failure)),
        Some(OutcomeKind::Success(value)) if !value.is_empty() => value.clone(),
        _ => Bytes::from_static(b"null"),
    };
    let is_failure = matches!(outcome.kind, Some(OutcomeKind::Failure(_)));
    let hash = Sha256::new().chain_update([u8::from(is_failure)]).chain_update(&json).finalize();
    let resume = URL_SAFE_NO_PAD.encode(&hash[..TAG_BYTES]);
    let event = if known == Some(resume.as_str()) {
        LiveEvent::Unchanged { id }
    } else if is_failure {
        LiveEvent::Failure { id, resume: &resume, error: raw(&json)? }
    } else {
        LiveEvent::Value { id, resume: &resume, value: raw(&json)? }
    };
    Ok(event.encode())
}

fn batch_events(id: &str, batch: &Batch) -> Result<Bytes, ReadError> {
    let resume = batch.next.to_string();
    let entries = raw(&batch.entries)?;
    let events = LiveEvent::Entries { id, resume: &resume, entries, up_to_date: batch.is_at_tail }.encode();
    if !batch.is_last {
        return Ok(events);
    }
    let end = LiveEvent::End { id }.encode();
    Ok(Bytes::from([&events[..], &end[..]].concat()))
}

/// Refuses other bytes than JSON, because they would break the events of the other subscriptions.
fn raw(json: &[u8]) -> Result<&RawValue, ReadError> {
    serde_json::from_slice(json).map_err(|error| ReadError::Handler(Failure::new(500, format!("not JSON: {error}"))))
}

fn failed(id: &str, error: &ReadError) -> FeedOutput {
    let status = status_of(error).as_u16();
    let (json, retry_after) = match error {
        ReadError::Handler(failure) => (answer::failure_json(failure), None),
        ReadError::Ingress(error) => (answer::refusal_json(error), error.retry_after()),
    };
    let error = serde_json::from_slice(&json).expect("the body of an error is JSON");
    FeedOutput { events: LiveEvent::Error { id, status, retry_after, error }.encode(), rest: None }
}

fn status_of(error: &ReadError) -> StatusCode {
    match error {
        ReadError::Handler(failure) => answer::status_of(failure.code),
        ReadError::Ingress(error) => error.class().status,
    }
}
