//! Clients that count on pairs of registers, at a fixed rate and behind a load balancer.
//!
//! A request has no timeout of its own. It moves to another node, with its idempotency key, only if its node refuses it,
//! closes the connection or fails a probe.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use e2e::history::{Heard, hear};
use e2e::random::Random;
use e2e::{Cluster, Http, Sent, wait};
use serde_json::{Value, json};
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

pub(super) const PAIRS: u64 = 16;
const REQUEST_INTERVAL: Duration = Duration::from_millis(25);
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadMode {
    Linear,
    /// The planted fault: any node answers reads from its own replica.
    Stale,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    Turn,
    Read,
    /// A flow on another key calls the register.
    Call,
    /// Increments both registers.
    Transaction,
    ReadTransaction,
}

impl RequestKind {
    const ALL: [Self; 5] = [Self::Turn, Self::Read, Self::Call, Self::Transaction, Self::ReadTransaction];

    pub(super) fn increments(self) -> bool {
        !matches!(self, Self::Read | Self::ReadTransaction)
    }
}

/// A successful request. Its times count from the start of the load.
pub(super) struct Request {
    pub(super) kind: RequestKind,
    pub(super) pair: u64,
    /// The node of each attempt.
    pub(super) places: Vec<usize>,
    /// The value that each register has returned.
    pub(super) results: BTreeMap<String, u64>,
    pub(super) called: Duration,
    pub(super) returned: Duration,
}

impl Request {
    pub(super) fn delay(&self) -> Duration {
        self.returned.saturating_sub(self.called)
    }
}

pub(super) struct BalancedClients {
    stop: oneshot::Sender<()>,
    load: JoinHandle<Vec<Request>>,
    _probes: JoinSet<()>,
}

struct Balancer {
    nodes: Vec<Backend>,
    reads: ReadMode,
    began_at: Instant,
}

struct Backend {
    ingress: Http,
    is_ready: watch::Receiver<bool>,
}

impl BalancedClients {
    pub(super) fn start(cluster: &Cluster, reads: ReadMode) -> Self {
        let mut probes = JoinSet::new();
        let backend = |place| {
            let (sender, is_ready) = watch::channel(false);
            probes.spawn(probe(cluster.node(place).admin.clone(), sender));
            Backend { ingress: cluster.node(place).ingress.clone(), is_ready }
        };
        let balancer = Balancer { nodes: (0..cluster.len()).map(backend).collect(), reads, began_at: Instant::now() };
        let (stop, stopped) = oneshot::channel();
        Self { stop, load: tokio::spawn(Arc::new(balancer).run(stopped)), _probes: probes }
    }

    /// Waits for all requests. Panics if one fails.
    pub(super) async fn stop(self) -> Vec<Request> {
        self.stop.send(()).unwrap();
        self.load.await.unwrap()
    }
}

async fn probe(admin: Http, is_ready: watch::Sender<bool>) {
    loop {
        let answer = admin.get("/ready").within(PROBE_TIMEOUT).answer().await;
        is_ready.send_replace(answer.is_ok_and(|answer| answer.status == 200));
        sleep(PROBE_INTERVAL).await;
    }
}

impl Balancer {
    async fn run(self: Arc<Self>, mut stopped: oneshot::Receiver<()>) -> Vec<Request> {
        let mut random = Random::from_environment();
        let mut requests = JoinSet::new();
        while stopped.try_recv().is_err() {
            let kind = random.one_of(&RequestKind::ALL);
            requests.spawn(Arc::clone(&self).perform(kind, random.below(PAIRS), random.fork()));
            sleep(REQUEST_INTERVAL).await;
        }
        let mut history = requests.join_all().await;
        // Only a later read shows that the last increment was lost or repeated.
        for pair in 0..PAIRS {
            history.push(Arc::clone(&self).perform(RequestKind::ReadTransaction, pair, random.fork()).await);
        }
        history
    }

    async fn perform(self: Arc<Self>, kind: RequestKind, pair: u64, mut random: Random) -> Request {
        let mut registers = vec![format!("left-{pair}"), format!("right-{pair}")];
        if !matches!(kind, RequestKind::Transaction | RequestKind::ReadTransaction) {
            registers = vec![random.one_of(&registers)];
        }
        let key = format!("k{}", random.below(u64::MAX));
        let is_planted = kind == RequestKind::Read && self.reads == ReadMode::Stale;
        let all_places = Vec::from_iter(0..self.nodes.len());
        let called = self.began_at.elapsed();
        let mut places = Vec::new();
        let output = loop {
            assert!(self.began_at.elapsed() < called + wait::PATIENCE, "{kind:?} is stuck after nodes {places:?}");
            let place = random.one_of(&all_places);
            let mut is_ready = self.nodes[place].is_ready.clone();
            if is_planted || *is_ready.borrow() {
                places.push(place);
                let attempt = self.request(place, kind, &registers, &key).within(wait::PATIENCE).answer();
                tokio::select! {
                    answer = attempt => match hear(&answer) {
                        Heard::Done(output) => break output,
                        Heard::Refused(reason) => panic!("{kind:?} through node {place} failed: {reason}"),
                        Heard::NotAccepted(_) | Heard::Unknown(_) => {}
                    },
                    _ = is_ready.wait_for(|is_ready| !is_ready), if !is_planted => {}
                }
            }
            sleep(RETRY_PAUSE).await;
        };
        let outputs = output.as_array().cloned().unwrap_or_else(|| vec![output]);
        let results = registers.into_iter().zip(outputs.iter().map(|output| output["value"].as_u64().unwrap()));
        Request { kind, pair, places, results: results.collect(), called, returned: self.began_at.elapsed() }
    }

    fn request(&self, place: usize, kind: RequestKind, registers: &[String], key: &str) -> Sent {
        let ingress = &self.nodes[place].ingress;
        let register = &registers[0];
        let transaction = |part: fn(&String) -> Value| {
            ingress.json("/abide.transaction/run", Vec::from_iter(registers.iter().map(part))).key(key)
        };
        match kind {
            RequestKind::Turn => ingress.json(&format!("/Register/{register}/increment"), 0).key(key),
            RequestKind::Call => ingress.json(&format!("/Journal/{key}/increment"), register).key(key),
            RequestKind::Read => {
                let read = ingress.get(&format!("/Register/{register}/read"));
                if self.reads == ReadMode::Stale { read.header("x-abide-read", "stale") } else { read }
            }
            RequestKind::Transaction => {
                transaction(|key| json!({ "service": "Register", "key": key, "handler": "increment", "input": 0 }))
            }
            RequestKind::ReadTransaction => {
                transaction(|key| json!({ "service": "Register", "key": key, "handler": "read" }))
            }
        }
    }
}
