//! Reads server-sent events from one connection. It never reconnects.

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde::de::DeserializeOwned;

use crate::http::{Answer, Lost, Sent};
use crate::wait::PATIENCE;

pub struct Events {
    body: Incoming,
    buffer: Vec<u8>,
}

impl Events {
    /// Sends the request as a browser's `EventSource` does, and asserts that events follow.
    pub async fn open(request: Sent) -> Self {
        let request = request.header("accept", "text/event-stream");
        let response = tokio::time::timeout(PATIENCE, request.begin()).await.expect("a response arrives").unwrap();
        assert_eq!(response.status(), 200, "{response:?}");
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        Self { body: response.into_body(), buffer: Vec::new() }
    }

    /// Like [`Events::open`], but has no timeout, and returns a refusal as the inner error.
    pub async fn try_open(request: Sent) -> Result<Result<Self, Answer>, Lost> {
        let (head, body) = request.header("accept", "text/event-stream").begin().await?.into_parts();
        if head.status.is_success() {
            return Ok(Ok(Self { body, buffer: Vec::new() }));
        }
        let body = body.collect().await.map(|collected| collected.to_bytes()).unwrap_or_default();
        Ok(Err(Answer { status: head.status.as_u16(), headers: head.headers, body }))
    }

    /// Opens a watch and waits for its first result, without a timeout. The error describes any other outcome.
    pub async fn first_result(request: Sent) -> Result<(), String> {
        let response = request.header("accept", "text/event-stream").begin().await.map_err(|lost| lost.to_string())?;
        let mut body = response.into_body();
        let mut text = String::new();
        let is_result = |event: &str| event.contains("data: ") && !event.contains("event: ");
        while let Some(Ok(frame)) = body.frame().await {
            text += &String::from_utf8_lossy(&frame.into_data().unwrap_or_default());
            if text.split("\n\n").any(is_result) {
                return Ok(());
            }
        }
        Err(format!("the response has ended: {text}"))
    }

    /// Returns the data of the next event, or `None` if the node has ended the response. Skips comments and control
    /// events. Panics if the connection breaks.
    pub async fn next<T: DeserializeOwned>(&mut self) -> Option<T> {
        let data = tokio::time::timeout(PATIENCE, self.next_data()).await.expect("an event or the end arrives");
        let data = data.expect("the connection does not break")?;
        Some(serde_json::from_str(&data).unwrap_or_else(|error| panic!("{error}: {data}")))
    }

    /// Like [`Events::next`], but has no timeout, returns the text, and treats a broken connection as the end.
    pub async fn try_next(&mut self) -> Option<String> {
        self.next_data().await.unwrap_or_default()
    }

    async fn next_data(&mut self) -> Result<Option<String>, hyper::Error> {
        loop {
            while let Some(end) = self.buffer.windows(2).position(|pair| pair == b"\n\n") {
                let event = String::from_utf8(self.buffer.drain(..end + 2).collect()).unwrap();
                let data: Vec<_> = event.lines().filter_map(|line| line.strip_prefix("data: ")).collect();
                if !data.is_empty() && !event.starts_with("event: control\n") {
                    return Ok(Some(data.join("\n")));
                }
            }
            let Some(frame) = self.body.frame().await.transpose()? else { return Ok(None) };
            self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
    }
}
