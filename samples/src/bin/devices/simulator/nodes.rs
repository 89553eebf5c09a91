//! The nodes that the simulator uses in turn.

use std::cell::Cell;
use std::sync::Arc;

use abide::client::HttpTransport;
use abide::prelude::*;
use axum::BoxError;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::{PATIENCE, jittered};
use crate::error::FleetError;

/// Requests in flight. Each needs a connection, in addition to the sockets.
const REQUESTS_MAX: usize = 64;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(crate) struct Nodes {
    /// The nodes' URLs with the scheme `ws`.
    pub(super) socket_urls: Vec<String>,
    clients: Vec<Client>,
    turns: Cell<usize>,
    requests: Semaphore,
}

impl Nodes {
    pub(crate) fn new(urls: &[String]) -> Result<Self, BoxError> {
        let mut clients = Vec::new();
        for url in urls {
            clients.push(Client::new(Arc::new(HttpTransport::new(url.as_str())?)));
        }
        let socket_urls = urls.iter().map(|url| url.trim_end_matches('/').replacen("http", "ws", 1)).collect();
        Ok(Self { socket_urls, clients, turns: Cell::new(0), requests: Semaphore::new(REQUESTS_MAX) })
    }

    /// Returns the place of the next node in turn.
    pub(super) fn pick(&self) -> usize {
        self.turns.replace(self.turns.get() + 1) % self.clients.len()
    }

    /// Repeats a request on one node after another, until its handler answers.
    pub(super) async fn call<F>(&self, request: impl Fn(&Client) -> F) -> Result<(), BoxError>
    where
        F: Future<Output = Result<(), CallError<FleetError>>>,
    {
        let _permit = self.requests.acquire().await?;
        let deadline = Instant::now() + PATIENCE;
        loop {
            let error: BoxError = match timeout(REQUEST_TIMEOUT, request(&self.clients[self.pick()])).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(CallError::Domain(error))) => return Err(error.into()),
                Ok(Err(error)) => error.into(),
                Err(elapsed) => elapsed.into(),
            };
            if Instant::now() >= deadline {
                return Err(error);
            }
            sleep(jittered(RETRY_DELAY)).await;
        }
    }
}
