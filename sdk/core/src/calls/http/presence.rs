//! Keeps a member in its room over HTTP.
//!
//! One task per member reads the events of its connection, and sends its values as separate requests. That task joins
//! again with the same secret after an outage, so the member keeps its id.

mod connection;

use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use http_body_util::Full;
use hyper::header::CONTENT_TYPE;
use hyper::http::request::Builder;
use hyper::{Method, Request};
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::connection::{RoomConnection, Roster};
use super::events::{self, RECONNECT_PAUSE};
use super::{HttpTransport, path, rejected, with_headers};
use crate::transport::{BoxStream, JoinedRoom, OutgoingRequest, TransportError};

/// Shortest time between two values, which makes at most 30 a second.
const VALUE_INTERVAL: Duration = Duration::from_millis(34);
/// Time after which an unchanged value is sent again. A node removes a member after 30 s without one.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
/// Time after which a value without a response is sent again, to the next node.
const SET_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest pause between two attempts. It stays below the 5 s for which a room keeps a member without a connection.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The JSON of all members, or the error that has ended the membership.
type ListResult = Result<Bytes, TransportError>;

#[derive(Clone)]
struct NumberedValue {
    /// A node keeps the value with the highest number, so requests may overtake each other.
    sequence: u64,
    json: Bytes,
}

#[derive(Serialize)]
struct JoinBody<'a> {
    subscriptions: [JoinSubscription<'a>; 1],
}

#[derive(Serialize)]
struct JoinSubscription<'a> {
    id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    argument: Option<&'a RawValue>,
    #[serde(flatten)]
    member: MemberFields<'a>,
}

/// The body of a request that sets a value. A subscription has the same fields.
#[derive(Serialize)]
struct MemberFields<'a> {
    join: String,
    secret: &'a str,
    sequence: u64,
    value: &'a RawValue,
}

struct HttpMember {
    transport: HttpTransport,
    request: OutgoingRequest,
    /// Proves to every node that a request comes from this member.
    secret: String,
    newest: watch::Sender<NumberedValue>,
}

pub(super) async fn join(
    transport: HttpTransport,
    request: OutgoingRequest,
    value: Bytes,
) -> Result<JoinedRoom, TransportError> {
    let newest = watch::Sender::new(NumberedValue { sequence: 0, json: value });
    let member = HttpMember { transport, request, secret: random_secret(), newest: newest.clone() };
    let connection = member.connect(Roster::default()).await?;
    let id = connection.own_id().to_owned();

    let (lists, reader) = watch::channel(Ok(connection.list()));
    tokio::spawn(async move {
        tokio::select! {
            () = lists.closed() => {}
            error = member.stay(connection, &lists) => {
                lists.send_modify(|list| *list = Err(error));
            }
        }
    });

    let set = move |json: Bytes| {
        newest.send_modify(|value| *value = NumberedValue { sequence: value.sequence + 1, json });
    };
    Ok(JoinedRoom { id, set: Box::new(set), lists: newest_lists(reader) })
}

impl HttpMember {
    /// Joins with the newest value, and waits for the first list.
    async fn connect(&self, roster: Roster) -> Result<RoomConnection, TransportError> {
        let value = self.newest.borrow().clone();
        let input = &self.request.input;
        let argument = if input.is_empty() { None } else { Some(raw_json(input)?) };
        let subscription = JoinSubscription { id: "1", argument, member: self.fields(&value)? };
        let body = to_body(&JoinBody { subscriptions: [subscription] });

        let events = events::open(&self.transport, self.post("live"), body, "presence").await?;
        RoomConnection::start(events, roster).await
    }

    /// Serves one connection after another. Returns the refusal that ends the membership.
    async fn stay(&self, mut connection: RoomConnection, lists: &watch::Sender<ListResult>) -> TransportError {
        loop {
            let error = tokio::select! {
                error = publish_lists(&mut connection, lists) => error,
                error = self.send_values() => error,
            };
            if !events::is_transient(&error) {
                return error;
            }

            connection = match self.reconnect(connection.into_roster()).await {
                Ok(connection) => connection,
                Err(refusal) => return refusal,
            };
        }
    }

