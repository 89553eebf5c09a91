//! A minimal HTTP/1.1 client that keeps the generator's overhead low.
//!
//! It sends one request at a time on a persistent connection and requires `content-length` in responses with a body.

use std::io::Write as _;
use std::net::SocketAddr;

use anyhow::{Context as _, bail};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::access::{NodeAccess, Stream};

pub(crate) struct Connection {
    stream: Box<dyn Stream>,
    authorization: String,
    /// Sent with the next request only.
    pub(crate) idempotency_key: Option<String>,
    request: Vec<u8>,
    answer: Vec<u8>,
}

impl Connection {
    pub(crate) async fn open(to: SocketAddr) -> anyhow::Result<Self> {
        Self::open_with(to, &NodeAccess::default()).await
    }

    pub(super) async fn open_with(to: SocketAddr, access: &NodeAccess) -> anyhow::Result<Self> {
        Ok(Self {
            stream: access.connect(to).await?,
            authorization: access.header_line(),
            idempotency_key: None,
            request: Vec::with_capacity(256),
            answer: Vec::with_capacity(1024),
        })
    }

    pub(crate) async fn post(&mut self, path: &str, body: &str) -> anyhow::Result<(u16, &[u8])> {
        self.ask("POST", path, body).await
    }

    /// Calls a handler and returns its result. Any status but 200 is an error.
    pub(crate) async fn call(&mut self, path: &str, body: &str) -> anyhow::Result<&str> {
        self.fetch("POST", path, body).await
    }

    /// Like [`Connection::call`], for a `GET`.
    pub(crate) async fn get(&mut self, path: &str) -> anyhow::Result<&str> {
        self.fetch("GET", path, "").await
    }

    async fn fetch(&mut self, method: &str, path: &str, body: &str) -> anyhow::Result<&str> {
        let (status, answer) = self.ask(method, path, body).await?;
        let answer = std::str::from_utf8(answer)?;
        if status != 200 {
            bail!("{path} returned status {status}: {answer}");
        }
        Ok(answer)
    }

    /// Sends a JSON request and returns the response status and body.
    pub(crate) async fn ask(&mut self, method: &str, path: &str, body: &str) -> anyhow::Result<(u16, &[u8])> {
        self.request.clear();
        let length = body.len();
        // A deployment's handler without an input refuses a content type.
        let kind = if body.is_empty() { "" } else { "content-type: application/json\r\n" };
        let key = self.idempotency_key.take().map(|key| format!("idempotency-key: {key}\r\n")).unwrap_or_default();
        write!(
            self.request,
            "{method} {path} HTTP/1.1\r\nhost: localhost\r\n{kind}{key}{}content-length: {length}\r\n\r\n{body}",
            self.authorization
        )?;
        self.stream.write_all(&self.request).await.context("writing a request")?;
        self.stream.flush().await?;
        self.answer.clear();
        loop {
            if let Some(head) = Head::parse(&self.answer)? {
                if self.answer.len() == head.end + head.content {
                    return Ok((head.status, &self.answer[head.end..]));
                }
                if self.answer.len() > head.end + head.content {
                    bail!("the ingress sent more than one answer");
                }
            }
            if self.stream.read_buf(&mut self.answer).await.context("reading an answer")? == 0 {
                bail!("the ingress closed the connection");
            }
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
struct Head {
    status: u16,
    /// Offset of the body.
    end: usize,
    /// Length of the body.
    content: usize,
}

impl Head {
    /// Returns `None` while the head is incomplete.
    fn parse(bytes: &[u8]) -> anyhow::Result<Option<Self>> {
        let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") else { return Ok(None) };
        let text = std::str::from_utf8(&bytes[..end]).context("the head of an answer is not text")?;
        let mut lines = text.split("\r\n");
        let status = lines.next().and_then(|line| line.strip_prefix("HTTP/1.1 ")).and_then(|line| line.get(..3));
        let status: u16 = status.and_then(|status| status.parse().ok()).context("the status line is not HTTP/1.1")?;
        let lengths = lines.filter_map(|line| line.split_once(':'));
        let content = lengths
            .filter(|(name, _)| name.eq_ignore_ascii_case("content-length"))
            .find_map(|(_, value)| value.trim().parse().ok())
            .or((status == 204).then_some(0))
            .context("an answer without a content-length")?;
        Ok(Some(Self { status, end: end + 4, content }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_head_is_parsed() {
        let answer = b"HTTP/1.1 200 OK\r\nContent-Type: a\r\nContent-Length: 2\r\n\r\n42";
        assert_eq!(Head::parse(answer).unwrap(), Some(Head { status: 200, end: 55, content: 2 }));
        assert_eq!(Head::parse(&answer[..40]).unwrap(), None);
        assert_eq!(Head::parse(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap().unwrap().content, 0);
        assert!(Head::parse(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n").is_err());
        assert!(Head::parse(b"SSH-2.0\r\n\r\n").is_err());
    }
}
