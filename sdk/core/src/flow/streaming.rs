//! Steps that append to a log while they run.

use std::cell::RefCell;
use std::fmt;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Waker;

use abide_model::collection::{CollectionChange, CollectionHead, CollectionId, EntryChange, entry_excess, index_key};
use abide_model::id::InvocationId;
use abide_model::limits::STEP_OUTPUT_BYTES_MAX;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Flow, Step};
use crate::attempt::replay::Replay;
use crate::collection::Log;
use crate::error::{StepError, Terminal};
use crate::wire::Encoded;

type StepFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, StepError>> + 'a>>;

impl Flow {
    /// Like [`Flow::run`], for a step that reports partial output. Each entry that `action` pushes is committed to
    /// `log` at once, so readers of its stream see it while the step runs.
    ///
    /// A retry of the step starts over. If the earlier execution has left entries, the retry first appends
    /// `retry_mark(n)`, where `n` is their number. Readers should then discard the `n` entries before the mark. A step
    /// that fails for good leaves its entries. A restart or redrive of the flow marks them in the same way, unless the
    /// log has grown since.
    ///
    /// A cancellation stops the step at once, as after [`Step::interruptible`].
    ///
    /// Await the step in the expression that creates it. The step borrows `log`, and every other `.await` of the flow
    /// needs the whole state.
    ///
    /// ```
    /// # extern crate abide_sdk as abide;
    /// use abide::Log;
    /// use abide::prelude::*;
    ///
    /// #[derive(Serialize, Deserialize)]
    /// enum Event {
    ///     Word(String),
    ///     Discard(u64),
    /// }
    ///
    /// #[workflow]
    /// struct Answer {
    ///     events: Log<Event>,
    /// }
    ///
    /// #[handlers]
    /// impl Answer {
    ///     async fn run(&mut self, cx: &mut Flow, text: String) -> Result<(), Terminal> {
    ///         cx.run_streaming("model", &mut self.events, Event::Discard, |output| async move {
    ///             for word in text.split(' ') {
    ///                 output.push(Event::Word(word.to_owned()))?;
    ///             }
    ///             Ok(())
    ///         })
    ///         .await?;
    ///         self.events.close();
    ///         Ok(())
    ///     }
    ///
    ///     fn events(&self, _cx: &Read) -> &Log<Event> {
    ///         &self.events
    ///     }
    /// }
    /// # fn main() {}
    /// ```
    pub fn run_streaming<'a, E, M, F, Fut, T>(
        &self,
        name: &str,
        log: &'a mut Log<E>,
        retry_mark: M,
        action: F,
    ) -> Step<impl FnOnce() -> StepFuture<'a, T> + use<'a, E, M, F, Fut, T>, StepFuture<'a, T>, T>
    where
        E: Serialize + DeserializeOwned,
        M: FnOnce(u64) -> E + 'a,
        F: FnOnce(LogWriter<E>) -> Fut + 'a,
        Fut: Future<Output = Result<T, StepError>> + 'a,
        T: Serialize + DeserializeOwned + 'static,
    {
        let start = log.end();
        let mut state = log.handle.lock();
        state.needs_id = state.id.is_none();
        drop(state);
        self.replay.borrow_mut().save_collection(&log.handle);
        // The step appends an unknown number of entries, so the flow has to read the counters again.
        log.handle.lock().head = None;
        let replay = Rc::clone(&self.replay);
        self.run(name, move || -> StepFuture<'a, T> {
            Box::pin(async move {
                let (id, head) = {
                    let mut state = log.handle.lock();
                    (state.id.unwrap_or_default(), state.head())
                };
                let is_retry = head.end() > start;
                let is_restart = replay.borrow().repeats().is_some_and(|earlier| head.ends_with_stream_of(earlier));
                let mut output = StepOutput {
                    invocation: replay.borrow().facts.id,
                    id,
                    head: CollectionHead { streamed: 0, ..head },
                    bytes: 0,
                    unsent: Vec::new(),
                    waker: None,
                    has_ended: false,
                };
                if (is_retry || is_restart) && head.streamed > 0 {
                    output.append(encode(&retry_mark(head.streamed))?, 0)?;
                }
                // Only this future owns the output, so a writer that outlives the step changes nothing.
                let output = Arc::new(Mutex::new(output));
                let writer = LogWriter { output: Arc::downgrade(&output), entries: PhantomData };
                forward_output(action(writer), &output, &replay).await
            })
        })
        .after_commit()
        .interruptible()
    }
}

