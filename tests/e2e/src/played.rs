//! A deployment that the test plays itself: it speaks the service protocol by hand, so that every rule of it can be looked at, and broken.
//!
//! Messages are written and read field by field here, not with the product's own types, which would share its mistakes.

use std::convert::Infallible;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_util::stream;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// Nothing that a test waits for here takes longer.
const PATIENCE: Duration = Duration::from_secs(20);

type Body = UnsyncBoxBody<Bytes, Infallible>;

/// The deployment. Dropping it ends it.
pub struct Played {
    /// Where it is.
    pub uri: String,
    attempts: mpsc::UnboundedReceiver<Attempt>,
    server: JoinHandle<()>,
}

impl Drop for Played {
    fn drop(&mut self) {
        self.server.abort();
    }
}

impl Played {
    /// Starts one that describes itself with `manifest`.
    ///
    /// # Panics
    /// When there is no port.
    pub async fn start(manifest: &Value) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let uri = format!("http://{}", listener.local_addr().unwrap());
        let (sender, attempts) = mpsc::unbounded_channel();
        let manifest = Bytes::from(manifest.to_string());
        let server = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (sender, manifest) = (sender.clone(), manifest.clone());
                let service =
                    hyper::service::service_fn(move |request| answer(request, sender.clone(), manifest.clone()));
                let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                tokio::spawn(builder.serve_connection(TokioIo::new(stream), service));
            }
        });
        Self { uri, attempts, server }
    }

    /// The next attempt.
    ///
    /// # Panics
    /// When none comes.
    pub async fn attempt(&mut self) -> Attempt {
        timeout(PATIENCE, self.attempts.recv()).await.expect("no attempt came").expect("the server ended")
    }

    /// The next attempt, if one comes within this time.
    pub async fn attempt_within(&mut self, time: Duration) -> Option<Attempt> {
        timeout(time, self.attempts.recv()).await.ok()?
    }

    /// Whether no attempt comes for so long.
    pub async fn rests_for(&mut self, time: Duration) -> bool {
        self.attempt_within(time).await.is_none()
    }
}

async fn answer(
    request: Request<Incoming>,
    attempts: mpsc::UnboundedSender<Attempt>,
    manifest: Bytes,
) -> Result<Response<Body>, Infallible> {
    let (head, body) = request.into_parts();
    if head.uri.path() == "/discover" {
        let mut answer = Response::new(Full::new(manifest).boxed_unsync());
        let kind = HeaderValue::from_static("application/vnd.restate.endpointmanifest.v4+json");
        answer.headers_mut().insert(CONTENT_TYPE, kind);
        return Ok(answer);
    }
    let (sender, answered) = oneshot::channel();
    let path = head.uri.path().to_owned();
    let attempt =
        Attempt { path, headers: head.headers, body, read: BytesMut::new(), sender: Some(sender), says: None };
    // The test may be over.
    let _ = attempts.send(attempt);
    Ok(answered.await.unwrap_or_else(|_| status(500)))
}

fn status(code: u16) -> Response<Body> {
    let mut answer = Response::new(Full::default().boxed_unsync());
    *answer.status_mut() = code.try_into().unwrap();
    answer
}

/// One attempt of an invocation. Dropping it without an answer is a status 500; dropping it later ends the response.
pub struct Attempt {
    /// `/invoke/SERVICE/HANDLER`.
    pub path: String,
    /// Those of the request.
    pub headers: HeaderMap,
    body: Incoming,
    read: BytesMut,
    sender: Option<oneshot::Sender<Response<Body>>>,
    says: Option<mpsc::UnboundedSender<Bytes>>,
}

