//! Additional connections to a peer, for long-running requests.
//!
//! They are opened on demand, and each carries only as many requests as every build accepts per connection.
//! Long-running requests therefore never delay frames or short requests.

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore},
};
use tokio_util::sync::CancellationToken;

use crate::{
    context::PeerContext,
    error::{NotSent, RequestError},
    identity::NodeId,
    outbound::{DialError, OutboundConnection, connect},
    wire::Wire,
};

/// Maximum requests per connection. The receiver accepts no more.
pub(crate) const REQUESTS_MAX: usize = 4_096;

#[derive(Default)]
pub(crate) struct PeerPool {
    open: Mutex<Vec<PooledConnection>>,
    /// Held while a connection is being opened.
    connecting: tokio::sync::Mutex<()>,
}

struct PooledConnection {
    connection: OutboundConnection,
    permits: Arc<Semaphore>,
}

impl PooledConnection {
    fn is_used(&self) -> bool {
        self.permits.available_permits() < REQUESTS_MAX
    }

    fn lease(&self) -> Option<Lease> {
        let permit = self.permits.clone().try_acquire_owned().ok()?;
        let OutboundConnection { wire, over, .. } = &self.connection;
        Some(Lease { wire: wire.clone(), over: over.clone(), _permit: permit })
    }
}

/// A permit for one request on a connection.
pub(crate) struct Lease {
    wire: Wire,
    over: CancellationToken,
    _permit: OwnedSemaphorePermit,
}

impl Lease {
    /// Sends one request and fails it if the connection is closed. HTTP/2 alone would keep the connection open while a
    /// request is pending.
    pub(crate) async fn request(&self, request: Bytes) -> Result<Bytes, RequestError> {
        tokio::select! {
            biased;
            answer = self.wire.request(request) => answer,
            () = self.over.cancelled() => Err(RequestError::Unknown("the connection ended".to_owned())),
        }
    }
}

impl PeerPool {
    /// Acquires a permit, and opens a connection on `runtime` if all are full.
    pub(crate) async fn lease(
        &self,
        node: NodeId,
        address: impl FnOnce() -> Result<String, NotSent>,
        context: &Arc<PeerContext>,
        runtime: &Handle,
    ) -> Result<Lease, NotSent> {
        if let Some(lease) = self.free() {
            return Ok(lease);
        }
        let _connecting = self.connecting.lock().await;
        // Another task may have opened a connection meanwhile, or found the peer unreachable.
        if let Some(lease) = self.free() {
            return Ok(lease);
        }
        let addr = address()?;
        let context = context.clone();
        let connecting = runtime.spawn(async move {
            let connection = connect(&context, &addr, Some(node), 0).await?;
            connection.wire.share(&context.tasks, connection.over.clone());
            Ok::<_, DialError>(connection)
        });
        let connection = connecting.await.map_err(|_| NotSent::NotConnected)??;
        let pooled = PooledConnection { connection, permits: Arc::new(Semaphore::new(REQUESTS_MAX)) };
        let lease = pooled.lease().ok_or(NotSent::Full)?;
        self.open().push(pooled);
        Ok(lease)
    }

    /// Uses the first connection with capacity, so that later ones drain and close.
    fn free(&self) -> Option<Lease> {
        let mut open = self.open();
        let mut first = true;
        open.retain(|pooled| {
            !pooled.connection.over.is_cancelled() && (std::mem::replace(&mut first, false) || pooled.is_used())
        });
        open.iter().find_map(PooledConnection::lease)
    }

    /// Closes all connections and fails their requests.
    pub(crate) fn end(&self) {
        self.open().clear();
    }

    fn open(&self) -> MutexGuard<'_, Vec<PooledConnection>> {
        self.open.lock().expect("the lock is not poisoned")
    }
}
