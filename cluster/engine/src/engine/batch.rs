//! Runs the items of a batch in one future.
//!
//! Items for different objects start together. An item waits until the previous one for its object has ended,
//! because forwarding, probes of `authorize` and retries can each reorder requests that are in flight.

use std::collections::HashMap;
use std::time::Duration;

use abide_host::{Completion, Refusal};
use abide_model::backoff::Backoff;
use abide_model::batch::may_expire;
use abide_model::command::{Access, Form};
use abide_model::id::{InvocationId, Millis};
use abide_sdk::service::HandlerDescriptor;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::time::{Instant, sleep, timeout};

use super::route::TurnSubmission;
use super::{Delivery, Engine, Freshness, Prepared, freshness_of};
use crate::clock;
use crate::request::{Accepted, EngineError, InvokeRequest, Pending};

/// Time for which a batch awaits its turns one at a time. It then polls them all, because only a polled call retries.
const QUIET_WAIT: Duration = Duration::from_millis(100);
/// First and longest pause between two checks whether an unfinished call is in the log.
const LOOKUP_PAUSE_MIN: Duration = Duration::from_millis(10);
const LOOKUP_PAUSE_MAX: Duration = Duration::from_secs(1);

/// One call or send of a batch.
pub struct ItemRequest {
    pub invoke: InvokeRequest,
    /// The time since an attempt that may have run.
    pub retry_age: Option<Duration>,
}

#[derive(Debug)]
pub enum ItemAnswer {
    Completed(Completion),
    Accepted(Accepted),
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum ItemError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("{refusal}")]
    Refused { refusal: Refusal, invocation: InvocationId },
    #[error("an earlier item for the same object needs a retry; nothing was accepted, repeat both in their order")]
    HeldBack,
    #[error("an earlier attempt may have run, and its result may have expired; the retry was not accepted")]
    RetryTooLate,
}

impl ItemError {
    /// Returns whether the caller may repeat the item. Later items for its object must then not overtake it.
    fn invites_retry(&self) -> bool {
        match self {
            Self::Refused { refusal, .. } | Self::Engine(EngineError::Refused(refusal)) => match refusal {
                Refusal::Invalid(failure) => matches!(failure.code, 429 | 500..),
                refusal => *refusal != Refusal::NotFound,
            },
            Self::Engine(EngineError::Unknown { .. }) | Self::HeldBack => true,
            Self::Engine(_) | Self::RetryTooLate => false,
        }
    }
}

type ItemOutcome = Result<ItemAnswer, ItemError>;

impl Engine {
    /// Runs the items, and reports the outcome of each one once, with its position. It needs a Tokio runtime.
    ///
    /// Dropping the future drops the items that have not started.
    pub async fn batch(&self, items: Vec<ItemRequest>, delivery: Delivery, report: impl FnMut(usize, ItemOutcome)) {
        BatchRun::new(self, items, delivery, report).run().await;
    }

    /// Like [`Engine::batch`], for any executor. Returns the outcomes in the order of the items.
    pub(crate) async fn batch_outcomes(&self, items: Vec<ItemRequest>, delivery: Delivery) -> Vec<ItemOutcome> {
        let count = items.len();
        let unknown = move || (0..count).map(|_| Err(ItemError::Engine(Refusal::OutcomeUnknown.into()))).collect();
        let engine = self.clone();
        let outcomes = self.0.router.on_runtime(async move {
            let mut outcomes: Vec<ItemOutcome> = unknown();
            engine.batch(items, delivery, |position, outcome| outcomes[position] = outcome).await;
            Ok::<_, Refusal>(outcomes)
        });
        outcomes.await.unwrap_or_else(|_| unknown())
    }

    /// Returns how long a new invocation of a handler with an idempotency key would keep its result, in ms.
    ///
    /// # Errors
    /// The handler is unknown.
    pub fn retention_ms(&self, service: &str, handler: &str) -> Result<u64, EngineError> {
        let found = self.0.registry.handler(service, handler);
        let (executable, index) = found.map_err(|unknown| self.unknown_target(unknown))?;
        let descriptor = executable.descriptor();
        Ok(self.0.retention.result_ms(descriptor.handlers[index].access, &descriptor.options_of(index)))
    }

    /// Refuses a retry unless its invocation is unfinished, or has a result that outlasts the retry.
    async fn check_retained(&self, id: InvocationId) -> Result<(), ItemError> {
        let found = self.inspection().describe(id).await.map_err(|_| EngineError::Unknown { invocation: id })?;
        let details = found.ok_or(ItemError::RetryTooLate)?;
        let Some(completed_at) = details.completed_at else { return Ok(()) };
        let age_ms = clock::now().0.saturating_sub(completed_at.0.0);
        // The handler's retention may have changed since.
        let retention_ms = details.expires_at.map_or(0, |end| end.0.0.saturating_sub(completed_at.0.0));
        if may_expire(age_ms, retention_ms) { Err(ItemError::RetryTooLate) } else { Ok(()) }
    }

