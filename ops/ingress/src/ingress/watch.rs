//! Serves the results of a read handler as server-sent events.

use std::borrow::Cow;

use abide_engine::delay;
use abide_engine::engine::Subscription;
use abide_engine::request::{EngineError, InvokeRequest};
use abide_host::port::Refusal;
use abide_host::watched;
use abide_model::command::{Outcome, OutcomeKind};
use abide_model::protocol::{Header, sharing};
use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, stream};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, header};

use super::access::IngressCaller;
use super::answer::{self, BufferedResponse};
use super::directory::PublicHandler;
use super::error::IngressError;
use super::live::{self, BufferedOnly, EVENT_STREAM, KEEP_ALIVE, KEEP_ALIVE_INTERVAL, LiveClient, Waited};
use super::route::RoutedRequest;
use super::{IngressState, headers, query_token, request};

/// The query parameter for the argument, because a browser's `EventSource` sends no body.
const ARGUMENT: &str = "argument";

const JSON: &str = "application/json";

/// Number of characters of an unknown parameter that its refusal quotes.
const NAME_CHARS_SHOWN: usize = 20;

/// Headers that describe the browser, the connection or the single request. A watched handler does not receive them.
const IGNORED_HEADERS: [&str; 18] = [
    "accept",
    "accept-encoding",
    "cache-control",
    "content-length",
    "content-type",
    "dnt",
    "forwarded",
    "if-none-match",
    "last-event-id",
    "pragma",
    "priority",
    "referer",
    "te",
    "traceparent",
    "tracestate",
    "user-agent",
    "x-real-ip",
    "x-request-id",
];
const IGNORED_PREFIXES: [&str; 2] = ["sec-", "x-forwarded-"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ResponseMode {
    Single,
    Watch,
    Stream,
}

impl ResponseMode {
    /// A client of a handler that cannot be watched gets JSON.
    pub(super) fn of(head: &Parts, handler: &PublicHandler, send: bool) -> Self {
        let is_watchable = handler.reads || handler.is_watchable_turn;
        if send || !(is_watchable || head.method == Method::GET) {
            return Self::Single;
        }
        let has_argument = delay::parameter(head.uri.query().unwrap_or_default(), ARGUMENT).is_some();
        if handler.is_stream && head.method != Method::POST && !has_argument {
            Self::Stream
        } else if wants_events(head) && (has_argument || is_watchable) {
            Self::Watch
        } else {
            Self::Single
        }
    }
}

/// Returns whether the response should be server-sent events. A client that also accepts JSON gets JSON.
pub(super) fn wants_events(head: &Parts) -> bool {
    let accepts = |wanted: &str| {
        let ranges =
            head.headers.get_all(header::ACCEPT).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
        let mut types = ranges.filter_map(|range| range.split(|byte| *byte == b';').next());
        types.any(|media_type| media_type.trim_ascii().eq_ignore_ascii_case(wanted.as_bytes()))
    };
    accepts(EVENT_STREAM) && !accepts(JSON) && head.extensions.get::<BufferedOnly>().is_none()
}

/// Takes the handler's argument from the query, if that has one.
pub(super) fn apply_argument(head: &Parts, invoke: &mut InvokeRequest) -> Result<(), IngressError> {
    let Some(query) = head.uri.query() else { return Ok(()) };
    delay::check_spelling(query, &[ARGUMENT]).map_err(|error| EngineError::Invalid { reason: error.to_string() })?;
    let Some(argument) = delay::parameter(query, ARGUMENT) else { return Ok(()) };
    if !invoke.input.is_empty() {
        return Err(EngineError::Invalid { reason: format!("`{ARGUMENT}` and a body exclude each other") }.into());
    }
    invoke.input = request::json(argument.into_owned().into())?;
    Ok(())
}

/// Returns whether a GET of a deployment's shared turn has its input in the query. Such a handler may also read its own
/// parameter of that name, so any value that cannot be its input is left to it.
pub(super) fn has_argument_of_turn(head: &Parts, handler: &PublicHandler) -> bool {
    let is_json = |argument: Cow<'_, str>| request::json(argument.into_owned().into()).is_ok();
    handler.is_watchable_turn
        && head.method == Method::GET
        && handler.takes.as_ref().is_some_and(|takes| takes.takes(Some(JSON), false))
        && delay::parameter(head.uri.query().unwrap_or_default(), ARGUMENT).is_some_and(is_json)
}

/// Refuses an argument that a deployment's handler does not take, and a missing one that it requires.
fn check_argument(handler: &PublicHandler, argument: &Bytes) -> Result<(), IngressError> {
    let Some(takes) = handler.takes.as_ref().filter(|_| handler.is_watchable_turn) else { return Ok(()) };
    let mut headers = HeaderMap::new();
    if !argument.is_empty() {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(JSON));
    }
    request::check_media(&headers, argument, takes)
}

