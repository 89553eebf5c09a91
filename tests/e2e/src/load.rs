//! Clients that load a cluster and record a history.
//!
//! A client uses one node until it fails, then tries the next with the same idempotency key. Objects are replaced after
//! a number of operations to keep their histories searchable.
//!
//! A request reported as not accepted is retried with a new key. If that report was wrong, the checkers find a
//! duplicate effect.

mod batches;
mod deployment;
mod edges;
mod waits;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, RwLock};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::history::{Action, Heard, History, Operation, Outcome, Recorder, hear};
use crate::http::{Http, Sent};
use crate::random::Random;
use crate::wait;
pub use deployment::RegisterDeployment;
pub use edges::MAILBOX_MAX;
use waits::Waits;

pub const ACCOUNTS: u64 = 8;
/// Opening balance of each account.
pub const OPENING: i64 = 10_000;
/// Objects of each kind in use at once.
const SLOTS: u64 = 4;
/// Operations after which a register is retired.
const STEPS: u64 = 160;
/// Operations after which a ledger or journal is retired. Each entry grows its state.
const ENTRIES: u64 = 80;
/// Delay between attempts.
const BREATH: Duration = Duration::from_millis(10);
/// The first letter of the keys of the deployment's registers.
const DEPLOYED_PREFIX: char = 'd';

/// Client counts and timeouts of a load.
#[derive(Clone, Copy, Debug)]
pub struct Mix {
    pub registers: usize,
    /// Clients of ledgers: appends, sends and flows.
    pub ledgers: usize,
    pub bankers: usize,
    /// Clients that wait for one result each, from the start of the load to its end.
    pub waits: usize,
    /// Adds two clients that reuse idempotency keys and one that sends an object twice [`MAILBOX_MAX`] messages.
    pub edges: bool,
    /// Adds a client that sends batches, runs flows with eager steps, and moves half of the registers to a
    /// [`RegisterDeployment`], which the test must start.
    pub speed_options: bool,
    /// Maximum pause between a client's operations.
    pub rest: Duration,
    /// Timeout before the client tries the next node.
    pub attempt: Duration,
    /// Timeout before the client abandons an operation.
    pub patience: Duration,
}

impl Default for Mix {
    fn default() -> Self {
        Self {
            registers: 6,
            ledgers: 4,
            bankers: 4,
            waits: 0,
            edges: false,
            speed_options: false,
            rest: Duration::from_millis(60),
            attempt: Duration::from_secs(1),
            patience: Duration::from_secs(20),
        }
    }
}

pub struct Load {
    office: Arc<Office>,
    clients: Vec<JoinHandle<()>>,
    waits: Waits,
}

/// State shared by all clients.
struct Office {
    /// Keeps object keys distinct from those of earlier loads.
    name: u64,
    nodes: RwLock<Vec<Http>>,
    mix: Mix,
    recorder: Recorder,
    closing: AtomicBool,
    /// Operations per slot, by kind.
    used: [[AtomicU64; 4]; 4],
    reused_keys: AtomicU64,
    full_mailboxes: AtomicU64,
}

#[derive(Clone, Copy)]
enum Kind {
    Register,
    DeployedRegister,
    Ledger,
    Journal,
}

