//! A client of the OpenAI-compatible chat API, which most providers and local servers offer.

use abide::prelude::*;
use futures_util::future::LocalBoxFuture;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue, RETRY_AFTER};
use hyper::{Method, Request, Response, Uri};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde_json::{Value, json};

use crate::model::{Message, Model, ModelError, OnText, Reply, ToolCall};
use crate::tools;

const INSTRUCTIONS: &str = "You are a helpful assistant. Use the tools if they help, and answer briefly.";
/// Longest wait for the next bytes of a response.
const SILENCE_MAX: Duration = Duration::from_secs(120);
const RESPONSE_BYTES_MAX: usize = 8 << 20;
const REFUSAL_BYTES_MAX: usize = 4 << 10;

pub(crate) struct OpenAi {
    client: hyper_util::client::legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    endpoint: Uri,
    headers: HeaderMap,
    key: Option<String>,
    model: String,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SetupError {
    #[error("the model's URL must look like http://127.0.0.1:8000/v1")]
    Url,
    #[error("the model's key has characters that a header cannot hold")]
    Key,
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

impl OpenAi {
    pub(crate) fn new(url: &str, model: String, key: Option<String>) -> Result<Self, SetupError> {
        let endpoint = format!("{}/chat/completions", url.trim_end_matches('/')).parse::<Uri>().ok();
        let endpoint =
            endpoint.filter(|uri| matches!(uri.scheme_str(), Some("http" | "https"))).ok_or(SetupError::Url)?;
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if let Some(key) = &key {
            headers.insert(AUTHORIZATION, format!("Bearer {key}").parse().map_err(|_| SetupError::Key)?);
        }
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        #[allow(deprecated, reason = "rustls 0.23.48 deprecates `ring`, but its successor needs a long C build")]
        let tls = rustls::ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1().build();
        let client = hyper_util::client::legacy::Client::builder(TokioExecutor::new()).build(connector);
        Ok(Self { client, endpoint, headers, key, model })
    }

    fn log_reason(&self, error: &ModelError) {
        let (ModelError::Refused { body, .. } | ModelError::Failed { body }) = error else { return };
        let reason = self.key.as_ref().map_or_else(|| body.clone(), |key| body.replace(key, "MODEL_KEY"));
        tracing::warn!(?reason, "{error}");
    }

    fn request(&self, history: &[Message]) -> Request<Full<Bytes>> {
        let mut messages = vec![json!({ "role": "system", "content": INSTRUCTIONS })];
        messages.extend(history.iter().map(message_json));
        let body = json!({
            "model": self.model,
            "messages": messages,
            "tools": tools::definitions(),
            "stream": true,
            "stream_options": { "include_usage": true },
        });
        let mut request = Request::new(Full::from(body.to_string()));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.endpoint.clone();
        *request.headers_mut() = self.headers.clone();
        request
    }
}

impl Model for OpenAi {
    fn reply<'a>(
        &'a self,
        history: Vec<Message>,
        on_text: OnText<'a>,
    ) -> LocalBoxFuture<'a, Result<Reply, ModelError>> {
        Box::pin(async move {
            let response = patiently(self.client.request(self.request(&history))).await?.map_err(connection_error)?;
            let result = if response.status().is_success() {
                read_events(response.into_body(), on_text).await
            } else {
                Err(status_error(response).await)
            };
            result.inspect_err(|error| self.log_reason(error))
        })
    }
}

fn message_json(message: &Message) -> Value {
    let call_json = |ToolCall { id, name, arguments }: &ToolCall| json!({ "id": id, "type": "function", "function": { "name": name, "arguments": arguments } });
    match message {
        Message::User { text } => json!({ "role": "user", "content": text }),
        Message::Assistant { text, calls } if calls.is_empty() => json!({ "role": "assistant", "content": text }),
        Message::Assistant { text, calls } => {
            json!({ "role": "assistant", "content": text, "tool_calls": calls.iter().map(call_json).collect::<Value>() })
        }
        Message::Tool { call_id, text } => json!({ "role": "tool", "tool_call_id": call_id, "content": text }),
    }
}

