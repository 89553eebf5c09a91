//! Moves the action of a blocking step off the thread of its flow.

use std::any::Any;
use std::cell::OnceCell;
use std::panic::resume_unwind;

use futures_util::future::LocalBoxFuture;

/// Stack size without a host. It equals the host's, so that a test can recurse as deeply as a node.
const STACK_BYTES: usize = 8 << 20;

thread_local! {
    static THREADS: OnceCell<Box<dyn BlockingThreads>> = const { OnceCell::new() };
}

/// The result of a [`BlockingJob`], in a type that only its step knows.
pub type BlockingOutput = Box<dyn Any + Send>;
/// The action of a blocking step.
pub type BlockingJob = Box<dyn FnOnce() -> BlockingOutput + Send>;

/// The host's threads for blocking steps.
pub trait BlockingThreads {
    /// Runs `job` for the flow that this thread is polling. The future resumes a panic of the job, and returns `None`
    /// if no thread could start. Dropping it withdraws a job that has not started.
    fn run(&self, job: BlockingJob) -> LocalBoxFuture<'static, Option<BlockingOutput>>;
}

/// Makes the flows of the current thread use `threads`. A second call does nothing.
pub fn attach(threads: impl BlockingThreads + 'static) {
    THREADS.with(|attached| drop(attached.set(Box::new(threads))));
}

/// Returns `None` if no thread could start.
pub(crate) async fn run<T: Send + 'static>(action: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let output = start(Box::new(|| Box::new(action()))).await?;
    Some(*output.downcast().expect("the job has boxed a `T`"))
}

fn start(job: BlockingJob) -> LocalBoxFuture<'static, Option<BlockingOutput>> {
    THREADS.with(|threads| match threads.get() {
        Some(threads) => threads.run(job),
        None => Box::pin(async { run_and_join(job) }),
    })
}

/// A simulation waits for the job, so that equal seeds give equal runs. The job still needs its own thread, because
/// many blocking clients panic inside an async runtime.
fn run_and_join(job: BlockingJob) -> Option<BlockingOutput> {
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(job).ok()?;
    Some(thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
}
