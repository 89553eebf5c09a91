//! Spawns the tasks of a node.

use std::future::Future;

use tokio::runtime::Handle;

/// Runs futures beside each other. Clones run them in the same place.
#[derive(Clone)]
pub(crate) enum Tasks {
    /// On a runtime of the process.
    Runtime(Handle),
    /// In a simulated process: they end with it, and see its clock.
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

/// Runs work that blocks, beside everything else; `None` when the node ends meanwhile. In a simulated process it runs at once,
/// so that equal seeds give equal runs.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    #[cfg(feature = "testing")]
    if crate::clock::is_simulated() {
        return Some(work());
    }
    tokio::task::spawn_blocking(work).await.ok()
}
