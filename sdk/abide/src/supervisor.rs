//! Receives signals from the process's supervisor, and reports the node's state to systemd.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use abide_node::Stop;
use abide_node::config::Config;
use sd_notify::NotifyState;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::{Handle, Signals};
use tokio::sync::Notify;

/// Time that a starting node has to become ready after a stop signal. It may already have accepted requests, which a
/// regular stop answers.
const STARTUP_GRACE: Duration = Duration::from_millis(500);
/// Time after the shutdown delay and the wait for steps at which a stopping process is ended.
/// Code in its own routes can block a regular stop.
const STOP_TIME_MAX: Duration = Duration::from_secs(60);
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time in which a second signal counts as a copy of the first. Launchers forward the Ctrl-C that the terminal also sends.
const COPY_TIME: Duration = Duration::from_millis(200);

pub(crate) struct Supervisor {
    /// Notified on SIGTERM and SIGINT.
    pub(crate) stop: Arc<Notify>,
    /// Requested by a second such signal.
    pub(crate) hurry: Stop,
    /// Notified on SIGHUP.
    pub(crate) reload: Arc<Notify>,
    /// Dropped when the start has ended.
    starting: Option<mpsc::Sender<()>>,
    signals: Handle,
}

impl Supervisor {
    /// Installs the signal handlers. Call this before the node starts, because process 1 ignores signals that have no
    /// handler.
    pub(crate) fn listen(config: &Config) -> io::Result<Self> {
        let patience = config.ingress.shutdown_delay.saturating_add(config.handlers.stop_wait + STOP_TIME_MAX);
        let mut signals = Signals::new([SIGTERM, SIGINT, SIGHUP])?;
        let (starting, started) = mpsc::channel();
        let supervisor = Self {
            stop: Arc::default(),
            hurry: Stop::default(),
            reload: Arc::default(),
            starting: Some(starting),
            signals: signals.handle(),
        };
        let stop = Arc::clone(&supervisor.stop);
        let reload = Arc::clone(&supervisor.reload);
        let hurry = supervisor.hurry.clone();
        std::thread::Builder::new().name("abide-signals".to_owned()).spawn(move || {
            loop {
                match signals.forever().next() {
                    Some(SIGHUP) => reload.notify_one(),
                    Some(_) => break,
                    None => return,
                }
            }
            notify(NotifyState::Stopping);
            notify(NotifyState::ExtendTimeoutUsec(u32::try_from(patience.as_micros()).unwrap_or(u32::MAX)));
            if started.recv_timeout(STARTUP_GRACE) == Err(RecvTimeoutError::Timeout) {
                // A start can wait for other nodes indefinitely, and each of its steps is crash-safe.
                tracing::warn!("stopped by a signal during startup");
                std::process::exit(0);
            }
            stop.notify_one();
            enforce_stop(&mut signals, &hurry, patience);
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
fn enforce_stop(signals: &mut Signals, hurry: &Stop, patience: Duration) {
    let begun = Instant::now();
    while !signals.is_closed() {
        let stop_signals = signals.pending().filter(|signal| *signal != SIGHUP).count();
        if stop_signals > 0 && begun.elapsed() >= COPY_TIME {
            hurry.request();
        }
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
