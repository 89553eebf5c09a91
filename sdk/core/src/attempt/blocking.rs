//! Moves the action of a blocking step off the thread of its flow.

use std::any::Any;
use std::cell::OnceCell;
use std::future::poll_fn;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use futures_util::future::LocalBoxFuture;

use super::scope;

/// Stack size without a host. It equals the host's, so that a test can recurse as deeply as a node.
const STACK_BYTES: usize = 8 << 20;

thread_local! {
    static THREADS: OnceCell<Box<dyn BlockingThreads>> = const { OnceCell::new() };
}

/// The result of a [`BlockingJob`], in a type that only its step knows.
pub type BlockingOutput = Box<dyn Any + Send>;
/// The action of a blocking step.
pub type BlockingJob = Box<dyn FnOnce() -> BlockingOutput + Send>;

/// Decides between a job's thread, which wants to start it, and its attempt, which may want to postpone it.
#[derive(Default)]
pub struct JobState(AtomicU8);

impl JobState {
    const QUEUED: u8 = 0;
    const POSTPONED: u8 = 1;
    const STARTED: u8 = 2;

    /// Returns `false` if the job is postponed.
    pub fn start(&self) -> bool {
        self.change(Self::QUEUED, Self::STARTED)
    }

    /// Returns whether the job was queued.
    pub(crate) fn postpone(&self) -> bool {
        self.change(Self::QUEUED, Self::POSTPONED)
    }

    /// Returns whether the job was postponed.
    pub(crate) fn release(&self) -> bool {
        self.change(Self::POSTPONED, Self::QUEUED)
    }

    pub(crate) fn has_started(&self) -> bool {
        self.0.load(Ordering::Relaxed) == Self::STARTED
    }

    fn change(&self, from: u8, to: u8) -> bool {
        self.0.compare_exchange(from, to, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }
}

/// The host's threads for blocking steps.
pub trait BlockingThreads {
    /// Runs `job` for the flow that this thread is polling. The future resumes a panic of the job, and returns `None`
    /// if no thread could start. Dropping it withdraws a job that has not started. The job starts only after
    /// [`JobState::start`] has succeeded.
    fn run(&self, job: BlockingJob, state: Arc<JobState>) -> LocalBoxFuture<'static, Option<BlockingOutput>>;
}

/// Makes the flows of the current thread use `threads`. A second call does nothing.
pub fn attach(threads: impl BlockingThreads + 'static) {
    THREADS.with(|attached| drop(attached.set(Box::new(threads))));
}

/// Returns `None` if no thread could start.
pub(crate) async fn run<T: Send + 'static>(action: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let state = Arc::<JobState>::default();
    let mut job = start(Box::new(|| Box::new(action())), Arc::clone(&state));
    let reviewed = poll_fn(|cx| {
        if let Some(replay) = scope::current() {
            replay.borrow_mut().review_job(&state);
        }
        job.as_mut().poll(cx)
    });
    let output = reviewed.await?;
    Some(*output.downcast().expect("the job has boxed a `T`"))
}

fn start(job: BlockingJob, state: Arc<JobState>) -> LocalBoxFuture<'static, Option<BlockingOutput>> {
    THREADS.with(|threads| match threads.get() {
        Some(threads) => threads.run(job, state),
        None => Box::pin(async move {
            state.start();
            run_and_join(job)
        }),
    })
}

/// A simulation waits for the job, so that equal seeds give equal runs. The job still needs its own thread, because
/// many blocking clients panic inside an async runtime.
fn run_and_join(job: BlockingJob) -> Option<BlockingOutput> {
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(job).ok()?;
    Some(thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
}