async fn status_error(response: Response<Incoming>) -> ModelError {
    let status = response.status().as_u16();
    if matches!(status, 408 | 429 | 500..) {
        let retry_after = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        return ModelError::Busy { status, retry_after: retry_after.map(str::to_owned) };
    }
    let body = patiently(Limited::new(response.into_body(), REFUSAL_BYTES_MAX).collect()).await;
    let body = body.ok().and_then(Result::ok).map(|body| body.to_bytes()).unwrap_or_default();
    ModelError::Refused { status, body: String::from_utf8_lossy(&body).into_owned() }
}

struct IndexedCall {
    /// The index that the server gave the first part.
    index: Option<u64>,
    call: ToolCall,
}

/// Reads server-sent events. A frame can end anywhere, even inside a character.
async fn read_events(mut body: Incoming, on_text: OnText<'_>) -> Result<Reply, ModelError> {
    let mut reply = Reply::default();
    let mut calls: Vec<IndexedCall> = Vec::new();
    let mut line = Vec::new();
    let mut received = 0;
    while let Some(frame) = patiently(body.frame()).await? {
        let bytes = frame.map_err(connection_error)?.into_data().unwrap_or_default();
        received += bytes.len();
        if received > RESPONSE_BYTES_MAX {
            return Err(ModelError::TooLarge("bytes"));
        }
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(piece);
            if !line.ends_with(b"\n") {
                continue;
            }
            match line.strip_prefix(b"data:").map(<[u8]>::trim_ascii) {
                Some(b"[DONE]") => return Ok(Reply { calls: calls.into_iter().map(|it| it.call).collect(), ..reply }),
                Some(chunk) => add_chunk(&mut reply, &mut calls, chunk, on_text)?,
                None => {}
            }
            line.clear();
        }
    }
    Err(ModelError::Broken("its end is missing".to_owned()))
}

fn add_chunk(
    reply: &mut Reply,
    calls: &mut Vec<IndexedCall>,
    chunk: &[u8],
    on_text: OnText<'_>,
) -> Result<(), ModelError> {
    let chunk: Value = serde_json::from_slice(chunk).map_err(|error| ModelError::Broken(error.to_string()))?;
    if !chunk["error"].is_null() {
        return Err(ModelError::Failed { body: chunk["error"].to_string() });
    }
    reply.tokens = chunk["usage"]["total_tokens"].as_u64().or(reply.tokens);
    let delta = &chunk["choices"][0]["delta"];
    if let Some(text) = delta["content"].as_str().filter(|text| !text.is_empty()) {
        reply.text.push_str(text);
        on_text(text.to_owned())?;
    }
    let finish_reason = &chunk["choices"][0]["finish_reason"];
    if let Some(reason) = ["length", "content_filter"].into_iter().find(|reason| finish_reason == reason) {
        reply.cut_short = Some(reason.to_owned());
    }
    delta["tool_calls"].as_array().into_iter().flatten().try_for_each(|part| add_call_part(calls, part))
}

/// A call arrives in parts that share an index. Some servers omit the index, or give all calls the same one.
fn add_call_part(calls: &mut Vec<IndexedCall>, part: &Value) -> Result<(), ModelError> {
    let index = part["index"].as_u64();
    let id = part["id"].as_str().unwrap_or_default();
    let name = part["function"]["name"].as_str().unwrap_or_default();
    let continues = |earlier: &IndexedCall| {
        let has_other_id = !id.is_empty() && id != earlier.call.id;
        match index {
            Some(_) => earlier.index == index && (!has_other_id || name.is_empty()),
            None => !has_other_id,
        }
    };
    let place = calls.iter().rposition(continues).unwrap_or(calls.len());
    if place >= tools::CALLS_MAX {
        return Err(ModelError::TooLarge("calls"));
    }
    if place == calls.len() {
        calls.push(IndexedCall { index, call: ToolCall { id: id.to_owned(), ..ToolCall::default() } });
    }
    let call = &mut calls[place].call;
    call.name.push_str(name);
    call.arguments.push_str(part["function"]["arguments"].as_str().unwrap_or_default());
    Ok(())
}

async fn patiently<T>(future: impl Future<Output = T>) -> Result<T, ModelError> {
    tokio::time::timeout(SILENCE_MAX, future).await.map_err(connection_error)
}

fn connection_error(error: impl std::error::Error + 'static) -> ModelError {
    ModelError::Connection(Box::new(error))
}