    fn is_workflow_run(&self, request: &InvokeRequest) -> bool {
        self.handler_matches(request, |handler| handler.access == Access::Workflow)
    }

    fn is_shared_flow(&self, request: &InvokeRequest) -> bool {
        self.handler_matches(request, |handler| handler.access == Access::Shared && handler.form == Form::Flow)
    }

    fn handler_matches(&self, request: &InvokeRequest, test: fn(&HandlerDescriptor) -> bool) -> bool {
        let found = self.0.registry.handler(&request.service, &request.handler);
        found.is_ok_and(|(service, handler)| test(&service.descriptor().handlers[handler]))
    }
}

/// A retry that waits for the lookup of its invocation.
struct LateRetry {
    prepared: Prepared,
    freshness: Option<Freshness>,
}

#[derive(Default)]
struct ItemSlot {
    /// `None` once the item has started.
    request: Option<ItemRequest>,
    late: Option<Box<LateRetry>>,
    /// The next item for the same object, until it may start.
    successor: Option<usize>,
    /// Whether a later item for the object is a shared flow. This call may wait for that one, as a workflow does for a
    /// promise, so its successor starts once this call is in the log.
    precedes_shared_flow: bool,
}

struct StartedCall {
    position: usize,
    invocation: InvocationId,
    pending: Pending,
}

enum ItemEvent {
    /// The call is in the log, and has not ended.
    Logged(StartedCall),
    /// The late retry at this position will find its earlier attempt.
    Retained(usize),
    Ended {
        position: usize,
        outcome: ItemOutcome,
    },
}

impl StartedCall {
    async fn ended(&mut self) -> ItemEvent {
        let result = (&mut self.pending).await.unwrap_or(Err(Refusal::OutcomeUnknown));
        let refused = |refusal| ItemError::Refused { refusal, invocation: self.invocation };
        ItemEvent::Ended { position: self.position, outcome: result.map(ItemAnswer::Completed).map_err(refused) }
    }

    async fn ended_or_logged(mut self, engine: &Engine) -> ItemEvent {
        let invocation = self.invocation;
        let logged = async {
            let mut backoff = Backoff::new(LOOKUP_PAUSE_MIN, LOOKUP_PAUSE_MAX);
            loop {
                sleep(backoff.next_pause()).await;
                if matches!(engine.output(invocation).await, Ok(None)) {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            ended = self.ended() => ended,
            () = logged => ItemEvent::Logged(self),
        }
    }
}

struct BatchRun<'a, Report> {
    engine: &'a Engine,
    delivery: Delivery,
    begun: Instant,
    slots: Vec<ItemSlot>,
    /// The positions of the items that may start.
    ready: Vec<usize>,
    /// Started turns. They make progress without being polled.
    turns: Vec<StartedCall>,
    /// All other started items.
    polled: FuturesUnordered<BoxFuture<'a, ItemEvent>>,
    report: Report,
}

impl<'a, Report: FnMut(usize, ItemOutcome)> BatchRun<'a, Report> {
    fn new(engine: &'a Engine, items: Vec<ItemRequest>, delivery: Delivery, report: Report) -> Self {
        let mut ready = Vec::with_capacity(items.len());
        let mut slots: Vec<_> = items.iter().map(|_| ItemSlot::default()).collect();
        let mut latest = HashMap::<_, usize>::with_capacity(items.len());
        for (position, ItemRequest { invoke, .. }) in items.iter().enumerate() {
            let service = engine.0.registry.stored_name(&invoke.service);
            match invoke.key.as_deref().and_then(|key| latest.insert((service, key), position)) {
                Some(previous) => {
                    slots[previous].successor = Some(position);
                    slots[previous].precedes_shared_flow = engine.is_shared_flow(invoke);
                }
                None => ready.push(position),
            }
        }
        for (position, item) in items.into_iter().enumerate().rev() {
            slots[position].request = Some(item);
            if slots[position].successor.is_some_and(|next| slots[next].precedes_shared_flow) {
                slots[position].precedes_shared_flow = true;
            }
        }
        Self {
            engine,
            delivery,
            begun: Instant::now(),
            slots,
            turns: Vec::with_capacity(ready.len()),
            ready,
            polled: FuturesUnordered::new(),
            report,
        }
    }

