//! A mock deployment that lets tests inspect and violate the service protocol.
//!
//! It encodes messages field by field, because the product's own types would share the product's bugs.

use std::convert::Infallible;
use std::net::Ipv4Addr;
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

use crate::wait::PATIENCE;

type Body = UnsyncBoxBody<Bytes, Infallible>;

/// A mock deployment that stops on drop.
pub struct Played {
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
    pub async fn start(manifest: &Value) -> Self {
        Self::start_at(Ipv4Addr::LOCALHOST, manifest).await
    }

    pub async fn start_at(address: Ipv4Addr, manifest: &Value) -> Self {
        let listener = TcpListener::bind((address, 0)).await.unwrap();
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

    /// Waits for the next attempt.
    pub async fn attempt(&mut self) -> Attempt {
        timeout(PATIENCE, self.attempts.recv()).await.expect("no attempt came").expect("the server ended")
    }

    /// Like [`Played::attempt`], without a timeout.
    pub async fn next_attempt(&mut self) -> Option<Attempt> {
        self.attempts.recv().await
    }

    pub async fn attempt_within(&mut self, time: Duration) -> Option<Attempt> {
        timeout(time, self.attempts.recv()).await.ok()?
    }

    /// Returns whether no attempt arrives within `time`.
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

/// One attempt of an invocation. Dropping it ends the response, or responds with 500 if none has started.
pub struct Attempt {
    /// `/invoke/SERVICE/HANDLER`.
    pub path: String,
    pub headers: HeaderMap,
    body: Incoming,
    read: BytesMut,
    sender: Option<oneshot::Sender<Response<Body>>>,
    says: Option<mpsc::UnboundedSender<Bytes>>,
}

impl Attempt {
    /// Responds with an error status. Panics if the response has started.
    pub fn refuse(mut self, code: u16, headers: &[(&'static str, &str)]) {
        let mut answer = status(code);
        for (name, value) in headers {
            answer.headers_mut().insert(HeaderName::from_static(name), HeaderValue::try_from(*value).unwrap());
        }
        let _ = self.sender.take().expect("it was not answered").send(answer);
    }

    /// Receives the next message, or `None` at the end of the request.
    pub async fn hear(&mut self) -> Option<Message> {
        timeout(PATIENCE, self.receive()).await.expect("the node said nothing").expect("the request broke off")
    }

    async fn receive(&mut self) -> hyper::Result<Option<Message>> {
        loop {
            if self.read.len() >= 8 {
                let length = (&self.read[4..8]).get_u32() as usize;
                if self.read.len() >= 8 + length {
                    let mut whole = self.read.split_to(8 + length).freeze();
                    let (code, flags) = (whole.get_u16(), whole.get_u16());
                    whole.advance(4);
                    return Ok(Some(Message { code, flags, payload: whole }));
                }
            }
            let Some(frame) = self.body.frame().await else { return Ok(None) };
            self.read.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
    }

    /// Receives the Start message and the journal entries that it announces.
    pub async fn journal(&mut self) -> (Message, Vec<Message>) {
        timeout(PATIENCE, self.try_journal()).await.expect("the node said nothing").expect("a whole journal")
    }

    /// Like [`Attempt::journal`], but returns `None` if the request ends early.
    pub async fn try_journal(&mut self) -> Option<(Message, Vec<Message>)> {
        let start = self.receive().await.ok()??;
        assert_eq!(start.code, 0);
        let mut entries = Vec::new();
        for _ in 0..start.number(3) {
            entries.push(self.receive().await.ok()??);
        }
        Some((start, entries))
    }

    /// Starts the response if necessary.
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
        whole.extend_from_slice(&payload);
        self.say_bytes(whole.freeze());
    }

    /// Sends raw bytes, which may be malformed.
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

pub const SUSPENSION: u16 = 0x0001;
pub const ERROR: u16 = 0x0002;
pub const END: u16 = 0x0003;
pub const OUTPUT: u16 = 0x0401;
pub const SET_STATE: u16 = 0x0403;
pub const SLEEP: u16 = 0x040C;
pub const CALL: u16 = 0x040D;
pub const SEND: u16 = 0x040E;
pub const RUN_RESULT: u16 = 0x0005;
pub const RUN: u16 = 0x0411;
pub const ATTACH: u16 = 0x0412;

#[derive(Clone, Copy, Debug)]
pub enum Field<'a> {
    /// A varint.
    Number(u64),
    Text(&'a str),
    /// Bytes or a nested message.
    Bytes(&'a [u8]),
}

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
                bytes.extend_from_slice(content);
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

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The message type.
    pub code: u16,
    pub flags: u16,
    pub payload: Bytes,
}

impl Message {
    /// Returns all length-delimited values of a field.
    #[must_use]
    pub fn all(&self, tag: u32) -> Vec<Self> {
        self.fields()
            .into_iter()
            .filter(|(found, ..)| *found == tag)
            .map(|(.., payload)| Self { payload, ..*self })
            .collect()
    }

    /// Returns 0 for a missing field.
    #[must_use]
    pub fn number(&self, tag: u32) -> u64 {
        self.fields().into_iter().find(|(found, ..)| *found == tag).map_or(0, |(_, number, _)| number)
    }

    /// Returns no bytes for a missing field.
    #[must_use]
    pub fn bytes(&self, tag: u32) -> Bytes {
        self.all(tag).pop().map_or_else(Bytes::new, |found| found.payload)
    }

    /// Returns an empty string for a missing field.
    #[must_use]
    pub fn text(&self, tag: u32) -> String {
        String::from_utf8(self.bytes(tag).into()).unwrap()
    }

    fn fields(&self) -> Vec<(u32, u64, Bytes)> {
        let (mut rest, mut fields) = (self.payload.clone(), Vec::new());
        while rest.has_remaining() {
            let head = get_varint(&mut rest);
            let tag = u32::try_from(head >> 3).unwrap();
            let number = if head & 7 == 1 { rest.get_u64_le() } else { get_varint(&mut rest) };
            match head & 7 {
                0 | 1 => fields.push((tag, number, Bytes::new())),
                2 => fields.push((tag, 0, rest.split_to(usize::try_from(number).unwrap()))),
                kind => panic!("a field of kind {kind}"),
            }
        }
        fields
    }
}
