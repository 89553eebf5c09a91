//! Context of flows: handlers in durable steps, which may wait for days and survive crashes.

mod blocking;
mod combine;
mod invocation;
mod limit;
mod operation;
mod promise;
mod query;
mod removal;
mod request;
mod shield;
mod step;
mod step_runner;
mod streaming;
#[cfg(feature = "sqlx")]
mod transact;
mod transaction;
mod until;
mod woken;

use std::cell::{OnceCell, RefCell};
use std::future::IntoFuture;
use std::rc::Rc;
use std::time::Duration;

use abide_model::id::{AwakeableId, InvocationId, Millis};
use abide_model::protocol::caller;
use abide_model::protocol::{
    AwakeableResult, Code, CompleteAwakeable, Failure, Header, RawMessage, SignalId, Sleep as SleepCommand, Value,
};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::access::{RequestOrigin, note_caller_read, note_headers_read};
use crate::attempt::replay::{ObjectAddress, OpId, Replay};
use crate::calls::{Callable, Request};
use crate::entity::{Entity, Object, Service, Workflow};
use crate::error::{AnyError, StepError, Terminal};
use crate::wire;

pub use combine::{Either, Elapsed, Join, JoinAll, Race, SelectAll, Timeout};
pub use invocation::InvocationHandle;
pub use limit::Limit;
pub use operation::{Awaited, Operation, Slept};
pub use promise::Promise;
pub use request::{CallFuture, FlowCaller, Sent};
pub use shield::Shield;
pub use step::Step;
pub use streaming::LogWriter;
#[cfg(feature = "sqlx")]
pub use transact::{IsolationLevel, PostgresStep};
pub use transaction::TransactionFuture;
pub use until::Until;

/// Context of a handler `async fn (&mut self, cx: &mut Flow, …)` or `async fn (&self, cx: &mut Flow, …)`.
///
/// Every operation is an entry in the invocation's journal. After a crash the handler restarts from the beginning, and
/// each operation returns its recorded result. The code between operations must therefore be deterministic. Put side
/// effects in [`Flow::run`], and use [`Flow::now`] and [`Flow::random`] for time and randomness.
///
/// An operation starts when its method is called, except that [`Flow::run`] and calls start when first polled. Several
/// operations can run concurrently, see [`Flow::join`] and [`Flow::race`].
///
/// Changes of the object become durable with the next `.await` and with the result, even if that is an error. Only an
/// error before the first `.await` drops the changes and messages, as in a turn. A method with
/// [`#[abide::helper]`](macro@crate::helper) commits in the same way. Changes inside a plain method or an `async` block
/// commit only after it returns.
///
/// In a shared flow (`&self`), `self` is the state from the start of the flow, even after a long wait. To get the
/// current state, call a handler that reads it: `cx.object::<Self>(cx.key()).status().await`.
///
/// By default a journal has room for 256 MiB, or about 64,000 small steps (the cluster setting `journal_bytes_max`). At
/// the limit the flow is cancelled, may compensate, and fails with 413. An endless loop should end and send its object
/// the next round: `cx.object::<Self>(&cx.key()).round().send_after(day)`.
///
/// When the invocation is cancelled, every awaited operation returns a [`Terminal`] with code 409. A running step
/// finishes first, and a call waits for the outcome of its cancelled callee. The flow then gets that result, and the
/// cancellation at its next `.await`. The handler may clean up with further operations, inside [`Flow::shield`].
pub struct Flow {
    replay: Rc<RefCell<Replay>>,
    key: OnceCell<String>,
    /// The headers that describe the sender.
    caller: OnceCell<Vec<Header>>,
}

impl Flow {
    pub(crate) fn new(replay: Rc<RefCell<Replay>>) -> Self {
        Self { replay, key: OnceCell::new(), caller: OnceCell::new() }
    }

    /// Names the value that the handler runs on. It must not move afterwards.
    pub(crate) fn set_object<T: Entity>(&self, entity: &T) {
        self.replay.borrow_mut().set_object(ObjectAddress::of(entity));
    }