impl Attempt {
    /// Answers with another status than 200.
    ///
    /// # Panics
    /// When there is an answer already.
    pub fn refuse(mut self, code: u16, headers: &[(&'static str, &str)]) {
        let mut answer = status(code);
        for (name, value) in headers {
            answer.headers_mut().insert(HeaderName::from_static(name), HeaderValue::try_from(*value).unwrap());
        }
        let _ = self.sender.take().expect("it was not answered").send(answer);
    }

    /// The next message; `None` at the end of the request.
    ///
    /// # Panics
    /// When nothing comes, or the request breaks off.
    pub async fn hear(&mut self) -> Option<Message> {
        loop {
            if self.read.len() >= 8 {
                let length = (&self.read[4..8]).get_u32() as usize;
                if self.read.len() >= 8 + length {
                    let mut whole = self.read.split_to(8 + length).freeze();
                    let (code, flags) = (whole.get_u16(), whole.get_u16());
                    whole.advance(4);
                    return Some(Message { code, flags, payload: whole });
                }
            }
            match timeout(PATIENCE, self.body.frame()).await.expect("the node said nothing") {
                Some(frame) => self.read.extend(frame.expect("the request broke off").into_data().unwrap_or_default()),
                None => return None,
            }
        }
    }

    /// The Start, and the entries of the journal that it announces.
    ///
    /// # Panics
    /// When they do not come.
    pub async fn journal(&mut self) -> (Message, Vec<Message>) {
        let start = self.hear().await.expect("a Start");
        assert_eq!(start.code, 0);
        let mut entries = Vec::new();
        for _ in 0..start.number(3) {
            entries.push(self.hear().await.expect("an entry"));
        }
        (start, entries)
    }

    /// Begins the response, if it has not begun.
    ///
    /// # Panics
    /// When the request has no content type.
    pub fn accept(&mut self) {
        if let Some(sender) = self.sender.take() {
            let (says, said) = mpsc::unbounded_channel::<Bytes>();
            let frames = stream::unfold(said, |mut said| async {
                said.recv().await.map(|bytes| (Ok::<_, Infallible>(Frame::data(bytes)), said))
            });
            let mut answer = Response::new(StreamBody::new(frames).boxed_unsync());
            let kind = self.headers.get(CONTENT_TYPE).expect("a content type").clone();
            answer.headers_mut().insert(CONTENT_TYPE, kind);
            let _ = sender.send(answer);
            self.says = Some(says);
        }
    }

    /// Sends a message.
    pub fn say(&mut self, code: u16, fields: &[(u32, Field<'_>)]) {
        let payload = message(fields);
        let mut whole = BytesMut::with_capacity(8 + payload.len());
        whole.put_u16(code);
        whole.put_u16(0);
        whole.put_u32(payload.len().try_into().expect("a small message"));
        whole.extend(payload);
        self.say_bytes(whole.freeze());
    }

    /// Sends what may be no message at all.
    pub fn say_bytes(&mut self, bytes: impl Into<Bytes>) {
        self.accept();
        if let Some(says) = &self.says {
            let _ = says.send(bytes.into());
        }
    }

    /// Ends the invocation with a JSON value.
    pub fn finish(mut self, json: &str) {
        let value = message(&[(1, Field::Text(json))]);
        self.say(OUTPUT, &[(14, Field::Bytes(&value))]);
        self.say(END, &[]);
    }

    /// Ends the attempt with an error.
    pub fn fail(mut self, code: u64, text: &str, more: &[(u32, Field<'_>)]) {
        self.say(ERROR, &[&[(1, Field::Number(code)), (2, Field::Text(text))], more].concat());
    }
}

/// Ends an attempt that waits.
pub const SUSPENSION: u16 = 0x0001;
/// Ends an attempt that failed.
pub const ERROR: u16 = 0x0002;
/// Ends the invocation.
pub const END: u16 = 0x0003;
/// The result.
pub const OUTPUT: u16 = 0x0401;
/// Changes a field of the state.
pub const SET_STATE: u16 = 0x0403;
/// Begins a sleep.
pub const SLEEP: u16 = 0x040C;
/// Calls a handler.
pub const CALL: u16 = 0x040D;
/// Sends a one-way message.
pub const SEND: u16 = 0x040E;
/// Carries the result of a step.
pub const RUN_RESULT: u16 = 0x0005;
/// Begins a step.
pub const RUN: u16 = 0x0411;
/// Waits for an invocation.
pub const ATTACH: u16 = 0x0412;

/// A value of a message.
#[derive(Clone, Copy, Debug)]
pub enum Field<'a> {
    /// A varint.
    Number(u64),
    /// Text.
    Text(&'a str),
    /// Bytes, or a message.
    Bytes(&'a [u8]),
}

/// The bytes of a message with these fields.
#[must_use]
pub fn message(fields: &[(u32, Field<'_>)]) -> Bytes {
    let mut bytes = BytesMut::new();
    for (tag, field) in fields {
        let (kind, content) = match field {
            Field::Number(_) => (0, &[][..]),
            Field::Text(text) => (2, text.as_bytes()),
            Field::Bytes(content) => (2, *content),
        };
        put_varint(&mut bytes, u64::from(tag << 3 | kind));
        match field {
            Field::Number(number) => put_varint(&mut bytes, *number),
            Field::Text(_) | Field::Bytes(_) => {
                put_varint(&mut bytes, content.len() as u64);
                bytes.extend(content);
            }
        }
    }
    bytes.freeze()
}

fn put_varint(bytes: &mut BytesMut, mut number: u64) {
    while number >= 0x80 {
        bytes.put_u8(u8::try_from(number & 0x7f).expect("seven bits") | 0x80);
        number >>= 7;
    }
    bytes.put_u8(u8::try_from(number).expect("seven bits"));
}

fn get_varint(bytes: &mut Bytes) -> u64 {
    let (mut number, mut shift) = (0, 0);
    loop {
        let byte = bytes.get_u8();
        number |= u64::from(byte & 0x7f) << shift;
        shift += 7;
        if byte < 0x80 {
            return number;
        }
    }
}

/// A message that was heard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// Its type.
    pub code: u16,
    /// Its flags.
    pub flags: u16,
    /// The rest.
    pub payload: Bytes,
}

impl Message {
    /// All values of a field that are not numbers.
    ///
    /// # Panics
    /// When it is no message.
    #[must_use]
    pub fn all(&self, tag: u32) -> Vec<Self> {
        self.fields()
            .into_iter()
            .filter(|(found, ..)| *found == tag)
            .map(|(.., payload)| Self { payload, ..*self })
            .collect()
    }

    /// The number in a field; 0 when there is none.
    #[must_use]
    pub fn number(&self, tag: u32) -> u64 {
        self.fields().into_iter().find(|(found, ..)| *found == tag).map_or(0, |(_, number, _)| number)
    }

    /// The bytes in a field; none when it is not there.
    #[must_use]
    pub fn bytes(&self, tag: u32) -> Bytes {
        self.all(tag).pop().map_or_else(Bytes::new, |found| found.payload)
    }

    /// The text in a field; empty when it is not there.
    #[must_use]
    pub fn text(&self, tag: u32) -> String {
        String::from_utf8(self.bytes(tag).into()).unwrap()
    }

    fn fields(&self) -> Vec<(u32, u64, Bytes)> {
        let (mut rest, mut fields) = (self.payload.clone(), Vec::new());
        while rest.has_remaining() {
            let head = get_varint(&mut rest);
            let tag = u32::try_from(head >> 3).unwrap();
            let number = get_varint(&mut rest);
            match head & 7 {
                0 => fields.push((tag, number, Bytes::new())),
                2 => fields.push((tag, 0, rest.split_to(usize::try_from(number).unwrap()))),
                kind => panic!("a field of kind {kind}"),
            }
        }
        fields
    }
}
