//! Serves a log with the read side of the Durable Streams protocol, in its JSON mode.
//!
//! An offset is the log's creation time and an index. Both are replicated state, so every node accepts the offsets of
//! every other. A log that has no rows yet has the time 0, and such offsets stay valid once it has.
//!
//! After a restore, new entries reuse the indices of lost ones. Their offsets also name the restore
//! (`LogPage::epoch_at`).

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use abide_engine::delay;
use abide_engine::request::{EngineError, InvokeRequest};
use abide_model::command::OutcomeKind;
use abide_model::id::Millis;
use abide_model::protocol::Failure;
use abide_sdk::LogPage;
use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, stream};
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode, header};
use serde_json::json;
use serde_json::value::RawValue;

use super::IngressState;
use super::access::IngressCaller;
use super::answer::{self, BufferedResponse};
use super::error::{IngressError, invalid};
use super::live::{self, BufferedOnly, KEEP_ALIVE, KEEP_ALIVE_INTERVAL, LiveClient, Waited};
use super::watch::CallerWatch;

/// Time for which a long poll waits. It is below the usual timeouts of proxies.
const LONG_POLL_TIME: Duration = Duration::from_secs(20);
/// The protocol's cursors count intervals of 20 s since 2024-10-09, in ms.
const CURSOR_EPOCH_MS: u64 = 1_728_432_000_000;
const CURSOR_INTERVAL_MS: u64 = 20_000;
/// Most intervals by which a cursor jumps ahead of the client's.
const CURSOR_JUMP_MAX: u64 = 180;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Offset {
    created_at: u64,
    index: u64,
    /// The restore after which the previous entry was written, or 0.
    epoch: u64,
}