/// A deployment may read the parameter from its path header, so the request is not refused.
pub(super) fn warn_of_ignored_argument(head: &Parts, handler: &PublicHandler, invoke: &InvokeRequest) {
    if invoke.input.is_empty() && delay::parameter(head.uri.query().unwrap_or_default(), ARGUMENT).is_some() {
        handler.argument_warning.call_once(|| {
            tracing::warn!(
                target: "abide_node::ingress::watch",
                service = invoke.service,
                handler = invoke.handler,
                "`?argument=` is not the input of a deployment's handler; send the input as the body of a POST"
            );
        });
    }
}

fn check_parameters(head: &Parts) -> Result<(), IngressError> {
    let pairs = head.uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
    let mut names = pairs.map(|pair| pair.split_once('=').map_or(pair, |(name, _)| name));
    let Some(unknown) = names.find(|name| *name != ARGUMENT && *name != query_token::PARAMETER) else { return Ok(()) };
    // A parameter without a name may be a token.
    let shown: String = unknown.chars().take(NAME_CHARS_SHOWN).collect();
    let reason = format!("unknown parameter `{shown}`; a watch takes `{ARGUMENT}` and `{}`", query_token::PARAMETER);
    Err(EngineError::Invalid { reason }.into())
}

fn remove_ignored(headers: &mut Vec<Header>) {
    headers.retain(|Header { key, .. }| {
        !IGNORED_HEADERS.contains(&key.as_str()) && !IGNORED_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
    });
}

/// Removes the headers that a watched handler does not receive.
pub(super) fn clean_headers(head: &Parts, headers: &mut Vec<Header>) {
    remove_ignored(headers);
    headers::remove_query(headers);
    if let Some(token) = query_token::find(head) {
        // Some proxies copy the URL into a header. Reserved headers stay, because they identify the caller.
        headers.retain(|header| sharing::is_reserved(&header.key) || !header.value.contains(&*token));
    }
}

/// The results of a watch, as its caller may see them.
pub(super) struct CallerWatch {
    pub(super) subscription: Subscription,
    caller: IngressCaller,
}

impl CallerWatch {
    pub(super) async fn next(&mut self) -> Result<Outcome, Refusal> {
        let mut outcome = self.subscription.next().await?;
        self.caller.conceal(&mut outcome);
        Ok(outcome)
    }
}

impl IngressState {
    /// Starts the watch behind any kind of open response. The handler receives neither the query nor its token.
    pub(super) fn subscribe(
        &self,
        caller: &IngressCaller,
        head: &Parts,
        mut invoke: InvokeRequest,
    ) -> Result<CallerWatch, IngressError> {
        clean_headers(head, &mut invoke.headers);
        Ok(CallerWatch { subscription: self.engine.watch(invoke)?, caller: caller.clone() })
    }

    /// Like [`Self::subscribe`], for a handler that may belong to a deployment.
    pub(super) fn subscribe_to_handler(
        &self,
        routed: &RoutedRequest<'_>,
        handler: &PublicHandler,
        invoke: InvokeRequest,
    ) -> Result<CallerWatch, IngressError> {
        check_argument(handler, &invoke.input)?;
        let deployed_service = handler.is_deployed.then(|| invoke.service.clone());
        let watch = self.subscribe(&routed.caller, routed.head, invoke)?;
        // The watch ends with later changes, but the checks of this request may precede an earlier one.
        match deployed_service {
            Some(service) if !std::ptr::eq(routed.directory, &*self.directories.now()) => {
                Err(EngineError::from(watched::replaced(&service)).into())
            }
            _ => Ok(watch),
        }
    }

    pub(super) async fn watch(
        &self,
        client: LiveClient,
        routed: &RoutedRequest<'_>,
        handler: &PublicHandler,
        mut invoke: InvokeRequest,
    ) -> Result<BufferedResponse, IngressError> {
        check_parameters(routed.head)?;
        apply_argument(routed.head, &mut invoke)?;
        let mut subscription = self.subscribe_to_handler(routed, handler, invoke)?;
        // A refusal of the first evaluation can still get its own status.
        let first = event(&subscription.next().await.map_err(EngineError::from)?);
        Ok(self.respond_live(client.account, stream::iter([first]).chain(stream::unfold((client, subscription), next))))
    }
}

async fn next((mut client, mut subscription): (LiveClient, CallerWatch)) -> Option<(Bytes, (LiveClient, CallerWatch))> {
    let bytes = match client.wait(KEEP_ALIVE_INTERVAL, subscription.next()).await {
        Waited::Ready(outcome) => event(&outcome.ok()?),
        Waited::TimedOut => KEEP_ALIVE,
        Waited::Ended => return None,
    };
    Some((bytes, (client, subscription)))
}

fn event(outcome: &Outcome) -> Bytes {
    let mut out = BytesMut::new();
    match &outcome.kind {
        // Browsers use the name `error` for broken connections.
        Some(OutcomeKind::Failure(failure)) => {
            live::put_event(&mut out, "event: failure\n", &answer::failure_json(failure))
        }
        Some(OutcomeKind::Success(value)) if !value.is_empty() => live::put_event(&mut out, "", value),
        _ => live::put_event(&mut out, "", b"null"),
    }
    out.freeze()
}
