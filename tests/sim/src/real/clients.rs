//! Clients: requests of all kinds at any node, and what their senders believe of them.

mod reuse;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use abide::testing::cluster::{NoAnswer, SimulatedCluster};
use abide::{CallError, HandlerError};
use tokio::time::{Instant, sleep};

use super::app::{Asked, Once, Relay, Tally};
use super::faults::Faults;
use crate::rng::Rng;
use crate::violation::{Check, Invariant, Violation};
pub(super) use reuse::Reuse;

/// Objects that note requests.
const KEYS: u64 = 6;
/// Code of a second run of a workflow.
const RAN_ALREADY: u16 = 409;
/// What an object holds that is filled.
const FILL_BYTES: usize = 256 << 10;
/// Bytes of a large number in JSON, with the comma.
const NUMBER_BYTES: usize = 20;
/// Pause before a request is repeated that fills an object.
const PAUSE: Duration = Duration::from_millis(20);
/// A timer may be early by as much as clocks differ that nobody calls wrong.
const CLOCKS_APART: Duration = Duration::from_secs(1);
/// How often the tables are asked at most for what was executed.
const READS_MAX: usize = 100;

/// What a client knows of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Believed {
    /// It was told that it is done.
    Done,
    /// It was told that nothing was accepted.
    NotDone,
    /// It was told that it is wrong, so that nothing ever will be.
    Refused,
    /// It was told nothing, or that this is not known.
    Unknown,
}

/// All clients together.
pub(super) struct Clients {
    faults: Faults,
    inner: RefCell<Inner>,
}

#[derive(Default)]
struct Inner {
    requests: u64,
    /// Clients that are there.
    working: u64,
    leaving: bool,
    /// What is believed, by who notes it and by request.
    believed: BTreeMap<String, BTreeMap<u64, Believed>>,
    /// Requests without an answer.
    open: BTreeMap<u64, &'static str>,
    counts: BTreeMap<&'static str, u64>,
    violation: Option<Violation>,
}

/// A kind of request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Turn,
    Message,
    Flow,
    /// A turn that has another object note it.
    PassedOn,
    /// The same through a service without a key.
    Relayed,
    /// A flow that sleeps before.
    Nap,
    /// The same, sent, and attached to.
    Attach,
}

impl Kind {
    pub(super) const ALL: &[Self] =
        &[Self::Turn, Self::Message, Self::Flow, Self::PassedOn, Self::Relayed, Self::Nap, Self::Attach];

    fn name(self) -> &'static str {
        match self {
            Self::Turn => "turn",
            Self::Message => "message",
            Self::Flow => "flow",
            Self::PassedOn => "passed on",
            Self::Relayed => "relayed",
            Self::Nap => "nap",
            Self::Attach => "attach",
        }
    }
}

impl Clients {
    pub(super) fn new(faults: Faults) -> Self {
        Self { faults, inner: RefCell::default() }
    }

    /// Has objects hold as much as they are to hold from the beginning.
    pub(super) async fn fill(&self, cluster: &SimulatedCluster) {
        let mut rng = Rng::stream(self.faults.seed, "state");
        for number in 0..self.faults.state.div_ceil(FILL_BYTES) {
            let request = self.next_request();
            let to = format!("full{number}");
            let asked = Asked { request, to: to.clone(), ballast: ballast(&mut rng, FILL_BYTES), nap_ms: 0 };
            while ask(cluster, 0, Kind::Turn, to.clone(), asked.clone(), true).await != Believed::Done {
                sleep(PAUSE).await;
            }
            self.end("fill", &asked, Believed::Done);
        }
    }

    fn next_request(&self) -> u64 {
        let mut inner = self.inner.borrow_mut();
        inner.requests += 1;
        inner.requests
    }

