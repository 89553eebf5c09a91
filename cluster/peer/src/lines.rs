//! Additional connections to a peer, for long-running requests.
//!
//! They are opened on demand, and each carries only as many requests as every build accepts per connection. Long-running
//! requests therefore never delay frames or short requests.

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore},
};
use tokio_util::sync::CancellationToken;

use crate::{
    context::Context,
    error::{AskError, NotSent},
    identity::NodeId,
    outbound::{ConnectError, Connection, connect},
    wire::Wire,
};

/// Maximum requests per connection. Older builds accept no more.
pub(crate) const REQUESTS_MAX: usize = 4_096;

#[derive(Default)]
pub(crate) struct Lines {
    open: Mutex<Vec<Line>>,
    /// Held while a connection is being opened.
    making: tokio::sync::Mutex<()>,
}

struct Line {
    connection: Connection,
    places: Arc<Semaphore>,
}

impl Line {
    fn is_used(&self) -> bool {
        self.places.available_permits() < REQUESTS_MAX
    }

    fn seat(&self) -> Option<Seat> {
        let place = self.places.clone().try_acquire_owned().ok()?;
        let Connection { wire, over, .. } = &self.connection;
        Some(Seat { wire: wire.clone(), over: over.clone(), _place: place })
    }
}

/// A permit for one request on a connection.
pub(crate) struct Seat {
    wire: Wire,
    over: CancellationToken,
    _place: OwnedSemaphorePermit,
}

impl Seat {
    /// Sends one request and fails it if the connection is closed. HTTP/2 alone would keep the connection open while a request is
    /// pending.
    pub(crate) async fn ask(&self, request: Bytes) -> Result<Bytes, AskError> {
        tokio::select! {
            biased;
            answer = self.wire.ask(request) => answer,
            () = self.over.cancelled() => Err(AskError::Unknown("the connection ended".to_owned())),
        }
    }
}

impl Lines {
    /// Acquires a permit, and opens a connection on `runtime` if all are full.
    pub(crate) async fn seat(
        &self,
        node: NodeId,
        address: impl FnOnce() -> Result<String, NotSent>,
        context: &Arc<Context>,
        runtime: &Handle,
    ) -> Result<Seat, NotSent> {
        if let Some(seat) = self.free() {
            return Ok(seat);
        }
        let _making = self.making.lock().await;
        // Another task may have opened a connection meanwhile, or found the peer unreachable.
        if let Some(seat) = self.free() {
            return Ok(seat);
        }
        let (addr, context) = (address()?, context.clone());
        let connecting = runtime.spawn(async move {
            let connection = connect(&context, &addr, Some(node), 0).await?;
            connection.wire.share(&context.tasks, connection.over.clone());
            Ok::<_, ConnectError>(connection)
        });
        let connection = connecting.await.map_err(|_| NotSent::NotConnected)??;
        let line = Line { connection, places: Arc::new(Semaphore::new(REQUESTS_MAX)) };
        let seat = line.seat().ok_or(NotSent::Full)?;
        self.open().push(line);
        Ok(seat)
    }

    /// Uses the first connection with capacity, so that later ones drain and close.
    fn free(&self) -> Option<Seat> {
        let mut open = self.open();
        let mut first = true;
        open.retain(|line| {
            !line.connection.over.is_cancelled() && (std::mem::replace(&mut first, false) || line.is_used())
        });
        open.iter().find_map(Line::seat)
    }

    /// Closes all connections and fails their requests.
    pub(crate) fn end(&self) {
        self.open().clear();
    }

    fn open(&self) -> MutexGuard<'_, Vec<Line>> {
        self.open.lock().expect("the lock is not poisoned")
    }
}
