//! The tokio runtimes of a node.

use tokio::runtime::Runtime;

use super::StartError;

pub(super) struct Runtimes {
    pub(super) listeners: BackgroundRuntime,
    /// Peer traffic has its own runtime, so that client requests cannot delay the replication that they wait for.
    pub(super) peers: BackgroundRuntime,
}

impl Runtimes {
    /// Gives each runtime `workers` threads.
    pub(super) fn new(workers: usize) -> Result<Self, StartError> {
        let listeners = background("abide-doors", "the runtime of the listeners", workers)?;
        Ok(Self { listeners, peers: background("abide-peers", "the runtime of the peers", workers)? })
    }
}

/// A runtime that may be dropped anywhere, also on a thread of another runtime.
pub(super) struct BackgroundRuntime(Option<Runtime>);

impl BackgroundRuntime {
    pub(super) fn handle(&self) -> &tokio::runtime::Handle {
        self.0.as_ref().expect("taken only when dropped").handle()
    }
}

impl Drop for BackgroundRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

pub(super) fn background(
    name: &'static str,
    what: &'static str,
    workers: usize,
) -> Result<BackgroundRuntime, StartError> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers)
        .thread_name(name)
        .enable_all()
        .build()
        .map(|runtime| BackgroundRuntime(Some(runtime)))
        .map_err(|source| StartError::System { what, source })
}
