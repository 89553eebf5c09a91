//! Receives signals from the process's supervisor, and reports the node's state to systemd.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use sd_notify::NotifyState;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::{Handle, Signals};
use tokio::sync::Notify;

/// Time that a starting node has to become ready after a stop signal. It may already have accepted requests, which a
/// regular stop answers.
const STARTUP_GRACE: Duration = Duration::from_millis(500);

pub(crate) struct Supervisor {
    /// Notified on SIGTERM and SIGINT.
    pub(crate) stop: Arc<Notify>,
    /// Notified on SIGHUP.
    pub(crate) reload: Arc<Notify>,
    /// Dropped when the start has ended.
    starting: Option<mpsc::Sender<()>>,
    signals: Handle,
}

impl Supervisor {
    /// Installs the signal handlers. Call this before the node starts, because process 1 ignores signals that have no
    /// handler.
    pub(crate) fn listen() -> io::Result<Self> {
        let mut signals = Signals::new([SIGTERM, SIGINT, SIGHUP])?;
        let (starting, started) = mpsc::channel();
        let supervisor =
            Self { stop: Arc::default(), reload: Arc::default(), starting: Some(starting), signals: signals.handle() };
        let stop = Arc::clone(&supervisor.stop);
        let reload = Arc::clone(&supervisor.reload);
        std::thread::Builder::new().name("abide-signals".to_owned()).spawn(move || {
            for signal in &mut signals {
                if signal == SIGHUP {
                    reload.notify_one();
                    continue;
                }
                notify(NotifyState::Stopping);
                if started.recv_timeout(STARTUP_GRACE) == Err(RecvTimeoutError::Timeout) {
                    // A start can wait for other nodes indefinitely, and each of its steps is crash-safe.
                    tracing::warn!("stopped by a signal during startup");
                    std::process::exit(0);
                }
                stop.notify_one();
            }
        })?;
        Ok(supervisor)
    }

    pub(crate) fn report_ready(&mut self) {
        self.starting = None;
        notify(NotifyState::Ready);
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.signals.close();
    }
}

/// Does nothing unless `NOTIFY_SOCKET` is set.
fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "cannot notify the service manager at `NOTIFY_SOCKET`");
    }
}