    /// Returns the key of this object; empty for services.
    #[must_use]
    pub fn key(&self) -> String {
        self.replay.borrow().facts.key.clone().unwrap_or_default()
    }

    /// Returns the key as `&str`. Unlike `key`, this method has the same type in every context.
    #[must_use]
    pub fn key_str(&self) -> &str {
        self.key.get_or_init(|| self.key())
    }

    /// Returns the id of this invocation.
    #[must_use]
    pub fn id(&self) -> InvocationId {
        self.replay.borrow().facts.id
    }

    /// Like [`crate::Turn::caller`]. The name is journaled, so a replay returns it even after the token was revoked.
    #[must_use]
    pub fn caller(&self) -> Option<&str> {
        caller::name(self.caller_headers())
    }

    /// Like [`crate::Turn::claims`]. The claims are journaled.
    pub fn claims(&self) -> impl Iterator<Item = &str> {
        caller::claims(self.caller_headers())
    }

    /// Like [`crate::Turn::has_claim`].
    #[must_use]
    pub fn has_claim(&self, claim: &str) -> bool {
        self.claims().any(|own| own == claim)
    }

    /// Like [`crate::Turn::origin`].
    #[must_use]
    pub fn origin(&self) -> RequestOrigin {
        RequestOrigin::of(self.caller_headers())
    }

    fn caller_headers(&self) -> &[Header] {
        note_caller_read();
        self.caller.get_or_init(|| {
            let replay = self.replay.borrow();
            replay.facts.headers.iter().filter(|header| caller::is_reserved(&header.key)).cloned().collect()
        })
    }

    /// Like [`crate::Turn::headers`].
    #[must_use]
    pub fn headers(&self) -> Vec<Header> {
        let headers = self.replay.borrow().facts.headers.clone();
        note_headers_read(&headers);
        headers
    }

    /// Returns the current time and journals it. Inside a step it only reads the clock, so a retry gets a later time.
    #[must_use]
    pub fn now(&self) -> Millis {
        let mut replay = self.replay.borrow_mut();
        if replay.is_in_step() {
            return replay.now();
        }
        let recorded = replay.instant_step("now", |replay| replay.now().0.to_string().into());
        match serde_json::from_slice(&recorded) {
            Ok(now) => Millis(now),
            Err(error) => {
                replay.fail(crate::attempt::other_type("`cx.now`", &error.to_string()), None);
                replay.now()
            }
        }
    }

    /// Returns a random number that is the same in every attempt. Another invocation draws other numbers, even with
    /// the same key. The seed has 64 bits and operators can export it, so generate secrets with the operating system's
    /// generator inside [`Flow::run`] instead.
    ///
    /// Each step has its own numbers, and its retries repeat them. They depend on the step's name and on the number of
    /// earlier steps with that name.
    #[must_use]
    pub fn random(&self) -> u64 {
        self.replay.borrow_mut().random().u64()
    }

    /// Like [`Flow::random`], large enough for a unique id.
    #[must_use]
    pub fn random_u128(&self) -> u128 {
        self.replay.borrow_mut().random().u128()
    }

    /// Returns whether this flow takes the new path of the change `name`. Use it to add, remove or replace operations
    /// while flows are in flight.
    ///
    /// The result is `false` if older code has journaled an operation or a change of state after this place. Otherwise
    /// it is `true`, even if the flow already waits for a signal further on, because that wait leaves no journal entry.
    ///
    /// ```
    /// # use abide_sdk::{Flow, Terminal};
    /// async fn pay(cx: &Flow) -> Result<(), Terminal> {
    ///     if cx.changed("fraud check") {
    ///         cx.run("check", || async { Ok(()) }).await?;
    ///     }
    ///     cx.run("charge", || async { Ok(()) }).await
    /// }
    /// ```
    ///
    /// The first call decides for the whole flow, so one name can guard several places. To switch a running loop at its
    /// next round, put the number of the round into the name.
    ///
    /// Once no flow in flight gets `false`, delete the call and keep the new path. Flows that passed the gate continue
    /// without it.
    #[must_use]
    pub fn changed(&self, name: &str) -> bool {
        self.replay.borrow_mut().pass_gate(name)
    }

