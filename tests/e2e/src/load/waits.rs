//! Clients that each wait for one result throughout a load.
//!
//! A wait may end only with the result, or with a closed connection when its node exits. Only a new request may be
//! refused.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::task::{JoinHandle, JoinSet};

use super::{BREATH, Office};
use crate::history::{Action, Heard, Operation, Outcome, hear};
use crate::wait;

/// Longer than any load.
const FOR_EVER: Duration = Duration::from_secs(24 * 60 * 60);
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// A request is new until its node has answered this many probes. A pause of either process thus does not age it.
const NEW_FOR_PROBES: u32 = 20;

/// The number of probes that each node has answered.
type ProbeCounts = Arc<[AtomicU32]>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    /// Calls with an idempotency key and retries after a lost connection.
    Call,
    /// Sends the request, then attaches to the invocation.
    Attach,
    /// Calls without a key, so it cannot retry.
    PlainCall,
}

impl Way {
    const ALL: [Self; 3] = [Self::Call, Self::Attach, Self::PlainCall];
}

pub(super) struct Waits {
    waits: Vec<Wait>,
    _probes: JoinSet<()>,
}

struct Wait {
    key: String,
    awakeable: String,
    client: JoinHandle<()>,
}

impl Waits {
    /// Starts the clients and returns once all their flows are waiting.
    pub(super) async fn begin(office: &Arc<Office>) -> Self {
        let answered: ProbeCounts = office.nodes.read().unwrap().iter().map(|_| AtomicU32::new(0)).collect();
        let mut probes = JoinSet::new();
        if office.mix.waits > 0 {
            for node in 0..answered.len() {
                probes.spawn(Arc::clone(office).probe(node, Arc::clone(&answered)));
            }
        }
        let clients = (0..office.mix.waits).map(|number| {
            let key = format!("w{}-{number}", office.name);
            let client = tokio::spawn(Arc::clone(office).wait_for_result(number, key.clone(), Arc::clone(&answered)));
            (key, client)
        });
        let mut waits = Vec::new();
        for (key, client) in clients.collect::<Vec<_>>() {
            let what = format!("the flow of {key} waits");
            let awakeable = wait::until(&what, || async {
                let answer = office.node(0).get(&format!("/Journal/{key}/awaits")).answer().await;
                match hear(&answer) {
                    Heard::Done(awakeable) => awakeable.as_str().map(str::to_owned).ok_or(Heard::Done(awakeable)),
                    heard => Err(heard),
                }
            })
            .await;
            waits.push(Wait { key, awakeable, client });
        }
        Self { waits, _probes: probes }
    }

    /// Resolves the awakeables and waits until each client has its result.
    pub(super) async fn end(self, office: &Office) {
        let done = async |what: String, path: String| {
            wait::until(&what, || async {
                match hear(&office.node(0).json(&path, ()).answer().await) {
                    Heard::Done(_) => Ok(()),
                    heard => Err(heard),
                }
            })
            .await;
        };
        for Wait { key, awakeable, .. } in &self.waits {
            done(format!("{key} is told"), format!("/restate/awakeables/{awakeable}/resolve")).await;
        }
        for Wait { key, client, .. } in self.waits {
            match tokio::time::timeout(wait::PATIENCE, client).await {
                Ok(ended) => ended.unwrap(),
                Err(_) => office.recorder.broke(format!("{key} has no result {:?} after its end", wait::PATIENCE)),
            }
            // Any duplicate is queued after the original, so wait for the queue to drain.
            done(format!("{key} has settled"), format!("/Journal/{key}/settle")).await;
        }
    }
}

impl Office {
    async fn probe(self: Arc<Self>, node: usize, answered: ProbeCounts) {
        loop {
            if self.node(node).get("/restate/health").answer().await.is_ok() {
                answered[node].fetch_add(1, Ordering::Relaxed);
            }
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }

    async fn wait_for_result(self: Arc<Self>, number: usize, key: String, answered: ProbeCounts) {
        let way = Way::ALL[number % Way::ALL.len()];
        // Avoid the other clients' numbers.
        let client = self.mix.registers + self.mix.ledgers + self.mix.bankers + number;
        let mut operation = Operation::new(&self.recorder, client, key, Action::Wait);
        operation.outcome = self.result(&mut operation, way, number, &answered).await;
        operation.ended = self.recorder.now();
        self.recorder.ended(operation);
    }

    /// Retries until the result arrives, switching nodes on failure.
    async fn result(&self, operation: &mut Operation, way: Way, mut node: usize, answered: &ProbeCounts) -> Outcome {
        let invocation = if way == Way::Attach { Some(self.send(operation, node).await) } else { None };
        let mut unknown = false;
        loop {
            operation.attempts += 1;
            let door = self.node(node);
            let sent = match (&invocation, way) {
                (Some(id), _) => door.get(&format!("/restate/invocation/{id}/attach")),
                (None, Way::PlainCall) => operation.request(&door),
                (None, _) => operation.sent(&door),
            };
            let probes = &answered[node % answered.len()];
            let probes_before = probes.load(Ordering::Relaxed);
            let answer = sent.within(FOR_EVER).answer().await;
            let (unknown_now, seen) = match hear(&answer) {
                Heard::Done(value) => return Outcome::Done(value),
                Heard::Refused(said) => return Outcome::Refused(said),
                Heard::NotAccepted(seen) => (false, seen),
                Heard::Unknown(seen) => (true, seen),
            };
            let age = probes.load(Ordering::Relaxed) - probes_before;
            if answer.is_ok() && (unknown_now || age > NEW_FOR_PROBES) {
                self.recorder.broke(format!("{way:?} at node {node}, after {age} probes: {seen}: {operation:?}"));
            }
            unknown |= unknown_now;
            match way {
                Way::PlainCall if unknown => return Outcome::Unknown(seen),
                Way::Call | Way::PlainCall if !unknown => operation.begin_anew(),
                _ => {}
            }
            node += 1;
            tokio::time::sleep(BREATH).await;
        }
    }

    /// Sends the operation and returns its invocation id.
    async fn send(&self, operation: &Operation, node: usize) -> String {
        wait::until("a wait is accepted", || async {
            let path = format!("/Journal/{}/record_when_told/send", operation.key);
            let sent = self.node(node).json(&path, operation.number).key(operation.idempotency_key.as_str());
            match hear(&sent.answer().await) {
                Heard::Done(accepted) => Ok(accepted["invocationId"].as_str().unwrap().to_owned()),
                heard => Err(heard),
            }
        })
        .await
    }
}
