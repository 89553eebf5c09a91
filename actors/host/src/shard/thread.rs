//! Starts the thread of a shard, and a successor when that thread is stuck in user code.
//!
//! The successor takes the estate: the channel, the parked calls and the workers with their flows. The drivers offer
//! the stored work again. The abandoned thread can submit nothing, and ends if its call ever returns.

use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use abide_sdk::service::Registry;
use actix::Actor as _;
use metrics::Gauge;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::{Shard, ShardEstate};
use crate::containment::STACK_BYTES;
use crate::containment::marker::{Marker, MarkerSample};
use crate::containment::watchdog::{ReplaceableThread, ThreadRole};
use crate::env::Env;
use crate::host::StartError;
use crate::metrics::ShardMetrics;
use crate::port::Port;
use crate::settings::HostSettings;

pub(crate) struct ShardThread {
    pub(crate) join: JoinHandle<()>,
    /// Closed when the thread ends.
    pub(crate) ended: mpsc::Receiver<()>,
}

/// Everything that a thread of one shard needs.
#[derive(Clone)]
pub(crate) struct ShardSpawner<P> {
    pub(crate) shard: usize,
    pub(crate) registry: Registry,
    pub(crate) port: P,
    pub(crate) settings: HostSettings,
    pub(crate) estate: Arc<ShardEstate>,
    pub(crate) current: Arc<Mutex<Option<ShardThread>>>,
}

impl<P: Port> ShardSpawner<P> {
    /// Starts the first thread, and waits until it has registered its metrics.
    pub(crate) fn start(&self) -> Result<(), StartError> {
        let ended = || StartError::Ended { shard: self.shard };
        self.spawn(|| true)?.ok_or_else(ended)?.recv().map_err(|_| ended())
    }

    /// Starts a thread, which takes the estate if `may_begin` then holds. A failure thus abandons no thread. The result
    /// receives a message once the shard runs.
    fn spawn(&self, may_begin: impl FnOnce() -> bool) -> Result<Option<mpsc::Receiver<()>>, StartError> {
        let shard = self.shard;
        let spawner = self.clone();
        let (ready, started) = mpsc::channel();
        let (begin, begun) = mpsc::channel();
        let (alive, ended) = mpsc::channel::<()>();
        let run = move || {
            let _alive = alive;
            let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return };
            if ready.send(()).is_ok() && begun.recv().is_ok() {
                spawner.run(runtime, &ready);
            }
        };
        let thread = std::thread::Builder::new().name(format!("abide-handlers-{shard}")).stack_size(STACK_BYTES);
        let join = thread.spawn(run).map_err(|source| StartError::Thread { shard, source })?;
        started.recv().map_err(|_| StartError::Ended { shard })?;
        if !may_begin() {
            return Ok(None);
        }
        begin.send(()).map_err(|_| StartError::Ended { shard })?;
        *self.current.lock() = Some(ShardThread { join, ended });
        Ok(Some(started))
    }

    fn run(self, runtime: tokio::runtime::Runtime, ready: &mpsc::Sender<()>) {
        let (needed, abandoned) = oneshot::channel();
        let depth = ShardMetrics::new(self.shard).mailbox_depth;
        let role = ThreadRole::Shard(Box::new(WatchedShard { spawner: self.clone(), needed: Some(needed), depth }));
        let _watched = self.settings.containment.watch_thread(Arc::default(), role);
        actix::System::with_tokio_rt(|| runtime).block_on(async move {
            let env = Env::new(&self.registry, self.port, self.settings, self.shard);
            let (running, stopped) = oneshot::channel();
            Shard::new(env, self.estate, running).start();
            // Only the first thread is awaited.
            let _ = ready.send(());
            // Both senders are never used, only dropped.
            futures_util::future::select(stopped, abandoned).await;
        });
    }
}

struct WatchedShard<P> {
    spawner: ShardSpawner<P>,
    needed: Option<oneshot::Sender<()>>,
    depth: Gauge,
}

impl<P: Port> ReplaceableThread for WatchedShard<P> {
    fn publish_gauges(&self) {
        super::set(&self.depth, self.spawner.estate.queued.calls.load(Ordering::Relaxed));
    }

    fn replace(&mut self, marker: &Marker, sample: MarkerSample) -> bool {
        // Flows run during routing only if the system refuses their worker threads.
        let Some(_state) = self.spawner.estate.state.try_lock().filter(|state| !state.inputs.is_closed()) else {
            return false;
        };
        match self.spawner.spawn(|| marker.abandon(sample)) {
            Ok(Some(_)) => {
                self.needed = None;
                tracing::info!(shard = self.spawner.shard, "replaced a stuck handler thread");
                true
            }
            Ok(None) => false,
            Err(error) => {
                let warnings = self.spawner.settings.containment.warnings();
                if warnings.admit("replacement".to_owned(), crate::clock::system()).is_some() {
                    tracing::error!(%error, "cannot replace a stuck handler thread");
                }
                false
            }
        }
    }
}
