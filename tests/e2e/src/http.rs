//! An HTTP client for tests.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::HeaderMap;
use hyper::{Method, Request, Response};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::wait;

/// A slower response counts as lost.
const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone)]
pub struct Http {
    base: String,
    client: Client<HttpConnector, Full<Bytes>>,
}

/// A request to be sent.
#[derive(Clone)]
pub struct Sent {
    http: Http,
    method: Method,
    path: String,
    headers: Vec<(String, String)>,
    body: Bytes,
    patience: Option<Duration>,
}

/// A request without a response. It may or may not have taken effect.
#[derive(Debug, thiserror::Error)]
#[error("no answer from {url}: {reason}")]
pub struct Lost {
    pub url: String,
    pub reason: String,
    /// If `false`, nothing was sent.
    pub connected: bool,
}

#[derive(Clone, Debug)]
pub struct Answer {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Http {
    /// `base` is a URL such as `http://127.0.0.1:8080`.
    #[must_use]
    pub fn new(base: String) -> Self {
        Self { base, client: Client::builder(TokioExecutor::new()).build_http() }
    }

    /// Like [`Http::new`], but uses one HTTP/2 connection.
    #[must_use]
    pub fn multiplexed(base: String) -> Self {
        Self { base, client: Client::builder(TokioExecutor::new()).http2_only(true).build_http() }
    }

    #[must_use]
    pub fn base(&self) -> &str {
        &self.base
    }

    #[must_use]
    pub fn get(&self, path: &str) -> Sent {
        self.request(Method::GET, path)
    }

    /// Builds a POST request without a body or content type.
    #[must_use]
    pub fn post(&self, path: &str) -> Sent {
        self.request(Method::POST, path)
    }

    /// Builds a POST request with a JSON body.
    #[must_use]
    pub fn json(&self, path: &str, argument: impl Serialize) -> Sent {
        let body = serde_json::to_vec(&argument).unwrap();
        self.post(path).header("content-type", "application/json").body(body)
    }

    #[must_use]
    pub fn request(&self, method: Method, path: &str) -> Sent {
        let (http, path) = (self.clone(), path.to_owned());
        Sent { http, method, path, headers: Vec::new(), body: Bytes::new(), patience: None }
    }
}

impl Sent {
    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    #[must_use]
    pub fn header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.push((name.to_owned(), value.into()));
        self
    }

    /// Adds the idempotency key.
    #[must_use]
    pub fn key(self, key: impl Into<String>) -> Self {
        self.header("idempotency-key", key)
    }

    #[must_use]
    pub fn body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self
    }

    /// Sets the timeout.
    #[must_use]
    pub fn within(mut self, patience: Duration) -> Self {
        self.patience = Some(patience);
        self
    }

    /// Sends the request and waits for the head of the response, without a timeout.
    pub(crate) async fn begin(self) -> Result<Response<Incoming>, Lost> {
        let url = format!("{}{}", self.http.base, self.path);
        let mut request = Request::builder().method(self.method).uri(&url);
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        let request = request.body(Full::new(self.body)).unwrap();
        let response = self.http.client.request(request).await;
        response.map_err(|error| Lost { url, reason: detail(&error), connected: !error.is_connect() })
    }

    /// Sends the request and waits for the response.
    pub async fn answer(self) -> Result<Answer, Lost> {
        let url = format!("{}{}", self.http.base, self.path);
        let patience = self.patience.unwrap_or(TIMEOUT);
        let lost = |reason| Lost { url: url.clone(), reason, connected: true };
        let exchange = async {
            let (head, body) = self.begin().await?.into_parts();
            let body = body.collect().await.map_err(|error| lost(detail(&error)))?.to_bytes();
            Ok(Answer { status: head.status.as_u16(), headers: head.headers, body })
        };
        tokio::time::timeout(patience, exchange).await.unwrap_or_else(|_| Err(lost("timeout".to_owned())))
    }

    /// Writes the request to a new connection, so that a paused node finds it when it resumes.
    pub async fn enqueue(self) -> EnqueuedRequest {
        let Self { http, method, path, headers, body, .. } = self;
        let address = http.base.trim_start_matches("http://");
        // An HTTP/1.0 response has no chunks, and ends with its connection.
        let mut head = format!("{method} {path} HTTP/1.0\r\nhost: {address}\r\ncontent-length: {}\r\n", body.len());
        head.extend(headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")));
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(&[head.as_bytes(), b"\r\n", &body].concat()).await.unwrap();
        EnqueuedRequest(stream)
    }

    /// Like [`Sent::answer`], but panics if no response arrives. It waits longer by default, because nothing retries
    /// it.
    pub async fn expect(mut self) -> Answer {
        self.patience.get_or_insert(wait::PATIENCE);
        self.answer().await.unwrap_or_else(|lost| panic!("{lost}"))
    }

    /// Asserts status 200 and decodes the body.
    pub async fn ok<T: DeserializeOwned>(self) -> T {
        let path = self.path.clone();
        let answer = self.expect().await;
        assert_eq!(answer.status, 200, "{path}: {}", answer.text());
        answer.json()
    }
}

