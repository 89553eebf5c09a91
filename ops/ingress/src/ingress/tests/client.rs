//! A raw HTTP/1.1 client that can also send malformed requests.

use std::net::SocketAddr;

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

/// A connection with its read buffer.
pub(super) struct RawClient {
    stream: TcpStream,
    bytes: Vec<u8>,
}

#[derive(Debug)]
pub(super) struct Reply {
    pub(super) status: u16,
    head: String,
    pub(super) body: String,
}

impl RawClient {
    pub(super) async fn connect(addr: SocketAddr) -> Self {
        Self { stream: TcpStream::connect(addr).await.unwrap(), bytes: Vec::new() }
    }

    pub(super) async fn write(&mut self, bytes: impl AsRef<[u8]>) {
        // A peer that refuses may close before it has read everything.
        let _ = self.stream.write_all(bytes.as_ref()).await;
    }

    /// Half-closes the connection.
    pub(super) async fn end(&mut self) {
        self.stream.shutdown().await.unwrap();
    }

    /// Connects from another loopback address, which counts as another client.
    pub(super) async fn connect_from(address: [u8; 4], addr: SocketAddr) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((address, 0).into()).unwrap();
        Self { stream: socket.connect(addr).await.unwrap(), bytes: Vec::new() }
    }

    /// Returns the next response, or `None` if the connection ends first.
    pub(super) async fn read(&mut self) -> Option<Reply> {
        let mut reply = self.read_head().await?;
        let length: usize = reply.header("content-length").map_or(0, |length| length.parse().unwrap());
        while self.bytes.len() < length {
            self.read_more().await?;
        }
        reply.body = String::from_utf8(self.bytes.drain(..length).collect()).unwrap();
        // Every error of every test must name its source. Only hyper's own refusals, which have no body, lack it.
        if reply.status >= 400 && length > 0 {
            let source = reply.header("x-restate-error-source");
            assert!(matches!(source, Some("ingress" | "invocation")), "{reply:?}");
            assert_eq!(reply.json()["source"].as_str(), source, "{reply:?}");
        }
        Some(reply)
    }

    pub(super) async fn read_head(&mut self) -> Option<Reply> {
        let head_len = loop {
            if let Some(at) = self.bytes.windows(4).position(|window| window == b"\r\n\r\n") {
                break at + 4;
            }
            self.read_more().await?;
        };
        let head: Vec<u8> = self.bytes.drain(..head_len).collect();
        let head = String::from_utf8(head).unwrap().to_ascii_lowercase();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        Some(Reply { status, head, body: String::new() })
    }

    /// `None` at the end of the connection.
    async fn read_more(&mut self) -> Option<()> {
        (self.stream.read_buf(&mut self.bytes).await.ok()? > 0).then_some(())
    }

    /// Waits until the server closes the connection.
    pub(super) async fn closed(&mut self) -> bool {
        let mut rest = Vec::new();
        matches!(self.stream.read_to_end(&mut rest).await, Ok(_) | Err(_))
    }
}

impl Reply {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    /// Returns the head and body without the `date` header.
    pub(super) fn text(&self) -> String {
        let head: Vec<_> = self.head.lines().filter(|line| !line.starts_with("date: ")).collect();
        format!("{}\n{}", head.join("\n"), self.body)
    }

    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

/// Sends one request on a connection of its own.
pub(super) async fn request(addr: SocketAddr, line: &str, headers: &[(&str, &str)], body: &str) -> Reply {
    let mut client = RawClient::connect(addr).await;
    let mut head = format!("{line} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n", body.len());
    for (name, value) in headers {
        head.push_str(&format!("{name}: {value}\r\n"));
    }
    client.write(format!("{head}\r\n{body}")).await;
    client.read().await.expect("a response")
}

pub(super) async fn post(addr: SocketAddr, path: &str, body: &str) -> Reply {
    request(addr, &format!("POST {path}"), &[("content-type", "application/json")], body).await
}

/// A call without an argument.
pub(super) async fn call(addr: SocketAddr, path: &str) -> Reply {
    request(addr, &format!("POST {path}"), &[], "").await
}

pub(super) async fn get(addr: SocketAddr, path: &str) -> Reply {
    request(addr, &format!("GET {path}"), &[], "").await
}
