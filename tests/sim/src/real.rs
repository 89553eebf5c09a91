//! The whole node under the simulator: the real drivers, engines, handlers, controllers and frames of several nodes, of which
//! only transport, disks and clocks are played ([`abide::testing::cluster`]).
//!
//! Slower than the rest of this crate, which plays the shells too and checks every committed entry; here what clients saw is
//! compared with what is there at the end. A seed decides when nodes join, what fails, and what is asked.
//!
//! | module | what it is |
//! |---|---|
//! | `app` | the handlers: everything notes who asked for it |
//! | `clients` | requests of all kinds, and what their senders believe |
//! | `faults` | what happens to nodes, links, disks and clocks |

mod app;
mod clients;
mod faults;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::Duration;

use abide::testing::cluster::{ClusterPlan, SimulatedCluster};
pub use abide::testing::cluster::{Rule, WireCanary};
use tokio::time::{Instant, sleep};

use crate::rng::Rng;
use crate::violation::{Check, Invariant, Violation, check};
use app::{Brief, Once, Relay, Tally};
use clients::{Believed, Clients};
use faults::Faults;

/// How long everything may take to be well again once the faults have stopped.
const CALM_MAX: Duration = Duration::from_secs(120);
/// The same where nothing but one rule is tried.
const AIMED_CALM_MAX: Duration = Duration::from_secs(10);
/// How often it is looked whether it is.
const LOOK: Duration = Duration::from_millis(500);

/// What became of a seed.
#[derive(Debug)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// The first broken promise.
    pub violation: Option<Violation>,
    /// What was asked, and how it ended, by what was believed of it.
    pub requests: BTreeMap<&'static str, u64>,
    /// Simulated time.
    pub elapsed: Duration,
    /// What the seed decided.
    pub config: String,
}

/// From now on everything that nodes and clients say is printed, with the simulated time.
pub fn print_trace() {
    use tracing_subscriber::filter::Targets;
    use tracing_subscriber::fmt::format::Writer;
    use tracing_subscriber::fmt::time::FormatTime;
    use tracing_subscriber::prelude::*;

    struct Simulated;

    impl FormatTime for Simulated {
        fn format_time(&self, writer: &mut Writer<'_>) -> std::fmt::Result {
            write!(writer, "{}", abide::testing::cluster::now().0 % 10_000_000)
        }
    }

    let filter = std::env::var("RUST_LOG").unwrap_or_else(|_| "info".into());
    let filter: Targets = filter.parse().expect("RUST_LOG is a level, or `target=level` and so on");
    let lines = tracing_subscriber::fmt::layer().with_timer(Simulated).with_ansi(false).with_target(false);
    tracing_subscriber::registry().with(lines.with_filter(filter)).init();
}

/// Runs a seed with all faults. Equal seeds give equal runs.
#[must_use]
pub fn run(seed: u64) -> Report {
    play(Faults::draw(seed), None, CALM_MAX)
}

/// Runs a seed with the faults that show whether the drivers keep a rule. When it `is_broken`, the seed has to fail now and then.
#[must_use]
pub fn aim(seed: u64, rule: Rule, is_broken: bool) -> Report {
    play(Faults::aim(seed, rule), is_broken.then_some(rule), AIMED_CALM_MAX)
}

/// The canaries for forwarded requests, with their names on the command line.
pub const WIRE_CANARIES: [(&str, WireCanary); 3] = [
    ("results-are-fresh", WireCanary::StaleResults),
    ("runs-join", WireCanary::ForeignRuns),
    ("sends-run-once", WireCanary::UncheckedSends),
];

/// Runs a seed with reused keys and broken connections. The seed should fail only if the canary `is_active`.
#[must_use]
pub fn aim_at_copies(seed: u64, canary: WireCanary, is_active: bool) -> Report {
    play(Faults::aim_at_copies(seed, canary, is_active), None, AIMED_CALM_MAX)
}