    async fn run(mut self) {
        while !self.ready.is_empty() || !self.polled.is_empty() {
            self.start_ready();
            if self.polled.is_empty() {
                // The turns that remain after the timeout are polled below.
                let _ = timeout(QUIET_WAIT, self.await_turns()).await;
            }
            while let Some(turn) = self.turns.pop() {
                self.keep_polling(turn);
            }
            if self.ready.is_empty()
                && let Some(event) = self.polled.next().await
            {
                self.on_event(event);
            }
            while let Some(event) = self.polled.next().now_or_never().flatten() {
                self.on_event(event);
            }
        }
    }

    /// Awaits the last turn first. Most others have ended by then, and their results have not woken this thread.
    async fn await_turns(&mut self) {
        while let Some(turn) = self.turns.last_mut() {
            let ended = turn.ended().await;
            self.turns.pop();
            self.on_event(ended);
        }
    }

    fn start_ready(&mut self) {
        let host = self.engine.0.router.host();
        let mut submission = TurnSubmission::grouped(host);
        for position in std::mem::take(&mut self.ready) {
            if let Err(error) = self.start(position, &mut submission) {
                self.end(position, Err(error));
            }
        }
        submission.flush(host);
    }

    fn start(&mut self, position: usize, submission: &mut TurnSubmission) -> Result<(), ItemError> {
        if let Some(late) = self.slots[position].late.take() {
            return self.submit(position, late.prepared, late.freshness, submission);
        }
        let engine = self.engine;
        let ItemRequest { mut invoke, retry_age } = self.slots[position].request.take().expect("an item starts once");
        // A workflow runs once per key anyway. A client can thus give every item a key without knowing its handler.
        if invoke.idempotency_key.is_some() && engine.is_workflow_run(&invoke) {
            invoke.idempotency_key = None;
        }
        let freshness = freshness_of(&invoke)?;
        let prepared = engine.prepare(invoke, self.delivery)?;
        let retention_ms = prepared.invoke.retention_ms;
        if retry_age.is_some_and(|age| may_expire(Millis::of(age.saturating_add(self.begun.elapsed())), retention_ms)) {
            let checked = engine.check_retained(prepared.id).map(move |result| match result {
                Ok(()) => ItemEvent::Retained(position),
                Err(error) => ItemEvent::Ended { position, outcome: Err(error) },
            });
            self.polled.push(checked.boxed());
            self.slots[position].late = Some(Box::new(LateRetry { prepared, freshness }));
            return Ok(());
        }
        self.submit(position, prepared, freshness, submission)
    }

    fn submit(
        &mut self,
        position: usize,
        prepared: Prepared,
        freshness: Option<Freshness>,
        submission: &mut TurnSubmission,
    ) -> Result<(), ItemError> {
        let engine = self.engine;
        if self.delivery == Delivery::OneWay {
            let sent = engine.submit_send(prepared, super::DecodingThread::Side).map(move |accepted| {
                ItemEvent::Ended { position, outcome: accepted.map(ItemAnswer::Accepted).map_err(ItemError::Engine) }
            });
            self.polled.push(sent.boxed());
            return Ok(());
        }
        let form = prepared.form;
        let (invocation, pending) = engine.submit_call(prepared, freshness, submission)?;
        let call = StartedCall { position, invocation, pending };
        match form {
            Form::Turn => self.turns.push(call),
            Form::Flow | Form::Edit => self.keep_polling(call),
        }
        Ok(())
    }

    fn keep_polling(&mut self, mut call: StartedCall) {
        self.polled.push(match self.slots[call.position] {
            ItemSlot { successor: Some(_), precedes_shared_flow: true, .. } => {
                call.ended_or_logged(self.engine).boxed()
            }
            _ => async move { call.ended().await }.boxed(),
        });
    }

    fn on_event(&mut self, event: ItemEvent) {
        match event {
            ItemEvent::Logged(call) => {
                self.ready.extend(self.slots[call.position].successor.take());
                self.keep_polling(call);
            }
            ItemEvent::Retained(position) => self.ready.push(position),
            ItemEvent::Ended { position, outcome } => self.end(position, outcome),
        }
    }

    fn end(&mut self, position: usize, outcome: ItemOutcome) {
        let mut successor = self.slots[position].successor.take();
        if outcome.as_ref().is_err_and(ItemError::invites_retry) {
            while let Some(held) = successor {
                (self.report)(held, Err(ItemError::HeldBack));
                successor = self.slots[held].successor.take();
            }
        }
        self.ready.extend(successor);
        (self.report)(position, outcome);
    }
}
