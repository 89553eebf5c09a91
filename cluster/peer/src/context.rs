//! Shared state and HTTP/2 limits.

use std::{
    collections::HashMap,
    future::Future,
    sync::{Arc, RwLock},
};

use tokio::sync::{Notify, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    admission::PeerAdmission,
    identity::{NodeId, PeerIdentity},
    log_once::LogOnce,
    refusal::Refusal,
    registry::PeerRegistry,
    settings::PeerSettings,
    tls::TlsStore,
};

/// Flow control window of one HTTP/2 stream.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// Exceeds a stream's window, so that one slow stream cannot block the others.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// Larger HTTP/2 frames are cheaper, and smaller ones interleave better.
pub(crate) const HTTP_FRAME_BYTES: u32 = 128 << 10;
/// Bytes that HTTP/2 buffers per stream before it applies backpressure.
pub(crate) const SEND_BUFFER_BYTES: usize = 1 << 20;
/// Streams that may be reset before they are accepted. HTTP/2 treats more as an attack.
pub(crate) const RESETS_MAX: usize = 4_096;

/// State shared by all connections of a node.
pub(crate) struct PeerContext {
    pub(crate) settings: PeerSettings,
    /// Present unless TLS is off.
    pub(crate) tls: Option<TlsStore>,
    pub(crate) admission: watch::Sender<PeerAdmission>,
    pub(crate) registry: PeerRegistry,
    /// Ends the reconnect backoff of each current peer.
    pub(crate) wakeups: RwLock<HashMap<NodeId, Arc<Notify>>>,
    pub(crate) tasks: TaskTracker,
    pub(crate) stop: CancellationToken,
    /// Refusals that were logged, by the other side and the reason.
    pub(crate) refusals: LogOnce<(String, Refusal)>,
    identity: RwLock<Arc<PeerIdentity>>,
}

impl PeerContext {
    pub(crate) fn new(identity: PeerIdentity, settings: PeerSettings, tls: Option<TlsStore>) -> Self {
        Self {
            admission: watch::Sender::new(settings.admission),
            settings,
            tls,
            registry: PeerRegistry::default(),
            wakeups: RwLock::default(),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
            refusals: LogOnce::new(),
            identity: RwLock::new(Arc::new(identity)),
        }
    }

    pub(crate) fn identity(&self) -> Arc<PeerIdentity> {
        self.identity.read().expect("the lock is not poisoned").clone()
    }

    pub(crate) fn change_identity(&self, change: impl FnOnce(&mut PeerIdentity)) {
        let mut identity = self.identity.write().expect("the lock is not poisoned");
        change(Arc::make_mut(&mut identity));
    }

    pub(crate) fn admission(&self) -> PeerAdmission {
        *self.admission.borrow()
    }

    pub(crate) async fn until_admission(&self, condition: impl Fn(PeerAdmission) -> bool) {
        // The sender is part of `self`, so the channel cannot close while this waits.
        let _ = self.admission.subscribe().wait_for(|admission| condition(*admission)).await;
    }

    /// Closes a plain connection through `over` once its peer, which speaks `protocol`, needs a credential.
    pub(crate) fn watch_plain(self: &Arc<Self>, protocol: u32, over: CancellationToken) {
        let context = self.clone();
        self.tasks.spawn(async move {
            tokio::select! {
                () = context.until_admission(|admission| !admission.allows_plain(protocol)) => over.cancel(),
                () = over.cancelled() => {}
                () = context.stop.cancelled() => {}
            }
        });
    }

    pub(crate) fn wakeup(&self, node: NodeId) -> Option<Arc<Notify>> {
        self.wakeups.read().expect("the lock is not poisoned").get(&node).cloned()
    }
}

/// Spawns HTTP/2 tasks so that shutdown waits for them.
#[derive(Clone)]
pub(crate) struct TrackedExecutor(pub(crate) TaskTracker);

impl<F> hyper::rt::Executor<F> for TrackedExecutor
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, future: F) {
        self.0.spawn(future);
    }
}