impl fmt::Display for Offset {
    /// The numbers are padded, because clients compare offsets as text.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:015}_{:020}", self.created_at, self.index)?;
        if self.epoch == 0 { Ok(()) } else { write!(f, "_{:015}", self.epoch) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Position {
    Oldest,
    Tail,
    At(Offset),
}

impl Position {
    pub(super) fn parse(text: &str) -> Result<Self, IngressError> {
        let offset = || {
            let (created_at, rest) = text.split_once('_')?;
            let (index, epoch) = rest.split_once('_').unwrap_or((rest, "0"));
            Some(Self::At(Offset {
                created_at: created_at.parse().ok()?,
                index: index.parse().ok()?,
                epoch: epoch.parse().ok()?,
            }))
        };
        match text {
            "-1" => Ok(Self::Oldest),
            "now" => Ok(Self::Tail),
            _ => offset()
                .ok_or_else(|| invalid("bad offset: use `-1`, `now`, or the `Stream-Next-Offset` of a response")),
        }
    }

    /// Returns the argument of the handler.
    fn input(self) -> Bytes {
        let index = match self {
            Self::Oldest => 0,
            Self::Tail => u64::MAX,
            Self::At(offset) => offset.index,
        };
        index.to_string().into()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadMode {
    CatchUp,
    LongPoll,
    Events,
}

/// Entries that follow a reader's position.
pub(super) struct Batch {
    /// A JSON array.
    pub(super) entries: Vec<u8>,
    start: u64,
    pub(super) next: Offset,
    pub(super) is_at_tail: bool,
    /// Whether no entry will ever follow.
    pub(super) is_last: bool,
}

impl Batch {
    fn is_empty(&self) -> bool {
        self.start == self.next.index
    }
}

pub(super) enum ReadError {
    Handler(Failure),
    Ingress(IngressError),
}

impl From<IngressError> for ReadError {
    fn from(error: IngressError) -> Self {
        Self::Ingress(error)
    }
}

impl ReadError {
    fn respond(self) -> Result<BufferedResponse, IngressError> {
        match self {
            Self::Handler(failure) => Ok(answer::failure(&failure)),
            Self::Ingress(error) => Err(error),
        }
    }
}

pub(super) struct LogReader {
    pub(super) watch: CallerWatch,
    position: Position,
}

impl LogReader {
    /// Returns the batch at the position. It is empty only at the tail.
    pub(super) async fn read(&mut self) -> Result<Batch, ReadError> {
        let outcome =
            self.watch.next().await.map_err(|refusal| ReadError::Ingress(EngineError::from(refusal).into()))?;
        let json = match outcome.kind {
            Some(OutcomeKind::Failure(failure)) => return Err(ReadError::Handler(failure)),
            Some(OutcomeKind::Success(json)) => json,
            None => Bytes::new(),
        };
        let malformed = |error: serde_json::Error| ReadError::Handler(Failure::new(500, format!("not a log: {error}")));
        let page: LogPage<&RawValue> = serde_json::from_slice(&json).map_err(malformed)?;
        if let Position::At(offset) = self.position {
            check_offset(offset, &page).map_err(ReadError::Ingress)?;
        }
        let index = page.start + page.entries.len() as u64;
        let next = Offset { created_at: page.created_at, index, epoch: page.epoch_at(index) };
        self.position = Position::At(next);
        self.watch.subscription.set_input(self.position.input());
        let entries = serde_json::to_vec(&page.entries).map_err(malformed)?;
        let is_at_tail = next.index == page.end;
        Ok(Batch { entries, start: page.start, next, is_at_tail, is_last: is_at_tail && page.closed })
    }

    /// Waits for entries, or for the end of the log.
    pub(super) async fn read_more(&mut self) -> Result<Batch, ReadError> {
        loop {
            let batch = self.read().await?;
            if !batch.is_empty() || batch.is_last {
                return Ok(batch);
            }
        }
    }
}

fn check_offset(offset: Offset, page: &LogPage<&RawValue>) -> Result<(), IngressError> {
    let is_same_log = [0, page.created_at].contains(&offset.created_at);
    if is_same_log && offset.epoch != page.epoch_at(offset.index) {
        Err(IngressError::OffsetGone("entries before this offset were lost in a restore"))
    } else if !is_same_log || offset.index > page.end {
        Err(IngressError::OffsetGone("the log of this offset was replaced or has expired"))
    } else if offset.index < page.start {
        Err(IngressError::OffsetGone("the entries at this offset were trimmed"))
    } else {
        Ok(())
    }
}

impl IngressState {
    pub(super) fn log_reader(
        &self,
        caller: &IngressCaller,
        head: &Parts,
        invoke: InvokeRequest,
        position: Position,
    ) -> Result<LogReader, IngressError> {
        let watch = self.subscribe(caller, head, InvokeRequest { input: position.input(), ..invoke })?;
        Ok(LogReader { watch, position })
    }

    pub(super) async fn read_stream(
        &self,
        client: IpAddr,
        caller: &IngressCaller,
        head: &Parts,
        invoke: InvokeRequest,
    ) -> Result<BufferedResponse, IngressError> {
        let (mode, position) = parse(head)?;
        let live = (mode != ReadMode::CatchUp).then(|| self.live_client(client, head, caller)).transpose()?;
        let mut reader = self.log_reader(caller, head, invoke, position)?;
        let mut batch = match reader.read().await {
            Ok(batch) => batch,
            Err(error) => return error.respond(),
        };
        let Some(mut live) = live else { return Ok(tagged(head, position, StatusCode::OK, batch)) };
        if mode == ReadMode::Events {
            let cursor = cursor(head, self.engine.clock());
            let first = events(&batch, cursor);
            let rest = (!batch.is_last).then_some((live, reader));
            return Ok(self.respond_live(
                caller.event_account(client),
                stream::iter([first]).chain(stream::unfold(rest, move |rest| next_events(rest, cursor))),
            ));
        }
        if batch.is_empty() && !batch.is_last {
            match live.wait(LONG_POLL_TIME, reader.read_more()).await {
                Waited::Ready(Ok(more)) => batch = more,
                Waited::Ready(Err(error)) => return error.respond(),
                Waited::TimedOut | Waited::Ended => {}
            }
        }
        let status = if batch.is_empty() { StatusCode::NO_CONTENT } else { StatusCode::OK };
        let mut answer = tagged(head, position, status, batch);
        answer.headers_mut().insert("stream-cursor", cursor(head, self.engine.clock()).into());
        Ok(answer)
    }
}

fn parse(head: &Parts) -> Result<(ReadMode, Position), IngressError> {
    if head.method == Method::HEAD {
        return Ok((ReadMode::CatchUp, Position::Tail));
    }
    let query = head.uri.query().unwrap_or_default();
    delay::check_spelling(query, &["offset", "live"]).map_err(|error| invalid(error.to_string()))?;
    let mode = match delay::parameter(query, "live").as_deref() {
        None => ReadMode::CatchUp,
        Some("long-poll") => ReadMode::LongPoll,
        Some("sse") if head.extensions.get::<BufferedOnly>().is_some() => {
            return Err(invalid("`live=sse` needs the node's own port, or a mounted `Ingress::live`"));
        }
        Some("sse") => ReadMode::Events,
        Some(_) => return Err(invalid("`live` must be `long-poll` or `sse`")),
    };
    // A browser's `EventSource` reconnects with its first URL, and names its position in this header.
    let resumed =
        head.headers.get("last-event-id").and_then(|id| id.to_str().ok()).filter(|_| mode == ReadMode::Events);
    match resumed.map(Into::into).or_else(|| delay::parameter(query, "offset")) {
        Some(offset) => Ok((mode, Position::parse(&offset)?)),
        None if mode == ReadMode::CatchUp => Ok((mode, Position::Oldest)),
        None => Err(invalid("`live` needs an `offset`; use `-1` for the oldest entry, or `now`")),
    }
}

/// Responds with an `ETag`, unless the request's position moves with the log.
fn tagged(head: &Parts, position: Position, status: StatusCode, batch: Batch) -> BufferedResponse {
    if position == Position::Tail {
        return respond(status, batch);
    }
    let tag = format!("\"{}:{}:{}\"", batch.start, batch.next, u8::from(batch.is_at_tail) + u8::from(batch.is_last));
    let known = head.headers.get(header::IF_NONE_MATCH).and_then(|tags| tags.to_str().ok());
    let is_known = known.is_some_and(|tags| tags.split(',').any(|known| known.trim().trim_start_matches("W/") == tag));
    // A long poll without entries keeps its 204, which clients expect after a timeout.
    let is_unmodified = is_known && status == StatusCode::OK;
    let mut answer = respond(if is_unmodified { StatusCode::NOT_MODIFIED } else { status }, batch);
    answer.headers_mut().insert(header::ETAG, HeaderValue::try_from(tag).expect("digits and punctuation"));
    answer
}

fn respond(status: StatusCode, batch: Batch) -> BufferedResponse {
    let mut answer = if status == StatusCode::OK { answer::json(status, batch.entries) } else { answer::empty(status) };
    let headers = answer.headers_mut();
    headers.insert("stream-next-offset", HeaderValue::try_from(batch.next.to_string()).expect("digits and `_`"));
    for (name, is_set) in [("stream-up-to-date", batch.is_at_tail), ("stream-closed", batch.is_last)] {
        if is_set {
            headers.insert(name, HeaderValue::from_static("true"));
        }
    }
    answer
}

/// Returns a cursor above the client's, so that a cache cannot answer its next request with this response.
fn cursor(head: &Parts, now: Millis) -> u64 {
    let interval = now.0.saturating_sub(CURSOR_EPOCH_MS) / CURSOR_INTERVAL_MS;
    let given =
        delay::parameter(head.uri.query().unwrap_or_default(), "cursor").and_then(|given| given.parse::<u64>().ok());
    given.filter(|given| *given >= interval).map_or(interval, |given| given.saturating_add(1 + now.0 % CURSOR_JUMP_MAX))
}

type EventReader = Option<(LiveClient, LogReader)>;

async fn next_events(reading: EventReader, cursor: u64) -> Option<(Bytes, EventReader)> {
    let (mut client, mut reader) = reading?;
    match client.wait(KEEP_ALIVE_INTERVAL, reader.read_more()).await {
        // After an error the client reconnects, and then gets its status.
        Waited::Ready(batch) => {
            batch.ok().map(|batch| (events(&batch, cursor), (!batch.is_last).then_some((client, reader))))
        }
        Waited::TimedOut => Some((KEEP_ALIVE, Some((client, reader)))),
        Waited::Ended => None,
    }
}

fn events(batch: &Batch, cursor: u64) -> Bytes {
    let mut out = BytesMut::new();
    if !batch.is_empty() {
        live::put_event(&mut out, &format!("event: data\nid: {}\n", batch.next), &batch.entries);
    }
    let mut control = json!({ "streamNextOffset": batch.next.to_string(), "streamCursor": cursor.to_string() });
    for (name, is_set) in [("upToDate", batch.is_at_tail), ("streamClosed", batch.is_last)] {
        if is_set {
            control[name] = true.into();
        }
    }
    live::put_event(&mut out, &format!("event: control\nid: {}\n", batch.next), control.to_string().as_bytes());
    out.freeze()
}
