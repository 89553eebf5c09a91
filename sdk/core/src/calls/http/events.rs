//! Opens and splits responses of server-sent events, for watches and for members.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::header::{ACCEPT, CONTENT_TYPE};
use hyper::http::request::Builder;
use tokio::time::timeout;

use super::{HttpTransport, IngressResponse, rejected};
use crate::transport::TransportError;

const EVENT_STREAM: &str = "text/event-stream";
/// Time before the first attempt to reconnect.
pub(super) const RECONNECT_PAUSE: Duration = Duration::from_millis(250);
/// Time without any bytes after which a connection counts as broken. A node writes to an idle one every 15 s.
const SILENCE_MAX: Duration = Duration::from_secs(45);

pub(super) struct ServerEvent {
    /// Empty for an event without a name.
    pub(super) name: Vec<u8>,
    pub(super) data: Vec<u8>,
}

/// Sends a request for events, and returns the body of its response. `what` names the feature in an error.
pub(super) async fn open(
    transport: &HttpTransport,
    request: Builder,
    body: Bytes,
    what: &'static str,
) -> Result<Incoming, TransportError> {
    let request = request.header(ACCEPT, EVENT_STREAM).body(Full::new(body)).map_err(rejected);
    let response = timeout(SILENCE_MAX, transport.begin(request, None)).await.map_err(|_| silent())??;
    if response.headers().get(CONTENT_TYPE).is_some_and(|value| value == EVENT_STREAM) {
        return Ok(response.into_body());
    }

    match IngressResponse::read(response, None).await?.into_body(None) {
        // The node has answered a plain call.
        Ok(_) | Err(TransportError::Failure(_)) => {
            Err(TransportError::Unsupported { what, instead: "mount `Ingress::live`" })
        }
        Err(refusal) => Err(refusal),
    }
}

/// Returns the next bytes of `body`, or `None` if the connection has ended or is broken.
pub(super) async fn receive(body: &mut Incoming) -> Option<Bytes> {
    match timeout(SILENCE_MAX, body.frame()).await {
        Ok(Some(Ok(frame))) => Some(frame.into_data().unwrap_or_default()),
        _ => None,
    }
}

/// Removes the first complete event that has data.
pub(super) fn split_event(buffer: &mut BytesMut) -> Option<ServerEvent> {
    loop {
        let end = memchr::memmem::find(buffer, b"\n\n")? + 2;
        let event = buffer.split_to(end);
        let lines = || event[..].split(|byte| *byte == b'\n');

        let data: Vec<_> = lines().filter_map(|line| line.strip_prefix(b"data: ")).collect();
        if data.is_empty() {
            continue;
        }
        let name = lines().find_map(|line| line.strip_prefix(b"event: ")).unwrap_or_default();
        return Some(ServerEvent { name: name.to_vec(), data: data.join(&b'\n') });
    }
}

/// Returns whether another attempt, perhaps on another node, may succeed.
pub(super) fn is_transient(error: &TransportError) -> bool {
    matches!(error, TransportError::Overloaded { .. } | TransportError::OutcomeUnknown { .. })
}

pub(super) fn silent() -> TransportError {
    TransportError::OutcomeUnknown { id: None, message: "the node does not respond".to_owned() }
}
