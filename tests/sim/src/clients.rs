//! Clients whose requests are tallied. The final audit compares each answer with the number of executions.

mod reuse;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use abide::testing::cluster::{NoAnswer, SimulatedCluster};
use abide::{CallError, HandlerError};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::app::scripts::any_key;
use crate::app::tally::{Once, Relay, Tally, TallyInput};
use crate::canary::Canary;
use crate::monitor::Monitor;
use crate::pauses;
use crate::rng::Rng;
use crate::run::wait_until;
use crate::scenario::{RequestKind, Scenario};
use crate::violation::{Check, Invariant, check};

/// The number of objects that forward requests.
const CALLERS: u64 = 6;
/// The error code for a second run of a workflow.
const RAN_ALREADY: u16 = 409;
/// The size of each object of the initial state.
const FILL_BYTES: usize = 256 << 10;
/// The size of a large number in JSON, with its comma.
const NUMBER_BYTES: usize = 20;
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// The time by which clock skew may shorten a sleep.
const SKEW_TOLERANCE: Duration = Duration::from_secs(1);

/// The meaning of an answer for the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Belief {
    Done,
    /// The request was not accepted and may be retried.
    NotDone,
    /// Like `NotDone`, because of a pause.
    Held,
    /// The request is invalid.
    Refused,
    Unknown,
}

pub(crate) struct Clients<'a> {
    scenario: Scenario,
    cluster: &'a SimulatedCluster,
    monitor: &'a Monitor,
    last_request: Cell<u64>,
    is_stopping: Cell<bool>,
    /// By tallying object and request.
    beliefs: RefCell<BTreeMap<String, BTreeMap<u64, Belief>>>,
    /// Unanswered requests and their kinds.
    open: RefCell<BTreeMap<u64, &'static str>>,
}

impl<'a> Clients<'a> {
    pub(crate) fn new(scenario: Scenario, cluster: &'a SimulatedCluster, monitor: &'a Monitor) -> Self {
        Self {
            scenario,
            cluster,
            monitor,
            last_request: Cell::new(0),
            is_stopping: Cell::new(false),
            beliefs: RefCell::default(),
            open: RefCell::default(),
        }
    }

    /// Creates the initial state.
    pub(crate) async fn fill(&self) {
        let mut rng = Rng::stream(self.scenario.seed, "state");
        for number in 0..self.scenario.state_bytes.div_ceil(FILL_BYTES) {
            let request = self.next_request();
            let to = format!("full{number}");
            let input = TallyInput { request, to, ballast: ballast(&mut rng, FILL_BYTES), nap_ms: 0 };
            while submit(self.cluster, 0, RequestKind::Turn, String::new(), input.clone(), true).await != Belief::Done {
                sleep(RETRY_INTERVAL).await;
            }
            self.end("turns", &input, Belief::Done);
        }
    }

    /// Sends requests until [`Clients::stop`], and waits for their answers.
    pub(crate) async fn run(&self) {
        join_all((0..self.scenario.client_count).map(|client| self.work(client))).await;
    }

    pub(crate) fn stop(&self) {
        self.is_stopping.set(true);
    }

    pub(crate) fn check_answered(&self) -> Check {
        let open = self.open.borrow();
        check(open.is_empty(), Invariant::L6Progress, || format!("unanswered requests: {open:?}"))
    }

    /// Checks that acknowledged requests ran once, unknown ones at most once, and refused ones never.
    pub(crate) async fn audit(&self) -> Check {
        for (key, beliefs) in self.beliefs.take() {
            let executions = self.read_tally(&key).await;
            for (request, belief) in beliefs {
                let times = executions.get(&request).copied().unwrap_or(0);
                let allowed = match belief {
                    Belief::Done => 1..=1,
                    Belief::NotDone | Belief::Held | Belief::Refused => 0..=0,
                    Belief::Unknown => 0..=1,
                };
                let invariant = if times == 0 { Invariant::I1NoLostWork } else { Invariant::I4EffectOnce };
                check(allowed.contains(&times), invariant, || {
                    format!("request {request} of {key} ran {times} times, but its answer was {belief:?}")
                })?;
            }
        }
        Ok(())
    }