    /// A durable step: runs `action` once everything before it is durable, and journals its value.
    ///
    /// `action` runs again only if it fails, or if the process dies before its value is durable.
    /// Errors are retried by the handler's policy or the step's own ([`Step::retry`]). A
    /// [`Terminal`] is not retried and becomes the step's result. A value over 32 MiB
    /// ([`abide_model::limits::RESULT_BYTES_MAX`]) becomes a [`Terminal`] with code 413.
    ///
    /// A cancellation lets a running `action` finish, for up to the node's `handlers.stop_wait`. The flow gets its result,
    /// and the cancellation at its next `.await`. See [`Step::interruptible`] to stop it at once.
    ///
    /// A replay skips `action`, so it must not start operations such as calls, sends or sleeps. The node logs a warning
    /// if it does. It may use [`Flow::now`], [`Flow::random`] and the facts of the invocation, such as [`Flow::key`].
    ///
    /// `?` accepts `std` errors, boxed errors, `anyhow::Error` and strings. When one of several joined steps fails, the
    /// running ones finish and are journaled before the retry, and no new one starts. Each step counts its own
    /// failures.
    ///
    /// ```
    /// # use abide_sdk::{Flow, StepError, Terminal};
    /// async fn pay(cx: &Flow) -> Result<String, Terminal> {
    ///     cx.run("bank", || async {
    ///         let receipt: u32 = "17".parse()?; // an error is retried, unless it is a `Terminal`
    ///         if receipt == 0 {
    ///             return Err(StepError::terminal(402, "no money"));
    ///         }
    ///         Ok(format!("receipt {receipt}"))
    ///     })
    ///     .await
    /// }
    /// ```
    ///
    /// # Blocking code
    ///
    /// Flows share a thread, so use [`Flow::run_blocking`] for a blocking client or a long computation.
    /// If a step blocks for more than about 50 ms, the node moves other flows to another thread. After 200 ms, it logs
    /// the step's name. Other steps in progress there wait for a minute, and are then repeated. Turns are not affected.
    pub fn run<F, Fut, T>(&self, name: &str, action: F) -> Step<F, Fut, T>
    where
        F: FnOnce() -> Fut,
        Fut: Future<Output = Result<T, StepError>>,
        T: Serialize + DeserializeOwned + 'static,
    {
        Step::new(Rc::clone(&self.replay), name, action)
    }

    /// Makes the changes of the object durable, and returns an error if they are refused. The journal shows a step
    /// `save`. In a handler with `eager_steps`, the next step waits for the commit of all earlier ones.
    ///
    /// It also creates the object if all fields still have their default values. Other operations do not.
    ///
    /// Await it in a handler or a [helper](macro@crate::helper). It cannot save the changes of a plain method or an
    /// `async` block. If such code waits again after the save, the flow pauses until that code is a helper.
    ///
    /// ```
    /// # extern crate abide_sdk as abide;
    /// # use abide::prelude::*;
    /// # #[object]
    /// # struct Album { captions: Vec<String> }
    /// #[handlers]
    /// impl Album {
    ///     async fn add(&mut self, cx: &mut Flow, caption: String) -> Result<(), Terminal> {
    ///         cx.run("upload", || async { Ok(()) }).await?;
    ///         self.captions.push(caption);
    ///         if let Err(error) = cx.save().await {
    ///             self.captions.pop();
    ///             cx.run("remove upload", || async { Ok(()) }).await?;
    ///             return Err(error);
    ///         }
    ///         Ok(())
    ///     }
    /// }
    /// # fn main() {}
    /// ```
    ///
    /// # Errors
    /// [`Terminal`] if the flow is cancelled meanwhile. The changes are kept in that case too.
    ///
    /// [`Terminal`] with code 500 if a field or an entry would not load. Nothing is saved then, and the flow can correct
    /// the value or return an error. Any other `.await` ends the flow with that error.
    /// The same holds, with code 413, if the state would grow past the cluster setting `state_bytes_max`, or the
    /// change exceeds a fixed size. [`crate::Map::revert`] and [`crate::Log::revert`] drop the changes of a collection.
    pub fn save(&self) -> impl Future<Output = Result<(), Terminal>> + use<> {
        let replay = Rc::clone(&self.replay);
        replay.borrow_mut().begin_save();
        // The `.await` journals the state, and a step starts only when that is durable.
        self.run("save", move || {
            replay.borrow_mut().hold_next_step();
            let refusal = replay.borrow_mut().end_save();
            std::future::ready(refusal.map_or(Ok(()), |failure| Err(Terminal::of(&failure).into())))
        })
    }

