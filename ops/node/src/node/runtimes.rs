//! The tokio runtimes of a node.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;

use super::StartError;

/// The name of the temporary threads that any of these runtimes starts for blocking work.
const BLOCKING_THREADS: &str = "abide-blocking";
/// Idle time after which such a thread ends. The threads take turns, so with Tokio's 10 s the ten disk checks per
/// second would keep up to 100 threads of a past burst alive.
const BLOCKING_IDLE_MAX: Duration = Duration::from_millis(500);
/// Tokio's default.
const BLOCKING_THREADS_MAX: usize = 512;
/// One thread reads the rows of a cut, and four handle its parts. The allocator keeps tens of MiB for each thread that
/// has handled parts, and a long cut would spread them over ever more threads.
const ARCHIVE_BLOCKING_THREADS_MAX: usize = 5;
/// Maximum wait for a runtime's workers. Tokio continues with fewer if the system refuses a thread.
const WORKER_START_MAX: Duration = Duration::from_secs(10);
const WORKER_POLL_INTERVAL: Duration = Duration::from_micros(200);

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
    build(name, what, workers, BLOCKING_THREADS_MAX)
}

pub(super) fn archive() -> Result<BackgroundRuntime, StartError> {
    build("abide-archive", "the runtime of the archive", 1, ARCHIVE_BLOCKING_THREADS_MAX)
}

fn build(
    name: &'static str,
    what: &'static str,
    workers: usize,
    blocking_threads_max: usize,
) -> Result<BackgroundRuntime, StartError> {
    // Tokio names both kinds of threads alike, but it starts all workers first.
    let started = AtomicUsize::new(0);
    let next_name = move || {
        let is_worker = started.fetch_add(1, Ordering::Relaxed) < workers;
        String::from(if is_worker { name } else { BLOCKING_THREADS })
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers)
        .thread_name_fn(next_name)
        .max_blocking_threads(blocking_threads_max)
        .thread_keep_alive(BLOCKING_IDLE_MAX)
        .enable_all()
        .build()
        .map_err(|source| StartError::System { what, source })?;
    wait_for_workers(&runtime);
    Ok(BackgroundRuntime(Some(runtime)))
}

/// Blocks until each worker of a new runtime has parked once. Workers and blocking tasks share one queue, so a thread
/// for an early blocking task could otherwise become a worker.
fn wait_for_workers(runtime: &Runtime) {
    let metrics = runtime.metrics();
    let begun = Instant::now();
    let is_starting = |worker| metrics.worker_park_count(worker) == 0;
    while (0..metrics.num_workers()).any(is_starting) && begun.elapsed() < WORKER_START_MAX {
        std::thread::sleep(WORKER_POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn burst_of_the_archive_uses_few_threads() {
        let runtime = archive().unwrap();
        let work = || {
            std::thread::sleep(Duration::from_millis(5));
            std::thread::current().id()
        };
        let mut threads = std::collections::HashSet::new();
        for task in [work; 40].map(|work| runtime.handle().spawn_blocking(work)) {
            threads.insert(task.await.unwrap());
        }
        assert!(threads.len() <= ARCHIVE_BLOCKING_THREADS_MAX, "{threads:?}");
    }

    #[tokio::test]
    async fn blocking_thread_is_not_named_like_a_worker() {
        let name = || std::thread::current().name().unwrap().to_owned();
        // The first task races with the start of the workers.
        for _ in 0..50 {
            let runtime = background("worker", "the runtime", 4).unwrap();
            assert_eq!(runtime.handle().spawn_blocking(name).await.unwrap(), BLOCKING_THREADS);
            assert_eq!(runtime.handle().spawn(async move { name() }).await.unwrap(), "worker");
        }
    }
}