fn play(faults: Faults, broken: Option<Rule>, calm_max: Duration) -> Report {
    let seed = faults.seed;
    let registry = abide::Registry::builder().bind::<Tally>().bind::<Relay>().bind::<Once>().bind::<Brief>().build();
    let mut plan = ClusterPlan::new(registry, seed);
    faults.shape(&mut plan);
    plan.broken = broken;
    let config = format!("{faults:?}");
    let ran = catch_unwind(AssertUnwindSafe(|| {
        SimulatedCluster::run(plan, async |cluster| {
            let begun = Instant::now();
            let clients = Rc::new(Clients::new(faults));
            let outcome = storm_and_calm(&cluster, faults, &clients, calm_max).await;
            (outcome.err(), clients.counts(), begun.elapsed())
        })
    }));
    match ran {
        Ok((violation, requests, elapsed)) => Report { seed, violation, requests, elapsed, config },
        Err(panic) => {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
            let text = text.unwrap_or_else(|| "a panic without a message".to_owned());
            let violation = Some(Violation { invariant: Invariant::Stopped, text });
            Report { seed, violation, requests: BTreeMap::new(), elapsed: Duration::ZERO, config }
        }
    }
}

async fn storm_and_calm(
    cluster: &SimulatedCluster,
    faults: Faults,
    clients: &Rc<Clients>,
    calm_max: Duration,
) -> Check {
    let mut rng = Rng::stream(faults.seed, "faults");
    cluster.set_pace(faults.pace());
    cluster.add(Duration::ZERO);
    clients.fill(cluster).await;
    for client in 0..faults.clients {
        tokio::task::spawn_local(Rc::clone(clients).work(cluster.clone(), client));
    }
    faults.rage(cluster, &mut rng).await;
    faults.calm(cluster);
    let until = Instant::now() + calm_max;
    loop {
        sleep(LOOK).await;
        clients.verdict()?;
        let refused = cluster.refused_messages();
        check(refused == 0, Invariant::I11Transport, || format!("replicas refused {refused} messages of others"))?;
        let (problems, open) = (problems(cluster), clients.open());
        let is_well = problems.is_empty() && cluster.is_whole();
        if is_well {
            // Not before: nodes have to join while others work, too.
            clients.leave();
        }
        let found = if is_well && clients.are_done() {
            // Messages may still be on their way.
            match audit(cluster, clients).await {
                Err(violation) if violation.invariant == Invariant::I1NoLostWork => violation,
                ended => return ended,
            }
        } else {
            let text = format!(
                "after {calm_max:?} of calm: all voters: {}, {problems:?}, unanswered: {open:?}",
                cluster.is_whole()
            );
            Violation { invariant: Invariant::L6Progress, text }
        };
        if Instant::now() > until {
            return Err(found);
        }
    }
}

/// Returns the problems that nodes report, except those that calm cannot end: logs ahead of the clock, and a cluster of two.
fn problems(cluster: &SimulatedCluster) -> Vec<String> {
    let all = (0..cluster.len()).flat_map(|place| match cluster.known(place) {
        Some(known) => abide_admin::serious(&known),
        None => vec![format!("place {place} takes no requests")],
    });
    let is_small = |problem: &str| cluster.len() == 2 && problem.starts_with("2 nodes are active of the 3 ");
    all.filter(|problem| !problem.starts_with("the logs that ") && !is_small(problem)).collect()
}

/// Compares what clients were told with what was executed.
async fn audit(cluster: &SimulatedCluster, clients: &Clients) -> Check {
    for key in clients.keys() {
        let seen = clients::seen(cluster, &key).await?;
        for (request, believed) in clients.of(&key) {
            let times = seen.get(&request).copied().unwrap_or(0);
            let (holds, invariant) = match believed {
                Believed::Done => (times == 1, Invariant::I1NoLostWork),
                Believed::NotDone | Believed::Refused => (times == 0, Invariant::I4EffectOnce),
                Believed::Unknown => (times <= 1, Invariant::I4EffectOnce),
            };
            let invariant = if times > 1 { Invariant::I4EffectOnce } else { invariant };
            check(holds, invariant, || {
                format!("request {request} of {key}: executed {times} times, its client believes {believed:?}")
            })?;
        }
    }
    Ok(())
}