impl Load {
    /// Opens the accounts and starts the clients. Returns once all long waits have begun.
    pub async fn start(nodes: Vec<Http>, mix: Mix, random: &mut Random) -> Self {
        let (name, recorder) = (Recorder::number(), Recorder::default());
        let (closing, used) = (AtomicBool::new(false), Default::default());
        let nodes = RwLock::new(nodes);
        let (reused_keys, full_mailboxes) = Default::default();
        let office = Arc::new(Office { name, nodes, mix, recorder, closing, used, reused_keys, full_mailboxes });
        for account in 0..ACCOUNTS {
            let path = format!("/Account/{}/deposit", office.account(account));
            wait::until("the bank is open", || async {
                let sent = office.node(0).json(&path, OPENING).key(format!("open-{name}-{account}"));
                match hear(&sent.answer().await) {
                    Heard::Done(_) => Ok(()),
                    heard => Err(heard),
                }
            })
            .await;
        }
        let count = mix.registers + mix.ledgers + mix.bankers;
        let count_of_nodes = office.nodes.read().unwrap().len();
        let clients = (0..count).map(|number| {
            let client = Client { number, node: number % count_of_nodes, office: Arc::clone(&office) };
            tokio::spawn(client.work(random.fork()))
        });
        let mut clients: Vec<_> = clients.collect();
        if mix.edges {
            clients.extend((0..2).map(|_| tokio::spawn(Arc::clone(&office).reuse_keys(random.fork()))));
            clients.push(tokio::spawn(Arc::clone(&office).fill_mailboxes(random.fork())));
        }
        if mix.speed_options {
            let client = Client { number: count, node: count_of_nodes - 1, office: Arc::clone(&office) };
            clients.push(tokio::spawn(client.work_in_batches(random.fork())));
        }
        let waits = Waits::begin(&office).await;
        Self { office, clients, waits }
    }

    /// Replaces the clients' node list, which must not be empty.
    pub fn know(&self, nodes: Vec<Http>) {
        assert!(!nodes.is_empty(), "clients need somebody to ask");
        *self.office.nodes.write().unwrap() = nodes;
    }

    #[must_use]
    pub fn recorder(&self) -> &Recorder {
        &self.office.recorder
    }

    #[must_use]
    pub fn accounts(&self) -> Vec<String> {
        (0..ACCOUNTS).map(|account| self.office.account(account)).collect()
    }

    /// Waits until more than `count` operations were acknowledged. The time that this takes depends on the machine.
    pub async fn until_acknowledged(&self, count: usize) {
        wait::within(wait::PATIENCE, Duration::from_millis(100), "the load is large enough", || async {
            let operations = self.recorder().history().operations;
            let done = operations.iter().filter(|operation| matches!(operation.outcome, Outcome::Done(_))).count();
            if done > count { Ok(()) } else { Err(done) }
        })
        .await;
    }

    /// Lets clients finish their operations and returns the history.
    ///
    /// Transfers with an unknown outcome are retried so that balances can be checked. Panics if one remains unknown.
    pub async fn stop(self) -> History {
        self.office.closing.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.await.unwrap();
        }
        self.waits.end(&self.office).await;
        if self.office.mix.edges {
            let Office { reused_keys, full_mailboxes, .. } = &*self.office;
            crate::report(&format!("  {reused_keys:?} keys reused, {full_mailboxes:?} mailboxes seen full"));
        }
        let mut history = self.office.recorder.history();
        if self.office.mix.speed_options {
            assert_options_ran(&history);
        }
        for operation in &mut history.operations {
            let Outcome::Unknown(seen) = &operation.outcome else { continue };
            let Action::Transfer { .. } = operation.action else { continue };
            let what = format!("operation {} has an answer, after {seen}", operation.number);
            operation.outcome = wait::until(&what, || async {
                match hear(&operation.sent(&self.office.node(0)).answer().await) {
                    Heard::Done(value) => Ok(Outcome::Done(value)),
                    Heard::Refused(said) => Ok(Outcome::Refused(said)),
                    heard => Err(heard),
                }
            })
            .await;
        }
        history
    }
}

/// The verdict accepts operations without a response, so it would miss an option whose calls all hang.
fn assert_options_ran(history: &History) {
    let done = history.operations.iter().filter(|operation| matches!(operation.outcome, Outcome::Done(_)));
    let flows = done.clone().filter(|operation| operation.action == Action::RecordEagerly).count();
    let turns = done.filter(|it| it.action == Action::Increment && it.service() == deployment::SERVICE).count();
    crate::report(&format!("  {turns} turns of the deployment and {flows} flows with eager steps acknowledged"));
    assert!(turns > 0 && flows > 0, "an option was not exercised");
}

