//! Keeps the HTTP/1.1 connections to one deployment for later attempts.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, ThreadId};

use hyper::client::conn::http1::SendRequest;
use tokio::time::Instant;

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
    /// Takes this thread's newest connection whose last request and response have both ended.
    pub(crate) fn take(&self) -> Option<Http1Lease> {
        let mut idle = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        idle.retain(|it| !it.sender.is_closed() && now < it.since + IDLE_TIME);
        let thread = thread::current().id();
        let index = idle.iter().rposition(|it| it.thread == thread && it.sender.is_ready())?;
        Some(self.lease(idle.remove(index)?.sender))
    }

    pub(crate) fn lease(&self, sender: SendRequest<OutboxStream>) -> Http1Lease {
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