    pub(super) fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.inner.borrow().counts.clone()
    }

    /// Requests without an answer.
    pub(super) fn open(&self) -> Vec<(u64, &'static str)> {
        self.inner.borrow().open.iter().map(|(request, kind)| (*request, *kind)).collect()
    }

    /// What a client found wrong with an answer.
    pub(super) fn verdict(&self) -> Check {
        self.inner.borrow().violation.clone().map_or(Ok(()), Err)
    }

    /// Who notes requests.
    pub(super) fn keys(&self) -> Vec<String> {
        self.inner.borrow().believed.keys().cloned().collect()
    }

    /// What is believed of the requests that `key` notes.
    pub(super) fn of(&self, key: &str) -> BTreeMap<u64, Believed> {
        self.inner.borrow().believed.get(key).cloned().unwrap_or_default()
    }

    /// Makes one request after the other until it is time to go.
    pub(super) async fn work(self: Rc<Self>, cluster: SimulatedCluster, client: u64) {
        let mut rng = Rng::stream(self.faults.seed, &format!("client {client}"));
        self.inner.borrow_mut().working += 1;
        while !self.inner.borrow().leaving {
            sleep(Duration::from_millis(rng.range(1, self.faults.think_ms))).await;
            if self.faults.reuses > 0 && rng.chance(self.faults.reuses) {
                self.reuse_key(&cluster, &mut rng).await;
            } else if rng.chance(self.faults.workflows) {
                self.run_workflow(&cluster, &mut rng).await;
            } else {
                self.request(&cluster, &mut rng).await;
            }
        }
        self.inner.borrow_mut().working -= 1;
    }

    /// Clients make no further requests.
    pub(super) fn leave(&self) {
        self.inner.borrow_mut().leaving = true;
    }

    /// Whether all clients have their answers and are gone.
    pub(super) fn are_done(&self) -> bool {
        self.inner.borrow().working == 0
    }

    /// A request, asked again under its key until it is answered, or once without a key.
    async fn request(&self, cluster: &SimulatedCluster, rng: &mut Rng) {
        let (asked, key) = self.draw(rng);
        let kinds = self.faults.kinds;
        let kind = kinds[usize::try_from(rng.below(kinds.len() as u64)).unwrap_or(0)];
        let repeats = rng.chance(5_000);
        self.inner.borrow_mut().open.insert(asked.request, kind.name());
        let begun = Instant::now();
        let believed = loop {
            let place = any_place(cluster, rng);
            tracing::info!(request = asked.request, to = asked.to, key, place, kind = kind.name(), repeats, "asks");
            let believed = ask(cluster, place, kind, key.clone(), asked.clone(), repeats).await;
            if [Believed::Done, Believed::Refused].contains(&believed) {
                break believed;
            }
            // Under a key nothing else leaves an accepted request without an answer.
            if matches!(kind, Kind::Attach) && repeats && believed == Believed::Unknown && self.faults.has_leaders() {
                let text = format!(
                    "an attach for request {} ended after {:?} without a result",
                    asked.request,
                    begun.elapsed()
                );
                self.accuse(Invariant::L8Waits, text);
            }
            if !repeats {
                break believed;
            }
            sleep(Duration::from_millis(rng.range(1, 300))).await;
        };
        tracing::info!(request = asked.request, to = asked.to, key, kind = kind.name(), repeats, ?believed, "ended");
        let nap = Duration::from_millis(asked.nap_ms);
        let is_early = begun.elapsed() + CLOCKS_APART < nap && self.faults.has_one_time();
        if matches!(kind, Kind::Nap | Kind::Attach) && believed == Believed::Done && is_early {
            let text =
                format!("request {} was to sleep {nap:?} and was done after {:?}", asked.request, begun.elapsed());
            self.accuse(Invariant::I13Timers, text);
        }
        self.end(kind.name(), &asked, believed);
    }

    fn draw(&self, rng: &mut Rng) -> (Asked, String) {
        let large = self.faults.large;
        let bytes = match rng.below(100) {
            number if number < self.faults.heavy => rng.range(large / 15, large),
            0..=10 => rng.range(1_000, large / 15),
            _ => 0,
        };
        let ballast = ballast(rng, usize::try_from(bytes).unwrap_or(0));
        let nap_ms = rng.range(1, self.faults.nap);
        let to = format!("k{}", rng.below(KEYS));
        // Who waits for others is never waited for: nobody would see a deadlock of two flows that call each other.
        (Asked { request: self.next_request(), to, ballast, nap_ms }, format!("f{}", rng.below(KEYS)))
    }

    fn end(&self, kind: &'static str, asked: &Asked, believed: Believed) {
        let mut inner = self.inner.borrow_mut();
        inner.open.remove(&asked.request);
        inner.believed.entry(asked.to.clone()).or_default().insert(asked.request, believed);
        let count = match believed {
            Believed::Done => kind,
            Believed::NotDone | Believed::Refused => "not accepted",
            Believed::Unknown => "unknown",
        };
        *inner.counts.entry(count).or_default() += 1;
    }

    /// Two clients run one workflow at the same time: one gets its result, the other hears that it was run.
    async fn run_workflow(&self, cluster: &SimulatedCluster, rng: &mut Rng) {
        let ((first, key), (second, _)) = (self.draw(rng), self.draw(rng));
        let key = format!("{key}-{}", first.request);
        for asked in [&first, &second] {
            self.inner.borrow_mut().open.insert(asked.request, "workflow");
        }
        let places = [any_place(cluster, rng), any_place(cluster, rng)];
        let run = |place, asked: Asked| {
            let key = key.clone();
            cluster.ask(place, move |client| async move { client.workflow::<Once>(key).run(asked).await })
        };
        let ended = tokio::join!(biased; run(places[0], first.clone()), run(places[1], second.clone()));
        let refused = |ended: &Result<Result<u64, CallError<_>>, NoAnswer>| matches!(ended, Ok(Err(error)) if error.code() == RAN_ALREADY);
        let strange = match (&ended.0, &ended.1) {
            (Ok(Ok(_)), Ok(Ok(_))) => Some("both callers of a workflow's run got a result"),
            (one, other) if refused(one) && refused(other) => Some("both callers of a workflow's run were refused"),
            _ => None,
        };
        for (asked, ended) in [(&first, &ended.0), (&second, &ended.1)] {
            let believed = match ended {
                Ok(Ok(request)) if *request == asked.request => Believed::Done,
                Ok(Ok(request)) => {
                    self.accuse(
                        Invariant::I6CompletedOnce,
                        format!("the run {} of workflow {key} got the result of {request}", asked.request),
                    );
                    Believed::Unknown
                }
                Ok(Err(error)) if error.code() == RAN_ALREADY => Believed::NotDone,
                Ok(Err(error)) => of_error(error),
                Err(no_answer) => of_silence(*no_answer),
            };
            self.end("workflow", asked, believed);
        }
        if let Some(strange) = strange {
            self.accuse(Invariant::I6CompletedOnce, format!("{strange}: {key}"));
        }
    }

    fn accuse(&self, invariant: Invariant, text: String) {
        let violation = Violation { invariant, text };
        self.inner.borrow_mut().violation.get_or_insert(violation);
    }
}