impl Office {
    /// `number` wraps around.
    fn node(&self, number: usize) -> Http {
        let nodes = self.nodes.read().unwrap();
        nodes[number % nodes.len()].clone()
    }

    fn account(&self, number: u64) -> String {
        format!("a{}-{number}", self.name)
    }

    fn object(&self, kind: Kind, random: &mut Random) -> String {
        let (letter, most) = match kind {
            Kind::Register => ('r', STEPS),
            Kind::DeployedRegister => (DEPLOYED_PREFIX, STEPS),
            Kind::Ledger => ('l', ENTRIES),
            Kind::Journal => ('j', ENTRIES),
        };
        let slot = random.below(SLOTS);
        let used = &self.used[kind as usize][usize::try_from(slot).unwrap()];
        format!("{letter}{}-{slot}-{}", self.name, used.fetch_add(1, Ordering::Relaxed) / most)
    }
}

/// Returns the service that holds the register `key`.
pub(crate) fn register_service(key: &str) -> &'static str {
    if key.starts_with(DEPLOYED_PREFIX) { deployment::SERVICE } else { "Register" }
}

impl Operation {
    /// Builds the request for one attempt. Writes carry the idempotency key.
    fn sent(&self, http: &Http) -> Sent {
        let request = self.request(http);
        match self.action {
            Action::Read | Action::Balance => request,
            _ => request.key(self.idempotency_key.as_str()),
        }
    }

    fn request(&self, http: &Http) -> Sent {
        let path = format!("/{}/{}/{}", self.service(), self.key, self.handler());
        match (&self.action, self.input()) {
            (_, None) => http.get(&path),
            (Action::Send(_), Some(input)) => {
                http.json(&format!("{path}/send?delay={}ms", self.number % 5 * 200), input)
            }
            (_, Some(input)) => http.json(&path, input),
        }
    }

    fn service(&self) -> &'static str {
        match self.action {
            Action::Read | Action::Write(_) | Action::Increment => register_service(&self.key),
            Action::Append(_) | Action::Send(_) => "Ledger",
            Action::Record | Action::RecordEagerly | Action::Wait => "Journal",
            Action::Balance | Action::Transfer { .. } => "Account",
        }
    }

    fn handler(&self) -> &'static str {
        match self.action {
            Action::Read => "read",
            Action::Write(_) => "write",
            Action::Increment => "increment",
            Action::Append(_) | Action::Send(_) => "append",
            Action::Record => "record",
            Action::RecordEagerly => "record_eagerly",
            Action::Wait => "record_when_told",
            Action::Balance => "balance",
            Action::Transfer { .. } => "transfer",
        }
    }

    fn input(&self) -> Option<Value> {
        match &self.action {
            Action::Read | Action::Balance => None,
            Action::Write(value) | Action::Append(value) | Action::Send(value) => {
                Some(json!({ "operation": self.number, "value": value }))
            }
            Action::Increment | Action::Record | Action::RecordEagerly | Action::Wait => Some(json!(self.number)),
            Action::Transfer { to, amount } => Some(json!({ "to": to, "amount": amount })),
        }
    }

    fn new(recorder: &Recorder, client: usize, key: String, action: Action) -> Self {
        let (number, invoked) = (Recorder::number(), recorder.now());
        let (idempotency_key, outcome) = (format!("o-{number}"), Outcome::Unknown(String::new()));
        Self { number, idempotency_key, client, key, action, invoked, ended: invoked, outcome, attempts: 0 }
    }

    /// Switches to a new idempotency key after no attempt was accepted.
    fn begin_anew(&mut self) {
        self.idempotency_key = format!("o-{}-{}", self.number, self.attempts);
    }
}

/// An operation without a definite outcome.
struct PendingOperation {
    operation: Operation,
    begun: Instant,
    /// Whether an earlier attempt may have taken effect.
    is_unknown: bool,
}

