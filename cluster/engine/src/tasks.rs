//! Spawns the tasks of a node.

use std::future::Future;

use tokio::runtime::Handle;

/// The executor of a node's tasks.
#[derive(Clone)]
pub(crate) enum Tasks {
    Runtime(Handle),
    /// A simulated process. Its tasks use its clock and end with it.
    #[cfg(feature = "testing")]
    Simulated(crate::testing::cluster::ProcessTasks),
}

impl Tasks {
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        match self {
            Self::Runtime(runtime) => drop(runtime.spawn(task)),
            #[cfg(feature = "testing")]
            Self::Simulated(process) => process.spawn(task),
        }
    }
}

impl From<Handle> for Tasks {
    fn from(runtime: Handle) -> Self {
        Self::Runtime(runtime)
    }
}

/// Runs blocking work on another thread. Returns `None` if the node stops first. A simulated process runs the work
/// inline, so equal seeds give equal runs.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    #[cfg(feature = "testing")]
    if crate::clock::is_simulated() {
        return Some(work());
    }
    tokio::task::spawn_blocking(work).await.ok()
}