/// The result of [`Sent::enqueue`].
pub struct EnqueuedRequest(TcpStream);

impl EnqueuedRequest {
    /// Waits for the response, and panics if none arrives.
    pub async fn expect(mut self) -> Answer {
        let mut text = String::new();
        tokio::time::timeout(wait::PATIENCE, self.0.read_to_string(&mut text)).await.unwrap().unwrap();
        let (head, body) = text.split_once("\r\n\r\n").expect("the node responds before it closes the connection");
        let fields = head.lines().filter_map(|line| line.split_once(": "));
        Answer {
            status: head.split(' ').nth(1).unwrap().parse().unwrap(),
            headers: fields.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect(),
            body: body.to_owned().into(),
        }
    }
}

impl Answer {
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Decodes the body. An empty body counts as `null`.
    #[must_use]
    pub fn json<T: DeserializeOwned>(&self) -> T {
        let body: &[u8] = if self.body.is_empty() { b"null" } else { &self.body };
        serde_json::from_slice(body).unwrap_or_else(|error| panic!("{error}: {}", self.text()))
    }

    #[must_use]
    pub fn field(&self, name: &str) -> Value {
        self.json::<Value>()[name].clone()
    }

    /// Returns an empty string for a missing header.
    #[must_use]
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// Asserts that a send was accepted and returns its invocation id.
    pub fn invocation(&self) -> String {
        assert_eq!(self.status, 202, "{}", self.text());
        self.field("invocationId").as_str().unwrap().to_owned()
    }
}

/// Calls a handler under an idempotency key, and tries `nodes` in turn until one returns the result. `()` sends no
/// argument.
pub async fn call_once<T: DeserializeOwned>(nodes: &[Http], path: &str, argument: impl Serialize, key: &str) -> T {
    let answer = outcome_once(nodes, path, argument, key).await;
    assert_eq!(answer.status, 200, "{path}: {}", answer.text());
    answer.json()
}

/// Like [`call_once`], but returns any final response.
pub async fn outcome_once(nodes: &[Http], path: &str, argument: impl Serialize, key: &str) -> Answer {
    let argument = serde_json::to_value(argument).unwrap();
    let mut nodes = nodes.iter().cycle();
    wait::until(&format!("{path} returns a result"), || {
        let http = nodes.next().unwrap();
        let request = if argument.is_null() { http.post(path) } else { http.json(path, &argument) };
        async move {
            let answer = request.key(key).answer().await.map_err(|lost| lost.to_string())?;
            if matches!(answer.status, 429 | 503 | 504) { Err(answer.text()) } else { Ok(answer) }
        }
    })
    .await
}

/// Formats an error with its sources.
fn detail(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
