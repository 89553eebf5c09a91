//! Receives signals from the process's supervisor, and reports the node's state to systemd.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use sd_notify::NotifyState;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::{Handle, Signals};
use tokio::sync::Notify;

/// Time that a starting node has to become ready after a stop signal. It may already have accepted requests, which a
/// regular stop answers.
const STARTUP_GRACE: Duration = Duration::from_millis(500);
/// Time after the shutdown delay at which a stopping process is ended. Code in its own routes can block a regular stop.
const STOP_TIME_MAX: Duration = Duration::from_secs(60);
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(100);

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
    pub(crate) fn listen(shutdown_delay: Duration) -> io::Result<Self> {
        let mut signals = Signals::new([SIGTERM, SIGINT, SIGHUP])?;
        let (starting, started) = mpsc::channel();
        let supervisor =
            Self { stop: Arc::default(), reload: Arc::default(), starting: Some(starting), signals: signals.handle() };
        let stop = Arc::clone(&supervisor.stop);
        let reload = Arc::clone(&supervisor.reload);
        let handle = signals.handle();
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
                enforce_stop(&handle, shutdown_delay.saturating_add(STOP_TIME_MAX));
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

/// Ends the process unless the [`Supervisor`] is dropped within `patience`. The log has all acknowledged work.
fn enforce_stop(signals: &Handle, patience: Duration) {
    let begun = Instant::now();
    while !signals.is_closed() {
        if begun.elapsed() >= patience {
            tracing::error!(?patience, "the node has not stopped in time; ending the process");
            std::process::exit(1);
        }
        std::thread::sleep(STOP_POLL_INTERVAL);
    }
}

/// Does nothing unless `NOTIFY_SOCKET` is set.
fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "cannot notify the service manager at `NOTIFY_SOCKET`");
    }
}
