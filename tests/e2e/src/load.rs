//! Clients that load a cluster and record a history.
//!
//! A client uses one node until it fails, then tries the next with the same idempotency key. Objects are replaced after
//! a number of operations to keep their histories searchable.
//!
//! A request reported as not accepted is retried with a new key. If that report was wrong, the checkers find a
//! duplicate effect.

mod edges;
mod waits;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, RwLock};
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::task::JoinHandle;

use crate::history::{Action, Heard, History, Operation, Outcome, Recorder, hear};
use crate::http::{Http, Sent};
use crate::random::Random;
use crate::wait;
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
    used: [[AtomicU64; 4]; 3],
    reused_keys: AtomicU64,
    full_mailboxes: AtomicU64,
}

#[derive(Clone, Copy)]
enum Kind {
    Register,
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
            Kind::Ledger => ('l', ENTRIES),
            Kind::Journal => ('j', ENTRIES),
        };
        let slot = random.below(SLOTS);
        let used = &self.used[kind as usize][usize::try_from(slot).unwrap()];
        format!("{letter}{}-{slot}-{}", self.name, used.fetch_add(1, Ordering::Relaxed) / most)
    }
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
        let (key, number) = (&self.key, self.number);
        match &self.action {
            Action::Read => http.get(&format!("/Register/{key}/read")),
            Action::Balance => http.get(&format!("/Account/{key}/balance")),
            Action::Write(value) => {
                http.json(&format!("/Register/{key}/write"), json!({ "operation": number, "value": value }))
            }
            Action::Increment => http.json(&format!("/Register/{key}/increment"), number),
            Action::Append(value) => {
                http.json(&format!("/Ledger/{key}/append"), json!({ "operation": number, "value": value }))
            }
            Action::Send(value) => {
                let delay = number % 5 * 200;
                let path = format!("/Ledger/{key}/append/send?delay={delay}ms");
                http.json(&path, json!({ "operation": number, "value": value }))
            }
            Action::Record => http.json(&format!("/Journal/{key}/record"), number),
            Action::Wait => http.json(&format!("/Journal/{key}/record_when_told"), number),
            Action::Transfer { to, amount } => {
                http.json(&format!("/Account/{key}/transfer"), json!({ "to": to, "amount": amount }))
            }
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

struct Client {
    number: usize,
    node: usize,
    office: Arc<Office>,
}

impl Client {
    async fn work(mut self, mut random: Random) {
        let mix = self.office.mix;
        while !self.office.closing.load(Ordering::Relaxed) {
            let (key, action) = self.choose(&mut random);
            self.perform(key, action).await;
            let rest = random.below(u64::try_from(mix.rest.as_micros()).unwrap().max(1));
            tokio::time::sleep(Duration::from_micros(rest)).await;
        }
    }

    fn choose(&self, random: &mut Random) -> (String, Action) {
        let office = &self.office;
        let mix = office.mix;
        if self.number < mix.registers {
            let action = match random.below(3) {
                // Space the values out so that increments cannot turn one into another.
                0 => Action::Write(Recorder::number() << 16),
                1 => Action::Increment,
                _ => Action::Read,
            };
            (office.object(Kind::Register, random), action)
        } else if self.number < mix.registers + mix.ledgers {
            match random.below(5) {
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
        let (recorder, mix) = (&self.office.recorder, self.office.mix);
        let mut operation = Operation::new(recorder, self.number, key, action);
        let begun = Instant::now();
        let mut unknown = false;
        operation.outcome = loop {
            operation.attempts += 1;
            let sent = operation.sent(&self.office.node(self.node));
            let (unknown_now, seen) = match hear(&sent.within(mix.attempt).answer().await) {
                Heard::Done(value) => break Outcome::Done(value),
                Heard::Refused(said) => break Outcome::Refused(said),
                Heard::NotAccepted(seen) => (false, seen),
                Heard::Unknown(seen) => (true, seen),
            };
            unknown |= unknown_now;
            if !unknown {
                operation.begin_anew();
            }
            recorder.failed(self.node, unknown_now, seen.clone());
            if begun.elapsed() > mix.patience {
                break if unknown { Outcome::Unknown(seen) } else { Outcome::NotAccepted(seen) };
            }
            self.node = (self.node + 1) % self.office.nodes.read().unwrap().len();
            tokio::time::sleep(BREATH).await;
        };
        operation.ended = recorder.now();
        recorder.ended(operation);
    }
}
