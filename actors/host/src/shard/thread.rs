//! Starts the thread of a shard, and a successor when user code blocks that thread.
//!
//! The successor takes the estate: the channel, the parked calls and the workers with their flows. The drivers offer
//! the stored work again. The abandoned thread can submit only the result of its current turn, and then ends.

use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use abide_model::handover::InterruptReason;
use abide_sdk::service::Registry;
use actix::Actor as _;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::late::LateTurn;
use super::{Shard, ShardEstate};
use crate::containment::STACK_BYTES;
use crate::containment::marker::{Marker, MarkerSample};
use crate::containment::watchdog::{ReplaceableThread, ThreadRole};
use crate::env::Env;
use crate::host::StartError;
use crate::metrics::{ShardMetrics, steps_cut_off};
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
        let metrics = ShardMetrics::new(self.shard);
        let role = ThreadRole::Shard(Box::new(WatchedShard { spawner: self.clone(), needed: Some(needed), metrics }));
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
    metrics: ShardMetrics,
}

impl<P> WatchedShard<P> {
    /// Reports the attempts of deployments that stay behind on the abandoned thread.
    fn report_interrupted_flows(&self) {
        let flows = self.spawner.estate.flows_counted.swap(0, Ordering::Relaxed);
        let flows = u32::try_from(flows).unwrap_or(u32::MAX);
        if flows > 0 {
            self.metrics.flows_active.decrement(flows);
            self.metrics.flow_interruptions.increment(flows.into());
            steps_cut_off(InterruptReason::Blocked).increment(flows.into());
            tracing::warn!(flows, "running steps of deployments are repeated, because a turn blocks their thread");
        }
    }
}

impl<P: Port> ReplaceableThread for WatchedShard<P> {
    fn publish_gauges(&self) {
        super::set(&self.metrics.mailbox_depth, self.spawner.estate.queued.calls.load(Ordering::Relaxed));
    }

    fn replace(&mut self, marker: &Arc<Marker>, sample: MarkerSample) -> bool {
        let has_flows = self.spawner.estate.flows_counted.load(Ordering::Relaxed) > 0;
        if has_flows && marker.time_in(sample) < self.spawner.settings.neighbour_wait() {
            return false;
        }
        // Flows run during routing only if the system refuses their worker threads.
        let Some(mut state) = self.spawner.estate.state.try_lock().filter(|state| !state.inputs.is_closed()) else {
            return false;
        };
        let abandon = || {
            let late = LateTurn::of(marker, sample, &self.spawner.registry);
            let is_abandoned = if late.is_some() { marker.abandon_after_call(sample) } else { marker.abandon(sample) };
            if is_abandoned {
                state.inherited = marker.calls.evacuate(late.as_ref().map(|turn| &turn.site.invocation[..]));
                state.late.extend(late);
            }
            is_abandoned
        };
        match self.spawner.spawn(abandon) {
            Ok(Some(_)) => {
                self.report_interrupted_flows();
                self.needed = None;
                tracing::info!(shard = self.spawner.shard, "replaced a blocked handler thread");
                true
            }
            Ok(None) => false,
            Err(error) => {
                let warnings = self.spawner.settings.containment.warnings();
                if warnings.admit("replacement".to_owned(), crate::clock::system()).is_some() {
                    tracing::error!(%error, "cannot replace a blocked handler thread");
                }
                false
            }
        }
    }
}