    async fn read_tally(&self, key: &str) -> BTreeMap<u64, u32> {
        loop {
            let key = key.to_owned();
            if let Ok(Ok(seen)) =
                self.cluster.ask(0, |client| async move { client.object::<Tally>(key).seen().await }).await
            {
                return seen;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn work(&self, client: u64) {
        let mut rng = Rng::stream(self.scenario.seed, &format!("client {client}"));
        while !self.is_stopping.get() {
            sleep(rng.millis(1, self.scenario.think_ms)).await;
            if rng.chance(self.scenario.reuses) {
                self.reuse_key(&mut rng).await;
            } else if rng.chance(self.scenario.workflows) {
                self.race_workflow(&mut rng).await;
            } else {
                self.request(&mut rng).await;
            }
        }
    }

    /// Sends a request once, or retries it with an idempotency key until it is answered.
    async fn request(&self, rng: &mut Rng) {
        let input = self.draw(rng);
        let kind = rng.pick(self.scenario.kinds);
        let retries = rng.chance(5_000);
        // Callers and callees have separate keys, because two flows that call each other would deadlock.
        let caller = format!("f{}", rng.below(CALLERS));
        let request = input.request;
        let start = Instant::now();
        self.open.borrow_mut().insert(request, name(kind));
        let mut may_have_run = false;
        let belief = loop {
            let place = rng.index(self.cluster.len());
            tracing::info!(request, to = input.to, caller, place, ?kind, retries, "request sent");
            let belief = submit(self.cluster, place, kind, caller.clone(), input.clone(), retries).await;
            may_have_run |= belief == Belief::Unknown;
            // A successful retry would hide the effect of a held call, so some clients give up.
            let gives_up = belief == Belief::Held && !may_have_run && rng.chance(5_000);
            if !retries || gives_up || matches!(belief, Belief::Done | Belief::Refused) {
                break belief;
            }
            if matches!(kind, RequestKind::Attach) && belief == Belief::Unknown && self.scenario.keeps_leaders() {
                self.fail(Invariant::L8Waits, format!("the attach to request {request} ended without a result"));
            }
            sleep(rng.millis(1, 300)).await;
        };
        if belief == Belief::Held && self.scenario.has(Canary::QueueHeld) {
            submit(self.cluster, 0, RequestKind::Message, caller, input.clone(), retries).await;
        }
        let nap = Duration::from_millis(input.nap_ms);
        let elapsed = start.elapsed();
        let is_early = elapsed + SKEW_TOLERANCE < nap && self.scenario.clocks_agree();
        if matches!(kind, RequestKind::Nap | RequestKind::Attach) && belief == Belief::Done && is_early {
            self.fail(Invariant::I13Timers, format!("request {request} slept {elapsed:?} instead of {nap:?}"));
        }
        self.end(name(kind), &input, belief);
    }

    /// Repeats a request until it succeeds, like a load balancer that leaves a node as soon as it is not ready.
    pub(crate) async fn request_through(&self, is_ready: impl Fn(usize) -> bool, rng: &mut Rng) {
        let input = self.draw(rng);
        let kind = rng.pick(self.scenario.kinds);
        let caller = format!("f{}", rng.below(CALLERS));
        self.open.borrow_mut().insert(input.request, name(kind));
        loop {
            let place = rng.index(self.cluster.len());
            tracing::info!(request = input.request, to = input.to, caller, place, ?kind, "request sent if ready");
            tokio::select! {
                biased;
                () = wait_until(|| !is_ready(place)) => {}
                belief = submit(self.cluster, place, kind, caller.clone(), input.clone(), true) => {
                    if belief == Belief::Done {
                        break;
                    }
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
        self.end(name(kind), &input, Belief::Done);
    }

    /// Runs one workflow from two clients at once. One must get the result, and the other a conflict.
    async fn race_workflow(&self, rng: &mut Rng) {
        let inputs = [self.draw(rng), self.draw(rng)];
        let key = format!("w{}", inputs[0].request);
        let answers = join_all(inputs.clone().map(|input| {
            self.open.borrow_mut().insert(input.request, "workflows");
            let place = rng.index(self.cluster.len());
            let key = key.clone();
            self.cluster.ask(place, move |client| async move { client.workflow::<Once>(key).run(input).await })
        }))
        .await;
        let is_valid = match &answers[..] {
            [Ok(Ok(_)), Ok(Ok(_))] => false,
            [Ok(Err(one)), Ok(Err(other))] => one.code() != RAN_ALREADY || other.code() != RAN_ALREADY,
            _ => {
                inputs.iter().zip(&answers).all(|(input, answer)| !matches!(answer, Ok(Ok(of)) if *of != input.request))
            }
        };
        if !is_valid {
            self.fail(Invariant::I6CompletedOnce, format!("the two callers of workflow {key} got {answers:?}"));
        }
        for (input, answer) in inputs.iter().zip(answers) {
            let belief = match answer {
                Ok(Err(error)) if error.code() == RAN_ALREADY => Belief::NotDone,
                answer => answer.map_or_else(of_silence, of),
            };
            self.end("workflows", input, belief);
        }
    }

    fn next_request(&self) -> u64 {
        self.last_request.set(self.last_request.get() + 1);
        self.last_request.get()
    }

    fn draw(&self, rng: &mut Rng) -> TallyInput {
        let largest = self.scenario.request_bytes;
        let bytes = if rng.chance(self.scenario.large_requests) {
            rng.range(largest / 15, largest)
        } else if rng.chance(1_000) {
            rng.below(largest / 15)
        } else {
            0
        };
        let to = any_key(rng);
        let nap_ms = rng.range(1, self.scenario.nap_ms);
        TallyInput { request: self.next_request(), to, ballast: ballast(rng, bytes as usize), nap_ms }
    }

    fn end(&self, kind: &'static str, input: &TallyInput, belief: Belief) {
        tracing::info!(request = input.request, ?belief, "request ended");
        self.open.borrow_mut().remove(&input.request);
        self.beliefs.borrow_mut().entry(input.to.clone()).or_default().insert(input.request, belief);
        self.monitor.count(match belief {
            Belief::Done => kind,
            Belief::NotDone | Belief::Refused => "refusals",
            Belief::Held => "held calls",
            Belief::Unknown => "unknown outcomes",
        });
    }

    fn fail(&self, invariant: Invariant, text: String) {
        self.monitor.check(|_| Err(invariant.violation(text)));
    }
}

fn name(kind: RequestKind) -> &'static str {
    match kind {
        RequestKind::Turn => "turns",
        RequestKind::Message => "sends",
        RequestKind::Flow => "flows",
        RequestKind::PassedOn => "sends by objects",
        RequestKind::Relayed => "sends by services",
        RequestKind::Nap => "naps",
        RequestKind::Attach => "attaches",
    }
}

/// Returns incompressible numbers that take about `bytes` in JSON. Debug builds encode text ten times more slowly.
fn ballast(rng: &mut Rng, bytes: usize) -> Vec<u64> {
    (0..bytes / NUMBER_BYTES).map(|_| rng.next()).collect()
}

async fn submit(
    cluster: &SimulatedCluster,
    place: usize,
    kind: RequestKind,
    key: String,
    input: TallyInput,
    is_idempotent: bool,
) -> Belief {
    let idempotency = is_idempotent.then(|| format!("request-{}", input.request));
    macro_rules! keyed {
        ($request:expr) => {{
            let request = $request;
            match idempotency {
                Some(idempotency) => request.idempotency_key(idempotency),
                None => request,
            }
        }};
    }
    let answer = cluster.ask(place, move |client| async move {
        let noted = client.object::<Tally>(input.to.clone());
        match kind {
            RequestKind::Turn => of(keyed!(noted.note(input)).await),
            RequestKind::Message => of(keyed!(noted.note(input)).send().await),
            RequestKind::Flow => of(keyed!(client.object::<Tally>(key).arrange(input)).await),
            RequestKind::PassedOn => of(keyed!(client.object::<Tally>(key).pass_on(input)).await),
            RequestKind::Relayed => of(keyed!(client.service::<Relay>().pass_on(input)).await),
            RequestKind::Nap => of(keyed!(client.service::<Relay>().nap(input)).await),
            RequestKind::Attach => match keyed!(client.service::<Relay>().nap(input)).send().await {
                // The request is accepted, so a failed attach is not a refusal.
                Ok(sent) => client.invocation(sent.id).attach::<u32>().await.map_or(Belief::Unknown, |_| Belief::Done),
                Err(error) => of_error(&error),
            },
        }
    });
    answer.await.unwrap_or_else(of_silence)
}

fn of<T, E: HandlerError>(result: Result<T, CallError<E>>) -> Belief {
    result.map_or_else(|error| of_error(&error), |_| Belief::Done)
}

/// Returns the documented meaning of an error.
fn of_error<E: HandlerError>(error: &CallError<E>) -> Belief {
    match error {
        _ if pauses::is_held(error) => Belief::Held,
        CallError::Rejected { .. } => Belief::Refused,
        CallError::Overloaded { .. } | CallError::NotFound { .. } => Belief::NotDone,
        _ => Belief::Unknown,
    }
}

fn of_silence(no_answer: NoAnswer) -> Belief {
    match no_answer {
        NoAnswer::NotSent => Belief::NotDone,
        NoAnswer::Unknown => Belief::Unknown,
    }
}