/// Runs `action`, and passes its entries to the replay, which other threads cannot reach.
async fn forward_output<T>(action: impl Future<Output = T>, output: &Mutex<StepOutput>, replay: &RefCell<Replay>) -> T {
    let mut action = pin!(action);
    poll_fn(|context| {
        // Entries that the action itself pushes need no further poll.
        lock(output).waker = None;
        let poll = action.as_mut().poll(context);
        let mut output = lock(output);
        output.waker = Some(context.waker().clone());
        output.has_ended = poll.is_ready();
        for change in output.unsent.drain(..) {
            replay.borrow_mut().stream(change);
        }
        poll
    })
    .await
}

/// Appends to a log from a step of [`Flow::run_streaming`].
///
/// A writer is `Send`, `Sync` and `Clone`, so a client's callback can own one and call it on any thread.
pub struct LogWriter<E> {
    output: Weak<Mutex<StepOutput>>,
    entries: PhantomData<fn(E)>,
}

impl<E: Serialize + DeserializeOwned> LogWriter<E> {
    /// Appends an entry. It is proposed when the step next waits, and commits before the step's result.
    ///
    /// # Errors
    /// Fails with 413 if the entry exceeds 1 MiB or the output of this execution 16 MiB, and with 409 if the log is
    /// closed or the step has ended.
    pub fn push(&self, entry: E) -> Result<(), Terminal> {
        let value = encode(&entry)?;
        let output = self.output.upgrade();
        let output = output.as_deref().map(lock).filter(|output| !output.has_ended);
        let mut output = output.ok_or_else(|| Terminal::new(409, "the step has ended"))?;
        let streamed = output.head.streamed + 1;
        output.append(value, streamed)
    }
}

impl<E> Clone for LogWriter<E> {
    fn clone(&self) -> Self {
        Self { output: self.output.clone(), entries: PhantomData }
    }
}

impl<E> fmt::Debug for LogWriter<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogWriter").finish_non_exhaustive()
    }
}

struct StepOutput {
    invocation: InvocationId,
    id: CollectionId,
    head: CollectionHead,
    bytes: usize,
    /// The entries since the last poll. [`STEP_OUTPUT_BYTES_MAX`] bounds them.
    unsent: Vec<CollectionChange>,
    waker: Option<Waker>,
    has_ended: bool,
}

impl StepOutput {
    fn append(&mut self, value: Bytes, streamed: u64) -> Result<(), Terminal> {
        let key = Bytes::copy_from_slice(&index_key(self.head.end()));
        let bytes = key.len() + value.len();
        if self.head.closed {
            return Err(Terminal::new(409, "the log is closed"));
        }
        entry_excess(&key, Some(&value)).map_or(Ok(()), |failure| Err(Terminal::of(&failure)))?;
        if self.bytes + bytes > STEP_OUTPUT_BYTES_MAX {
            return Err(Terminal::new(413, format!("a step may stream at most {STEP_OUTPUT_BYTES_MAX} bytes")));
        }
        self.bytes += bytes;
        self.head = CollectionHead { len: self.head.len + 1, streamed, ..self.head };
        self.head.tag_stream(self.invocation);
        self.unsent.push(CollectionChange {
            id: self.id,
            head: self.head,
            bytes_added: i64::try_from(bytes).unwrap_or(i64::MAX),
            entries: vec![EntryChange { key, value: Some(value) }],
            removed: false,
        });
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
        Ok(())
    }
}

fn lock(output: &Mutex<StepOutput>) -> MutexGuard<'_, StepOutput> {
    output.lock().unwrap_or_else(PoisonError::into_inner)
}

fn encode<E: Serialize + DeserializeOwned>(entry: &E) -> Result<Bytes, Terminal> {
    let encoded = Encoded::verified(entry).and_then(Encoded::lossless);
    encoded.map_err(|reason| Terminal::new(500, format!("the entry does not encode: {reason}")))
}
