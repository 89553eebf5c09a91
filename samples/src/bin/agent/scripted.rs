//! A stand-in for a model. It serves the chat API on loopback, and reacts to a few words.

use std::convert::Infallible;
use std::future::ready;
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};

use crate::tools::{SEND_EMAIL, WEATHER};

const CHUNK_TIME: Duration = Duration::from_millis(40);
const LAST_NUMBER: u32 = 2_000;
const BYTES_PER_TOKEN: usize = 4;
const HELP: &str = "I am only a script. Ask me about the weather, or tell me to send an email or to count.";

pub(crate) struct ScriptedModel(TcpListener);

impl ScriptedModel {
    pub(crate) fn bind() -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        Ok(Self(listener))
    }

    pub(crate) fn url(&self) -> io::Result<String> {
        Ok(format!("http://{}/v1", self.0.local_addr()?))
    }

    pub(crate) async fn serve(self) -> io::Result<()> {
        let router = Router::new().route("/v1/chat/completions", post(|request: Bytes| ready(respond(&request))));
        axum::serve(tokio::net::TcpListener::from_std(self.0)?, router).await
    }
}

fn respond(request: &[u8]) -> Response {
    let json: Value = serde_json::from_slice(request).unwrap_or_default();
    let deltas = deltas(json["messages"].as_array().map_or(&[], Vec::as_slice));
    let usage = json!({ "choices": [], "usage": { "total_tokens": request.len() / BYTES_PER_TOKEN + deltas.len() } });
    let chunks = deltas.into_iter().map(|delta| json!({ "choices": [{ "delta": delta }] }).to_string());
    let events = stream::iter(chunks.chain([usage.to_string(), "[DONE]".to_owned()])).then(|chunk| async move {
        tokio::time::sleep(CHUNK_TIME).await;
        Ok::<_, Infallible>(format!("data: {chunk}\n\n"))
    });
    ([(CONTENT_TYPE, "text/event-stream")], Body::from_stream(events)).into_response()
}

fn deltas(messages: &[Value]) -> Vec<Value> {
    let text = |message: &Value| message["content"].as_str().unwrap_or_default().to_owned();
    let mut outcomes: Vec<_> =
        messages.iter().rev().take_while(|message| message["role"] == "tool").map(text).collect();
    outcomes.reverse();
    if !outcomes.is_empty() {
        return words(&format!("Here is the result. {}", outcomes.join(" ")));
    }
    let question = messages.last().map(text).unwrap_or_default().to_lowercase();
    if question.contains("email") {
        let email = json!({ "to": "ada@example.com", "text": "Shall we meet in Lisbon?" });
        [words("I have drafted an email."), vec![call(0, SEND_EMAIL, &email)]].concat()
    } else if question.contains("weather") {
        let calls = vec![call(0, WEATHER, &json!({ "city": "Lisbon" })), call(1, WEATHER, &json!({ "city": "Oslo" }))];
        [words("I will look up both cities at once."), calls].concat()
    } else if question.contains("count") {
        (1..=LAST_NUMBER).map(|number| json!({ "content": format!("{number} ") })).collect()
    } else {
        words(HELP)
    }
}

fn words(text: &str) -> Vec<Value> {
    text.split_inclusive(' ').map(|word| json!({ "content": word })).collect()
}

fn call(index: usize, name: &str, arguments: &Value) -> Value {
    let function = json!({ "name": name, "arguments": arguments.to_string() });
    json!({ "tool_calls": [{ "index": index, "id": format!("call_{index}"), "function": function }] })
}
