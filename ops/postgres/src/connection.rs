//! The connections of a node to one database.

mod endpoint;
mod hosts;
mod parameters;
mod password_file;
mod service_file;
mod tls;

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::AbortHandle;
use tokio_postgres::Client;

pub(crate) use self::endpoint::PostgresEndpoint;
pub(crate) use self::parameters::ConnectionStringError;
pub(crate) use self::tls::CertificateFileError;
use crate::error::PostgresError;

const CONNECTIONS_MAX: usize = 4;
/// A projection that is not idle commits more often than this.
const UNUSED_AFTER: Duration = Duration::from_secs(10);

/// The conditions on positions rely on `READ COMMITTED`. The idle timeout frees the locks of a frozen node. The
/// statement timeout replaces that of the role, because a sweep reads a whole table.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = '10s'; \
                     SET LOCAL idle_in_transaction_session_timeout = '30s'; SET LOCAL statement_timeout = '9min'";

pub(crate) struct PostgresPool {
    pub(crate) endpoint: PostgresEndpoint,
    permits: Semaphore,
    idle: Mutex<Vec<PostgresSession>>,
    used_at: Mutex<Instant>,
}

struct PostgresSession {
    client: Client,
    /// The task that owns the socket.
    task: AbortHandle,
}

/// Dropping it closes its connection, which rolls the transaction back.
pub(crate) struct PooledTransaction<'a> {
    pool: &'a PostgresPool,
    session: PostgresSession,
    _permit: SemaphorePermit<'a>,
}

impl PostgresPool {
    pub(crate) fn new(endpoint: PostgresEndpoint) -> Self {
        Self {
            endpoint,
            permits: Semaphore::new(CONNECTIONS_MAX),
            idle: Mutex::default(),
            used_at: Mutex::new(Instant::now()),
        }
    }

    pub(crate) async fn begin(&self) -> Result<PooledTransaction<'_>, PostgresError> {
        let permit = self.permits.acquire().await.expect("the semaphore is never closed");
        let session = match self.take_idle() {
            Some(session) => session,
            None => self.connect().await?,
        };
        session.client.batch_execute(BEGIN).await?;
        Ok(PooledTransaction { pool: self, session, _permit: permit })
    }

    /// Closes the connections unless another projection still uses them. They would keep a serverless database awake.
    pub(crate) fn close_unused(&self) {
        if self.used_at.lock().elapsed() >= UNUSED_AFTER {
            self.idle.lock().clear();
        }
    }

    fn take_idle(&self) -> Option<PostgresSession> {
        let mut idle = self.idle.lock();
        idle.retain(|session| !session.client.is_closed());
        idle.pop()
    }

    async fn connect(&self) -> Result<PostgresSession, PostgresError> {
        let (client, socket) = self.endpoint.connect().await?;
        Ok(PostgresSession { client, task: tokio::spawn(socket).abort_handle() })
    }
}

impl PooledTransaction<'_> {
    pub(crate) fn client(&self) -> &Client {
        &self.session.client
    }

    pub(crate) async fn commit(self) -> Result<(), PostgresError> {
        self.client().batch_execute("COMMIT").await?;
        *self.pool.used_at.lock() = Instant::now();
        self.pool.idle.lock().push(self.session);
        Ok(())
    }
}

impl Drop for PostgresSession {
    fn drop(&mut self) {
        self.task.abort();
    }
}
