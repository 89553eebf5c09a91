//! Spawns the tasks of a node.

use std::future::Future;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::runtime::Handle;

/// An executor other than Tokio's runtime, such as a simulated process.
pub(crate) trait Spawner: Send + Sync {
    fn spawn_boxed(&self, task: BoxFuture<'static, ()>);
}

/// The executor of a node's tasks.
#[derive(Clone)]
pub(crate) enum Tasks {
    /// Spawns without the extra allocation of a [`Spawner`].
    Runtime(Handle),
    #[cfg_attr(not(feature = "testing"), allow(dead_code, reason = "only simulations supply a spawner"))]
    Supplied(Arc<dyn Spawner>),
}

impl Tasks {
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        match self {
            Self::Runtime(runtime) => drop(runtime.spawn(task)),
            Self::Supplied(spawner) => spawner.spawn_boxed(Box::pin(task)),
        }
    }
}

impl From<Handle> for Tasks {
    fn from(runtime: Handle) -> Self {
        Self::Runtime(runtime)
    }
}

/// Runs blocking work on another thread. Returns `None` if the node stops first. A test world or a simulated process
/// runs the work inline, so equal seeds give equal runs.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    #[cfg(feature = "testing")]
    if crate::clock::is_virtual() {
        return Some(work());
    }
    tokio::task::spawn_blocking(work).await.ok()
}

#[cfg(all(test, feature = "testing"))]
mod tests {
    use std::thread::current;

    use abide_model::id::Millis;

    use super::*;

    #[tokio::test]
    async fn blocking_work_leaves_the_thread_only_outside_of_a_world() {
        assert_ne!(blocking(|| current().id()).await, Some(current().id()));
        let _clock = crate::clock::follow_tokio(Millis(0));
        assert_eq!(blocking(|| current().id()).await, Some(current().id()));
    }
}