    /// Waits for `duration`. The timer survives restarts.
    pub fn sleep(&self, duration: Duration) -> Slept {
        let time = self.after(duration);
        self.begin_sleep(time, |replay, completion| replay.begin_sleep(completion, time))
    }

    fn after(&self, duration: Duration) -> Millis {
        self.replay.borrow().now().plus(wire::millis(duration))
    }

    /// Waits until `time`. The timer survives restarts.
    pub fn sleep_until(&self, time: Millis) -> Slept {
        self.begin_sleep(time, |replay, completion| replay.begin_sleep_until(completion, time))
    }

    fn begin_sleep(&self, time: Millis, begin: impl FnOnce(&mut Replay, u32) -> OpId) -> Slept {
        let mut replay = self.replay.borrow_mut();
        let completion = replay.allocate_completion();
        let sleep = SleepCommand { wake_up_time: time.0, result_completion_id: completion, name: String::new() };
        replay.stage(RawMessage::new(Code::SLEEP, &sleep));
        let op = begin(&mut replay, completion);
        drop(replay);
        Operation::new(&self.replay, op)
    }

    /// Creates a value that another system supplies later, such as a webhook. Returns its id and its future.
    ///
    /// | request to the ingress | body | the future returns |
    /// |---|---|---|
    /// | `POST /restate/awakeables/{id}/resolve` | JSON of a `T` | the value |
    /// | `POST /restate/awakeables/{id}/reject` | a message | a [`Terminal`] with code 500 |
    ///
    /// Both answer 202. A body that is not JSON of a `T` gets 400, and the awakeable stays open. With `T = ()` any body
    /// is accepted. The node finds `T` by replaying the flow without its steps. It checks only for valid JSON if it
    /// lacks the flow's version, or if the journal exceeds 2,000 entries or 4 MiB.
    ///
    /// The id cannot be guessed and is the only credential that these requests need, so treat it as a secret.
    #[must_use = "hand out the id and await the future"]
    pub fn awakeable<T: DeserializeOwned + 'static>(&self) -> (AwakeableId, Awaited<T>) {
        let mut replay = self.replay.borrow_mut();
        let signal = replay.allocate_signal(|body| wire::decode::<T>(body).map(drop));
        let id = AwakeableId { invocation: replay.facts.id, token: replay.facts.awakeable_token, signal };
        let op = replay.begin_signal(SignalId::Index(signal));
        drop(replay);
        (id, Operation::new(&self.replay, op))
    }

    /// Completes an awakeable with a value.
    ///
    /// # Errors
    /// [`Terminal`] when `value` does not encode.
    pub fn resolve_awakeable(&self, id: AwakeableId, value: &impl Serialize) -> Result<(), Terminal> {
        let content = encode(&self.replay, value)?;
        self.complete_awakeable(id, AwakeableResult::Value(Value { content }));
        Ok(())
    }

    /// Completes an awakeable with a failure.
    pub fn reject_awakeable(&self, id: AwakeableId, message: impl Into<String>) {
        self.complete_awakeable(id, AwakeableResult::Failure(Failure::new(500, message)));
    }

    fn complete_awakeable(&self, id: AwakeableId, result: AwakeableResult) {
        let command = CompleteAwakeable {
            awakeable_id: AwakeableId { token: None, ..id }.to_string(),
            result: Some(result),
            name: String::new(),
            awakeable_token: id.token_bytes(),
        };
        self.replay.borrow_mut().stage(RawMessage::new(Code::COMPLETE_AWAKEABLE, &command));
    }

    /// Waits for the next signal of this name.
    ///
    /// The future returns a [`Terminal`] if the value is not a `T`. While the flow waits, the admin API and the web UI
    /// refuse such a value, so that an operator can correct it.
    pub fn signal<T: DeserializeOwned + 'static>(&self, name: impl Into<String>) -> Awaited<T> {
        let op = self.replay.borrow_mut().begin_named_signal(name.into(), |body| wire::decode::<T>(body).map(drop));
        Operation::new(&self.replay, op)
    }

    /// Returns a handle to another invocation. Get its id from a send ([`Sent::invocation_id`]) or from an idempotency
    /// key ([`Request::invocation_id`], [`InvocationId::idempotent`]).
    #[must_use]
    pub fn invocation(&self, id: InvocationId) -> InvocationHandle {
        InvocationHandle::new(Rc::clone(&self.replay), id)
    }

    /// Returns a handle to the `run` of workflow `T` with this key, even if it has not started.
    #[must_use]
    pub fn workflow_handle<T: Workflow>(&self, key: impl AsRef<str>) -> InvocationHandle {
        self.invocation(InvocationId::workflow(T::NAME, key.as_ref()))
    }

    /// Signals another invocation; see [`InvocationHandle::signal`].
    ///
    /// # Errors
    /// [`Terminal`] when `value` does not encode.
    pub fn send_signal(
        &self,
        invocation: InvocationId,
        name: impl Into<String>,
        value: &impl Serialize,
    ) -> Result<(), Terminal> {
        self.invocation(invocation).signal(name, value)
    }

    /// Cancels another invocation.
    pub fn cancel(&self, invocation: InvocationId) {
        self.invocation(invocation).cancel();
    }

    /// Waits for the result of another invocation.
    pub fn attach<T: DeserializeOwned + 'static>(&self, invocation: InvocationId) -> Awaited<T> {
        self.invocation(invocation).attach()
    }

    /// Returns the result of another invocation, or `None` if it has not finished.
    pub fn output<T: DeserializeOwned + 'static>(&self, invocation: InvocationId) -> Awaited<Option<T>> {
        self.invocation(invocation).output()
    }

    /// Returns a named promise of this workflow. Any of its handlers may await the promise or
    /// complete it once. Outside a workflow, its operations fail with code 422.
    ///
    /// ```
    /// # extern crate abide_sdk as abide;
    /// use abide::prelude::*;
    ///
    /// #[workflow]
    /// struct Signup {
    ///     confirmed: bool,
    /// }
    ///
    /// #[handlers]
    /// impl Signup {
    ///     async fn run(&mut self, cx: &mut Flow, _email: String) -> Result<bool, Terminal> {
    ///         self.confirmed = cx.promise("clicked").await?;
    ///         Ok(self.confirmed)
    ///     }
    ///
    ///     async fn click(&self, cx: &mut Flow) -> Result<(), Terminal> {
    ///         cx.promise("clicked").resolve(&true).await
    ///     }
    /// }
    /// # fn main() {}
    /// ```
    pub fn promise<T>(&self, name: impl Into<String>) -> Promise<T> {
        Promise::new(Rc::clone(&self.replay), name.into())
    }

    /// Returns a client for the object `T` with this key.
    #[must_use]
    pub fn object<T: Object + Callable>(&self, key: impl Into<String>) -> T::Client<FlowCaller> {
        T::client(self.flow_caller(), Some(key.into()))
    }

    /// Returns a client for the service `T`.
    #[must_use]
    pub fn service<T: Service + Callable>(&self) -> T::Client<FlowCaller> {
        T::client(self.flow_caller(), None)
    }

    /// Returns a client for the workflow `T` with this key. A second call of its `run` fails with code 409; a second
    /// send changes nothing.
    #[must_use]
    pub fn workflow<T: Workflow + Callable>(&self, key: impl Into<String>) -> T::Client<FlowCaller> {
        T::client(self.flow_caller(), Some(key.into()))
    }

    /// Builds an untyped request, for a service that is not known at compile time.
    pub fn call_raw(
        &self,
        service: &str,
        key: Option<&str>,
        handler: &str,
        argument: &serde_json::Value,
    ) -> Request<FlowCaller, serde_json::Value, AnyError> {
        Request::new(self.flow_caller(), service, key.map(str::to_owned), handler, Some(argument))
    }

    fn flow_caller(&self) -> FlowCaller {
        FlowCaller { replay: Rc::clone(&self.replay) }
    }

    /// Runs two operations concurrently and waits for both.
    pub fn join<A: IntoFuture, B: IntoFuture>(&self, a: A, b: B) -> Join<A::IntoFuture, B::IntoFuture> {
        Join::new(a.into_future(), b.into_future())
    }

    /// Runs all operations concurrently and returns their results in the given order.
    ///
    /// Its steps start together, and do not wait for each other's commits. A crash can therefore repeat all of them.
    ///
    /// A wide join polls only the futures that were woken, so its cost per result does not grow with their number.
    pub fn join_all<A: IntoFuture>(&self, all: impl IntoIterator<Item = A>) -> JoinAll<A::IntoFuture> {
        JoinAll::new(all.into_iter().map(IntoFuture::into_future))
    }

    /// Waits for the first of two futures and drops the other. The order of the journal decides, so
    /// every attempt has the same winner.
    ///
    /// ```
    /// # use abide_sdk::{Either, Flow, Terminal};
    /// async fn find_courier(cx: &Flow) -> Result<Option<String>, Terminal> {
    ///     match cx.race(cx.signal::<String>("accepted"), cx.signal::<()>("withdrawn")).await {
    ///         Either::Left(courier) => Ok(Some(courier?)),
    ///         Either::Right(withdrawal) => withdrawal.map(|()| None),
    ///     }
    /// }
    /// ```
    pub fn race<A: IntoFuture, B: IntoFuture>(&self, a: A, b: B) -> Race<A::IntoFuture, B::IntoFuture> {
        Race::new(a.into_future(), b.into_future())
    }

    /// Like [`Flow::race`] for any number of futures. Returns the winner's index and result. Never
    /// completes if there are none.
    pub fn select_all<A: IntoFuture>(&self, all: impl IntoIterator<Item = A>) -> SelectAll<A::IntoFuture> {
        SelectAll::new(all.into_iter().map(IntoFuture::into_future))
    }

    /// Waits for `future`, but no longer than `duration`; then `future` is dropped. A cancellation interrupts `future`,
    /// which may clean up within the same time.
    ///
    /// A deploy can lengthen the timeout, if it postpones a step of `future` while another step of the flow runs. For a
    /// hard deadline, race against [`Flow::sleep_until`].
    pub fn timeout<A: IntoFuture>(&self, duration: Duration, future: A) -> Timeout<A::IntoFuture> {
        let future = future.into_future();
        let time = self.after(duration);
        Timeout::new(future, self.begin_sleep(time, |replay, completion| replay.begin_timeout(completion, time)))
    }
}

/// Encodes the value of a signal, awakeable or promise.
fn encode(replay: &RefCell<Replay>, value: &impl Serialize) -> Result<Bytes, Terminal> {
    let admitted = wire::Encoded::new(value).and_then(|value| replay.borrow_mut().admit(value));
    admitted.map_err(|reason| Terminal::new(500, format!("the value does not encode: {reason}")))
}
