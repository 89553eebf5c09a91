//! Keeps the HTTP/1.1 connections to one deployment for later attempts.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, ThreadId};

use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use tokio::time::{Instant, timeout};

use crate::endpoint::Io;
use crate::outbox::OutboxStream;
use crate::pool::IDLE_TIME;

/// Maximum idle connections. A further one replaces the oldest.
const IDLE_CONNECTIONS_MAX: usize = 256;

struct IdleHttp1 {
    sender: SendRequest<OutboxStream>,
    /// The thread that runs the connection's task.
    thread: ThreadId,
    since: Instant,
}

/// The idle connections, oldest first. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Http1Pool(Arc<Mutex<VecDeque<IdleHttp1>>>);

impl Http1Pool {
    pub(crate) async fn open(&self, io: Box<dyn Io>) -> Result<Http1Lease, hyper::Error> {
        let (sender, mut connection) = handshake(TokioIo::new(io)).await?;
        let pool = self.clone();
        // Connection errors surface through the request.
        tokio::spawn(async move {
            // A replaced deployment gets no further attempt that would close its idle connections.
            while timeout(IDLE_TIME, &mut connection).await.is_err() {
                drop(pool.close_expired());
            }
        });
        Ok(self.lease(sender))
    }

    /// Takes this thread's newest connection whose last request and response have both ended.
    pub(crate) fn take(&self) -> Option<Http1Lease> {
        let mut idle = self.close_expired();
        let thread = thread::current().id();
        let index = idle.iter().rposition(|it| it.thread == thread && it.sender.is_ready())?;
        Some(self.lease(idle.remove(index)?.sender))
    }

    /// Returns the remaining connections.
    fn close_expired(&self) -> MutexGuard<'_, VecDeque<IdleHttp1>> {
        let mut idle = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        idle.retain(|it| !it.sender.is_closed() && now < it.since + IDLE_TIME);
        idle
    }

    fn lease(&self, sender: SendRequest<OutboxStream>) -> Http1Lease {
        Http1Lease { sender: Some(sender), pool: self.clone() }
    }
}

/// Returns its connection to the pool when it is dropped. hyper closes a connection whose response was abandoned.
pub(crate) struct Http1Lease {
    sender: Option<SendRequest<OutboxStream>>,
    pool: Http1Pool,
}

impl Http1Lease {
    pub(crate) fn sender(&mut self) -> &mut SendRequest<OutboxStream> {
        self.sender.as_mut().expect("only the drop takes the sender")
    }
}

impl Drop for Http1Lease {
    fn drop(&mut self) {
        let Some(sender) = self.sender.take() else { return };
        let mut idle = self.pool.0.lock().unwrap_or_else(PoisonError::into_inner);
        if idle.len() == IDLE_CONNECTIONS_MAX {
            idle.pop_front();
        }
        idle.push_back(IdleHttp1 { sender, thread: thread::current().id(), since: Instant::now() });
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn idle_connection_without_further_attempts_is_closed() {
        let pool = Http1Pool::default();
        let (client, mut server) = duplex(64);
        let lease = pool.open(Box::new(client)).await.unwrap();
        assert!(timeout(IDLE_TIME * 3, server.read_u8()).await.is_err(), "a leased connection stays open");
        drop(lease);
        let end = timeout(IDLE_TIME * 3, server.read_u8()).await.unwrap().unwrap_err();
        assert_eq!(end.kind(), std::io::ErrorKind::UnexpectedEof);
    }
}