    /// Retries without a limit, because a program cannot notice the end of a room that it does not read.
    async fn reconnect(&self, roster: Roster) -> Result<RoomConnection, TransportError> {
        let mut pause = RECONNECT_PAUSE;
        loop {
            sleep(pause).await;
            match self.connect(roster.clone()).await {
                Err(error) if events::is_transient(&error) => pause = PAUSE_MAX.min(2 * pause),
                connected => return connected,
            }
        }
    }

    /// Sends each newest value, one request at a time. Returns a refusal, or a transient error if the member must join
    /// again.
    async fn send_values(&self) -> TransportError {
        let mut newest = self.newest.subscribe();
        // The value may have changed while the member was joining.
        if newest.borrow().sequence > 0 {
            newest.mark_changed();
        }

        loop {
            // A timeout sends the same value again, which renews the lease.
            let _ = timeout(RENEWAL_INTERVAL, newest.changed()).await;
            let started = Instant::now();

            if let Err(error) = self.send_newest(&mut newest).await {
                return error;
            }
            sleep_until(started + VALUE_INTERVAL).await;
        }
    }

    /// Retries until a node has accepted or refused a value. Each attempt takes the newest one.
    async fn send_newest(&self, newest: &mut watch::Receiver<NumberedValue>) -> Result<(), TransportError> {
        let mut pause = RECONNECT_PAUSE;
        loop {
            let value = newest.borrow_and_update().clone();
            match self.send(&value).await {
                Err(error) if events::is_transient(&error) => {}
                // The room has lost the member. That is no refusal, so the caller joins again.
                Err(TransportError::NotFound { message }) => {
                    return Err(TransportError::OutcomeUnknown { id: None, message });
                }
                sent => return sent,
            }

            sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
        }
    }

    async fn send(&self, value: &NumberedValue) -> Result<(), TransportError> {
        let body = to_body(&self.fields(value)?);
        let request = self.post("live/set").body(Full::new(body)).map_err(rejected);

        let response = timeout(SET_TIMEOUT, self.transport.exchange(request, None)).await;
        let response = response.map_err(|_| events::silent())??;
        response.into_body(None).map(drop)
    }

    fn fields<'a>(&'a self, value: &'a NumberedValue) -> Result<MemberFields<'a>, TransportError> {
        Ok(MemberFields {
            join: path(&self.request),
            secret: &self.secret,
            sequence: value.sequence,
            value: raw_json(&value.json)?,
        })
    }

    /// Starts a request to `/restate/{route}`. Each has the user's headers, which may name the caller.
    fn post(&self, route: &str) -> Builder {
        let url = format!("{}/restate/{route}", self.transport.base);
        let builder = Request::builder().method(Method::POST).uri(url).header(CONTENT_TYPE, "application/json");
        with_headers(builder, &self.request)
    }
}

/// Publishes the connection's list, and again after each change. Returns the error that ends the connection.
async fn publish_lists(connection: &mut RoomConnection, lists: &watch::Sender<ListResult>) -> TransportError {
    loop {
        lists.send_modify(|list| *list = Ok(connection.list()));
        if let Err(error) = connection.next_change().await {
            return error;
        }
    }
}

/// Yields the current list, and then the newest one after each change.
fn newest_lists(mut reader: watch::Receiver<ListResult>) -> BoxStream<ListResult> {
    reader.mark_changed();
    Box::pin(stream::unfold(reader, |mut reader| async move {
        reader.changed().await.ok()?;
        let list = reader.borrow_and_update().clone();
        Some((list, reader))
    }))
}

/// Returns 128 random bits as 32 hexadecimal digits.
fn random_secret() -> String {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the operating system provides random bytes");
    format!("{:032x}", u128::from_be_bytes(bytes))
}

fn raw_json(json: &[u8]) -> Result<&RawValue, TransportError> {
    serde_json::from_slice(json).map_err(|error| TransportError::Rejected { code: 400, message: error.to_string() })
}

fn to_body(body: &impl Serialize) -> Bytes {
    serde_json::to_vec(body).expect("strings, numbers and JSON serialize").into()
}