struct Client {
    number: usize,
    node: usize,
    office: Arc<Office>,
}

impl Client {
    async fn work(mut self, mut random: Random) {
        let mix = self.office.mix;
        while !self.office.closing.load(Ordering::Relaxed) {
            let (key, action) = self.choose(self.number, &mut random);
            self.perform(key, action).await;
            let rest = random.below(u64::try_from(mix.rest.as_micros()).unwrap().max(1));
            tokio::time::sleep(Duration::from_micros(rest)).await;
        }
    }

    /// Draws an operation of the kind that the client `number` performs.
    fn choose(&self, number: usize, random: &mut Random) -> (String, Action) {
        let office = &self.office;
        let mix = office.mix;
        let uses_option = mix.speed_options && random.below(2) == 0;
        if number < mix.registers {
            let action = match random.below(3) {
                // Space the values out so that increments cannot turn one into another.
                0 => Action::Write(Recorder::number() << 16),
                1 => Action::Increment,
                _ => Action::Read,
            };
            let kind = if uses_option { Kind::DeployedRegister } else { Kind::Register };
            (office.object(kind, random), action)
        } else if number < mix.registers + mix.ledgers {
            match random.below(5) {
                0 | 2 if uses_option => (office.object(Kind::Journal, random), Action::RecordEagerly),
                0 => (office.object(Kind::Journal, random), Action::Record),
                1 => (office.object(Kind::Ledger, random), Action::Send(random.below(1_000))),
                _ => (office.object(Kind::Ledger, random), Action::Append(random.below(1_000))),
            }
        } else {
            let from = random.below(ACCOUNTS);
            let to = office.account((from + 1 + random.below(ACCOUNTS - 1)) % ACCOUNTS);
            let action = match random.below(8) {
                0 | 1 => Action::Balance,
                // Exceeds every possible balance.
                2 => Action::Transfer { to, amount: 1_000_000 },
                _ => Action::Transfer { to, amount: 1 + random.below(200).cast_signed() },
            };
            (office.account(from), action)
        }
    }

    /// Retries until the outcome is definite or the operation times out.
    async fn perform(&mut self, key: String, action: Action) {
        let mut pending = self.begin(key, action);
        loop {
            let request = pending.operation.sent(&self.office.node(self.node)).within(self.office.mix.attempt);
            let result = hear(&request.answer().await);
            let Some(retry) = self.settle(pending, result) else { return };
            pending = retry;
            self.switch_node().await;
        }
    }

    fn begin(&self, key: String, action: Action) -> PendingOperation {
        let operation = Operation::new(&self.office.recorder, self.number, key, action);
        PendingOperation { operation, begun: Instant::now(), is_unknown: false }
    }

    /// Records the result of an attempt. Returns the operation if it needs another attempt.
    fn settle(&self, mut pending: PendingOperation, result: Heard) -> Option<PendingOperation> {
        let recorder = &self.office.recorder;
        let is_unknown = matches!(result, Heard::Unknown(_));
        pending.is_unknown |= is_unknown;
        pending.operation.attempts += 1;
        let outcome = match result {
            Heard::Done(value) => Outcome::Done(value),
            Heard::Refused(said) => Outcome::Refused(said),
            Heard::NotAccepted(seen) | Heard::Unknown(seen) => {
                if !pending.is_unknown {
                    pending.operation.begin_anew();
                }
                recorder.failed(self.node, is_unknown, seen.clone());
                if pending.begun.elapsed() <= self.office.mix.patience {
                    return Some(pending);
                }
                if pending.is_unknown { Outcome::Unknown(seen) } else { Outcome::NotAccepted(seen) }
            }
        };
        recorder.ended(Operation { outcome, ended: recorder.now(), ..pending.operation });
        None
    }

    async fn switch_node(&mut self) {
        self.node = (self.node + 1) % self.office.nodes.read().unwrap().len();
        tokio::time::sleep(BREATH).await;
    }
}
