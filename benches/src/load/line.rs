//! A caller's transport to the node, and response validation.

use std::net::SocketAddr;
use std::time::Duration;

use abide::Client;
use anyhow::{Context as _, bail};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::Request;
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioExecutor, TokioIo};

use super::access::NodeAccess;
use super::args::Target;
use super::batch;
use super::http1::Connection;
use crate::app::{Counter, Steps};

const HOUR: Duration = Duration::from_secs(3_600);

/// A transport for one call at a time.
pub(super) enum Line {
    Client(Client),
    /// Connections that are used in turn.
    Http1(Vec<Connection>),
    /// A connection and the value of its `authorization` header.
    Http2(SendRequest<Full<Bytes>>, Option<String>),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) target: Target,
    pub(super) key: u64,
    /// The argument of flows.
    pub(super) number: i64,
}

impl Call {
    fn key(&self) -> String {
        format!("k{}", self.key)
    }

    fn path(&self) -> String {
        match self.target {
            Target::Add => format!("/Counter/k{}/add", self.key),
            Target::Get => format!("/Counter/k{}/get", self.key),
            Target::Echo => "/Flow/echo".into(),
            Target::Three => "/Flow/three".into(),
            Target::Send => format!("/Counter/k{}/add/send", self.key),
            Target::Later => format!("/Counter/k{}/add/send?delay=1h", self.key),
        }
    }

    fn body(&self) -> String {
        match self.target {
            Target::Add | Target::Send | Target::Later => "1".into(),
            Target::Get => String::new(),
            Target::Echo | Target::Three => self.number.to_string(),
        }
    }

    pub(super) fn check(&self, answer: i64) -> anyhow::Result<()> {
        let right = match self.target {
            Target::Add => answer > 0,
            Target::Get => answer >= 0,
            Target::Echo => answer == self.number,
            Target::Three => answer == self.number + 3,
            Target::Send | Target::Later => answer == ACCEPTED,
        };
        if !right {
            bail!("a wrong answer: {answer} to {self:?}");
        }
        Ok(())
    }
}

/// Opens HTTP/1.1 transports for `count` callers, spread over the `listeners`.
pub(super) async fn open_http1(
    listeners: &[SocketAddr],
    count: usize,
    access: &NodeAccess,
) -> anyhow::Result<Vec<Line>> {
    let mut lines = Vec::with_capacity(count);
    // With fewer callers than nodes, each caller uses all nodes, so the placement of leaders has no effect.
    let nodes_per_caller = if count < listeners.len() { listeners.len() } else { 1 };
    for number in 0..count {
        let mut opened = Vec::new();
        for ingress in listeners.iter().cycle().skip(number % listeners.len()).take(nodes_per_caller) {
            opened.push(Connection::open_with(*ingress, access).await?);
        }
        lines.push(Line::Http1(opened));
    }
    Ok(lines)
}

/// Opens an HTTP/2 connection with prior knowledge.
pub(super) async fn open_http2(to: SocketAddr, access: &NodeAccess) -> anyhow::Result<SendRequest<Full<Bytes>>> {
    let stream = access.connect(to).await?;
    let (sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    // Connection errors surface in the calls.
    tokio::spawn(connection);
    Ok(sender)
}

fn next(connections: &mut [Connection]) -> &mut Connection {
    connections.rotate_left(1);
    &mut connections[0]
}

impl Line {
    /// Sends all `calls` in one request.
    pub(super) async fn call_all(&mut self, calls: &[Call]) -> anyhow::Result<()> {
        match (self, calls) {
            (line, [call]) => line.call(*call).await,
            (Self::Http1(connections), _) => batch::call(next(connections), calls).await,
            _ => bail!("batches need HTTP/1.1"),
        }
    }

    pub(super) async fn call(&mut self, call: Call) -> anyhow::Result<()> {
        let answer = match self {
            Self::Client(client) => in_process(client, call).await?,
            Self::Http1(connections) => {
                let (status, body) = next(connections).post(&call.path(), &call.body()).await?;
                read(status, body)?
            }
            Self::Http2(sender, authorization) => {
                let mut request = Request::post(format!("http://localhost{}", call.path()));
                if let Some(authorization) = authorization {
                    request = request.header("authorization", authorization.as_str());
                }
                let request =
                    request.header("content-type", "application/json").body(Full::new(Bytes::from(call.body())))?;
                sender.ready().await?;
                let answer = sender.send_request(request).await?;
                let status = answer.status().as_u16();
                read(status, &answer.into_body().collect().await?.to_bytes())?
            }
        };
        call.check(answer)
    }
}

async fn in_process(client: &Client, call: Call) -> anyhow::Result<i64> {
    Ok(match call.target {
        Target::Add => client.object::<Counter>(call.key()).add(1).await?,
        Target::Get => client.object::<Counter>(call.key()).get().await?,
        Target::Echo => client.service::<Steps>().echo(call.number).await?,
        Target::Three => client.service::<Steps>().three(call.number).await?,
        Target::Send => client.object::<Counter>(call.key()).add(1).send().await.map(|_| ACCEPTED)?,
        Target::Later => client.object::<Counter>(call.key()).add(1).send_after(HOUR).await.map(|_| ACCEPTED)?,
    })
}

/// Placeholder result for an accepted send.
const ACCEPTED: i64 = 202;

fn read(status: u16, body: &[u8]) -> anyhow::Result<i64> {
    if i64::from(status) == ACCEPTED {
        return Ok(ACCEPTED);
    }
    if status != 200 {
        bail!("status {status}: {}", String::from_utf8_lossy(body));
    }
    std::str::from_utf8(body)?.trim().parse().context("the answer is not a number")
}
