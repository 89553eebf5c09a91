//! A minimal client for the events of a [`crate::app::Beacon`].

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;

use anyhow::{Context as _, ensure};
use hdrhistogram::Histogram;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::app::now_us;

const BUFFER_BYTES: usize = 512;
const DATA_PREFIX: &str = "data: ";

/// The latencies of all watchers in µs.
pub(crate) struct EventTally {
    /// Events of writes that were due before this time are not counted.
    pub(crate) from_us: u64,
    pub(crate) since_due: Histogram<u64>,
    pub(crate) since_run: Histogram<u64>,
}

impl EventTally {
    pub(crate) fn new() -> anyhow::Result<Self> {
        Ok(Self { from_us: u64::MAX, since_due: Histogram::new(3)?, since_run: Histogram::new(3)? })
    }
}

pub(crate) struct Watcher {
    stream: BufReader<TcpStream>,
    line: String,
}

impl Watcher {
    /// Returns once the first value has arrived.
    pub(crate) async fn open(ingress: SocketAddr, path: &str) -> anyhow::Result<Self> {
        let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\naccept: text/event-stream\r\n\r\n");
        let mut watcher = Self::send(ingress, &request, BUFFER_BYTES).await?;
        watcher.next_value().await?;
        Ok(watcher)
    }

    /// Sends the text of any request for events, and checks the status of the response.
    pub(super) async fn send(ingress: SocketAddr, request: &str, buffer_bytes: usize) -> anyhow::Result<Self> {
        let mut stream = TcpStream::connect(ingress).await.context("connecting (is `ulimit -n` high enough?)")?;
        stream.write_all(request.as_bytes()).await?;
        let mut watcher = Self { stream: BufReader::with_capacity(buffer_bytes, stream), line: String::new() };
        let status = watcher.next_line().await?;
        ensure!(status.starts_with("HTTP/1.1 200"), "the ingress returned {status}");
        Ok(watcher)
    }

    /// Records every event in `tally`. Returns only on an error.
    pub(crate) async fn count(mut self, tally: Rc<RefCell<EventTally>>) -> anyhow::Result<()> {
        loop {
            let (due_us, run_us) = self.next_value().await?;
            let now = now_us();
            let mut tally = tally.borrow_mut();
            if due_us >= tally.from_us {
                tally.since_due.record(now.saturating_sub(due_us))?;
                tally.since_run.record(now.saturating_sub(run_us))?;
            }
        }
    }

    async fn next_value(&mut self) -> anyhow::Result<(u64, u64)> {
        let data = self.next_data().await?;
        parse_times(data).with_context(|| format!("an unexpected event: {data}"))
    }

    /// Skips headers and the sizes of chunks. The ingress never splits an event across chunks.
    pub(super) async fn next_data(&mut self) -> anyhow::Result<&str> {
        while !self.next_line().await?.starts_with(DATA_PREFIX) {
            ensure!(self.line.trim_end() != "0", "the ingress ended a watch");
        }
        Ok(self.line[DATA_PREFIX.len()..].trim_end())
    }

    async fn next_line(&mut self) -> anyhow::Result<&str> {
        self.line.clear();
        ensure!(self.stream.read_line(&mut self.line).await? > 0, "the ingress closed the connection of a watch");
        Ok(self.line.trim_end())
    }
}

/// Reads a beacon's two times from the result of its handler, or from the page of a live query.
fn parse_times(data: &str) -> Option<(u64, u64)> {
    if data.starts_with('[') {
        return serde_json::from_str(data).ok();
    }
    let page: Value = serde_json::from_str(data).ok()?;
    let [_channel, due_us, run_us] = page["hits"][0]["values"].as_array()?.as_slice() else { return None };
    Some((due_us.as_u64()?, run_us.as_u64()?))
}
