//! Requests whose results are dropped early, and keys that are used again afterwards.
//!
//! A client reuses a key only after the cluster reported that it has no invocation with that id. Each request must therefore run
//! exactly once and return its own number.

use std::time::Duration;

use abide::testing::cluster::SimulatedCluster;
use abide::{CallError, Client};
use abide_model::id::InvocationId;
use tokio::time::sleep;

use super::{Believed, Clients, RAN_ALREADY, any_place, of_error, of_silence};
use crate::real::app::{Asked, Brief, Once, Tally};
use crate::rng::Rng;
use crate::violation::Invariant;

/// Requests that use one key.
const ROUNDS: usize = 3;
/// Polls for a free key before the client abandons it.
const POLLS_MAX: usize = 40;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::real) enum Reuse {
    Call,
    Send,
    /// A send without an idempotency key.
    PlainSend,
    Run,
}

impl Reuse {
    pub(in crate::real) const ALL: &[Self] = &[Self::Call, Self::Send, Self::PlainSend, Self::Run];

    fn name(self) -> &'static str {
        match self {
            Self::Call => "reused call",
            Self::Send => "reused send",
            Self::PlainSend => "brief send",
            Self::Run => "reused run",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lifetime {
    Zero,
    Second,
    UntilPurged,
}

#[derive(Clone, Debug)]
struct Series {
    reuse: Reuse,
    lifetime: Lifetime,
    key: String,
    object: String,
}

impl Clients {
    pub(super) async fn reuse_key(&self, cluster: &SimulatedCluster, rng: &mut Rng) {
        let series = Series {
            reuse: pick(self.faults.reuse_kinds, rng),
            lifetime: pick(&[Lifetime::Zero, Lifetime::Second, Lifetime::UntilPurged], rng),
            key: format!("reused-{}", self.next_request()),
            object: self.draw(rng).0.to,
        };
        for _ in 0..ROUNDS {
            let asked = Asked { to: series.object.clone(), ..self.draw(rng).0 };
            let (request, place) = (asked.request, any_place(cluster, rng));
            self.inner.borrow_mut().open.insert(request, series.reuse.name());
            tracing::info!(request, place, ?series, "asks");
            let believed = match cluster.ask(place, |client| series.clone().ask(client, asked.clone())).await {
                Ok(Ok(result)) if result == request => Believed::Done,
                Ok(Ok(result)) => {
                    self.accuse(
                        Invariant::I6CompletedOnce,
                        format!("request {request} got the result of {result}: {series:?}"),
                    );
                    Believed::Unknown
                }
                Ok(Err((RAN_ALREADY, believed))) => {
                    self.accuse(
                        Invariant::I6CompletedOnce,
                        format!("request {request}, the only caller, got 409: {series:?}"),
                    );
                    believed
                }
                Ok(Err((_, believed))) => believed,
                Err(no_answer) => of_silence(no_answer),
            };
            self.end(series.reuse.name(), &asked, believed);
            if believed != Believed::Done || self.inner.borrow().leaving || !series.free_key(cluster, rng).await {
                return;
            }
        }
    }
}

impl Series {
    /// Returns the request number in the result, or the error code with its meaning.
    async fn ask(self, client: Client, asked: Asked) -> Result<u64, (u16, Believed)> {
        let number = asked.request;
        if self.reuse == Reuse::Run {
            let result = match self.lifetime {
                Lifetime::UntilPurged => client.workflow::<Once>(self.key).run(asked).await,
                Lifetime::Zero | Lifetime::Second => client.workflow::<Brief>(self.key).run(asked).await,
            };
            return result.map_err(|error| (error.code(), of_error(&error)));
        }
        let tally = client.object::<Tally>(self.object);
        let mut request = match self.lifetime {
            Lifetime::Zero => tally.echo_unkept(asked),
            Lifetime::Second => tally.echo_brief(asked),
            Lifetime::UntilPurged => tally.echo(asked),
        };
        if self.reuse != Reuse::PlainSend {
            request = request.idempotency_key(self.key);
        }
        match self.reuse {
            Reuse::Call => request.await.map_err(|error| (error.code(), of_error(&error))),
            _ => request.send().await.map(|_| number).map_err(|error| (error.code(), of_error(&error))),
        }
    }

    fn id(&self) -> InvocationId {
        let (workflow, handler) = match self.lifetime {
            Lifetime::Zero => ("Brief", "echo_unkept"),
            Lifetime::Second => ("Brief", "echo_brief"),
            Lifetime::UntilPurged => ("Once", "echo"),
        };
        match self.reuse {
            Reuse::Run => InvocationId::workflow(workflow, &self.key),
            _ => InvocationId::idempotent("Tally", Some(&self.object), handler, &self.key),
        }
    }

    /// Returns whether the cluster has forgotten the id.
    async fn free_key(&self, cluster: &SimulatedCluster, rng: &mut Rng) -> bool {
        let id = self.id();
        for _ in 0..POLLS_MAX {
            let place = any_place(cluster, rng);
            // A purge with an unknown outcome could still hit the next invocation.
            if self.lifetime == Lifetime::UntilPurged && !cluster.purge(place, id).await {
                return false;
            }
            let output = cluster.ask(place, move |client| async move { client.invocation(id).output::<u64>().await });
            if matches!(output.await, Ok(Err(CallError::NotFound { .. }))) {
                return true;
            }
            sleep(POLL_INTERVAL).await;
        }
        false
    }
}

fn pick<T: Copy>(all: &[T], rng: &mut Rng) -> T {
    all[usize::try_from(rng.below(all.len() as u64)).unwrap_or(0)]
}