/// Numbers that cannot be made smaller by much, and take about as many bytes as JSON. Text would take debug builds ten times as
/// long to write.
fn ballast(rng: &mut Rng, bytes: usize) -> Vec<u64> {
    (0..bytes / NUMBER_BYTES).map(|_| rng.next()).collect()
}

fn any_place(cluster: &SimulatedCluster, rng: &mut Rng) -> usize {
    usize::try_from(rng.below(cluster.len() as u64)).unwrap_or(0)
}

/// Asks once.
async fn ask(
    cluster: &SimulatedCluster,
    place: usize,
    kind: Kind,
    key: String,
    asked: Asked,
    repeats: bool,
) -> Believed {
    let idempotency = repeats.then(|| format!("request-{}", asked.request));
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
        let noted = client.object::<Tally>(asked.to.clone());
        match kind {
            Kind::Turn => of(keyed!(noted.note(asked)).await),
            Kind::Message => of(keyed!(noted.note(asked)).send().await),
            Kind::Flow => of(keyed!(client.object::<Tally>(key).arrange(asked)).await),
            Kind::PassedOn => of(keyed!(client.object::<Tally>(key).pass_on(asked)).await),
            Kind::Relayed => of(keyed!(client.service::<Relay>().pass_on(asked)).await),
            Kind::Nap => of(keyed!(client.service::<Relay>().nap(asked)).await),
            Kind::Attach => match keyed!(client.service::<Relay>().nap(asked)).send().await {
                // Whatever comes of the wait, it is accepted.
                Ok(sent) => {
                    client.invocation(sent.id).attach::<u32>().await.map_or(Believed::Unknown, |_| Believed::Done)
                }
                Err(error) => of_error(&error),
            },
        }
    });
    answer.await.unwrap_or_else(of_silence)
}

fn of<T, E: HandlerError>(result: Result<T, CallError<E>>) -> Believed {
    result.map_or_else(|error| of_error(&error), |_| Believed::Done)
}

/// What README.md promises of each answer.
fn of_error<E: HandlerError>(error: &CallError<E>) -> Believed {
    match error {
        CallError::Rejected { .. } => Believed::Refused,
        CallError::Overloaded { .. } | CallError::NotFound { .. } => Believed::NotDone,
        _ => Believed::Unknown,
    }
}

fn of_silence(no_answer: NoAnswer) -> Believed {
    match no_answer {
        NoAnswer::NotSent => Believed::NotDone,
        NoAnswer::Unknown => Believed::Unknown,
    }
}

/// How often each request was noted by `key`.
pub(super) async fn seen(cluster: &SimulatedCluster, key: &str) -> Check<BTreeMap<u64, u32>> {
    for place in (0..cluster.len()).cycle().take(READS_MAX) {
        let key = key.to_owned();
        let read = cluster.ask(place, move |client| async move { client.object::<Tally>(key).seen().await });
        if let Ok(Ok(seen)) = read.await {
            return Ok(seen);
        }
    }
    let text = format!("what {key} has noted cannot be read, and nothing is wrong any more");
    Err(Violation { invariant: Invariant::L6Progress, text })
}
