//! The simulator's command line.

#![expect(clippy::print_stdout, reason = "a command line prints")]

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use clap::Parser;
use promises::FeatureMix;
use sim::{Canary, EventCounts, SeedReport};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::prelude::*;

/// Runs simulated clusters under faults and checks their invariants.
#[derive(Parser)]
struct SimArguments {
    /// Number of seeds to run
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// First seed
    #[arg(long, default_value_t = 0)]
    start: u64,
    /// Run only this seed
    #[arg(long)]
    seed: Option<u64>,
    /// Activate a deliberate bug, in the scenario that exposes it
    #[arg(long, visible_alias = "break")]
    canary: Option<Canary>,
    /// Run a canary's scenario without the bug
    #[arg(long, value_name = "CANARY", conflicts_with = "canary")]
    keep: Option<Canary>,
    /// Drivers per node, instead of a random number
    #[arg(long, conflicts_with_all = ["canary", "keep"], value_parser = clap::value_parser!(u8).range(1..=8))]
    drivers: Option<u8>,
    /// Skip the seeds without transactions
    #[arg(long, conflicts_with_all = ["canary", "keep"])]
    transactions: bool,
    /// Mix features at random and check only the clients' history: `all`, `sends,owners` or `all,no-polls`
    #[arg(
        long,
        value_name = "FEATURES",
        num_args = 0..=1,
        default_missing_value = "all",
        conflicts_with_all = ["canary", "keep", "drivers", "transactions"]
    )]
    mix: Option<FeatureMix>,
    /// Add planned moves of leaders, graceful restarts and rolling deploys to every seed
    #[arg(long, conflicts_with_all = ["canary", "keep", "drivers", "transactions", "mix"])]
    planned: bool,
    /// Keep one disk slow or one link broken, and check that work ends meanwhile
    #[arg(long, conflicts_with_all = ["canary", "keep", "drivers", "transactions", "mix", "planned"])]
    lasting: bool,
    /// Step the clocks under a continuous backup, and restore the moments that the status claims
    #[arg(long, conflicts_with_all = ["canary", "keep", "drivers", "transactions", "mix", "planned", "lasting", "record"])]
    clock_steps: bool,
    /// Add visitors who join rooms to every seed
    #[arg(
        long,
        conflicts_with_all = ["canary", "keep", "drivers", "transactions", "mix", "planned", "lasting", "clock_steps", "record"]
    )]
    rooms: bool,
    /// Add flows that wait in `cx.until` to every seed
    #[arg(
        long,
        conflicts_with_all = [
            "canary", "keep", "drivers", "transactions", "mix", "planned", "lasting", "clock_steps", "record", "rooms"
        ]
    )]
    until: bool,
    /// Write the committed logs of each seed to this folder, for the replay by later builds
    #[arg(
        long,
        value_name = "FOLDER",
        conflicts_with_all = ["canary", "keep", "drivers", "transactions", "mix", "planned", "lasting"]
    )]
    record: Option<PathBuf>,
    /// Nodes of a mixed run, instead of a random number
    #[arg(long, requires = "mix", value_parser = clap::value_parser!(u8).range(1..=5))]
    nodes: Option<u8>,
    /// Print the nodes' logs; with RUST_LOG=debug also every committed entry
    #[arg(long)]
    verbose: bool,
    /// Continue after a failure
    #[arg(long)]
    all: bool,
    /// Has no effect, because every run uses real nodes
    #[arg(long, hide = true)]
    real: bool,
}

fn main() -> ExitCode {
    let mut arguments = SimArguments::parse();
    if let Some(seed) = arguments.seed {
        arguments.start = seed;
        arguments.seeds = 1;
    }
    if arguments.verbose {
        print_logs();
    }
    let start = Instant::now();
    let next = AtomicU64::new(0);
    let failures = AtomicU64::new(0);
    let work = || {
        let mut counts = EventCounts::default();
        loop {
            let offset = next.fetch_add(1, Ordering::Relaxed);
            if offset >= arguments.seeds || (!arguments.all && failures.load(Ordering::Relaxed) > 0) {
                return counts;
            }
            let seed = arguments.start.wrapping_add(offset);
            if arguments.transactions && !sim::has_transactions(seed) {
                continue;
            }
            let report = run_seed(&arguments, seed);
            failures.fetch_add(report.violation.is_some().into(), Ordering::Relaxed);
            counts.merge(&report.counts);
        }
    };
    let threads = if arguments.verbose { 1 } else { std::thread::available_parallelism().map_or(1, NonZeroUsize::get) };
    let mut total = EventCounts::default();
    std::thread::scope(|scope| {
        for worker in (0..threads).map(|_| scope.spawn(work)).collect::<Vec<_>>() {
            total.merge(&worker.join().expect("a run catches its panics"));
        }
    });
    let failures = failures.into_inner();
    println!("{total}\n{failures} failed, {:.1} s", start.elapsed().as_secs_f64());
    if failures == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_seed(arguments: &SimArguments, seed: u64) -> SeedReport {
    let (report, flag) = match (arguments.canary, arguments.keep) {
        (Some(canary), _) => (sim::aim(seed, canary, true), format!(" --canary {}", canary.name())),
        (None, Some(canary)) => (sim::aim(seed, canary, false), format!(" --keep {}", canary.name())),
        (None, None) if let Some(folder) = &arguments.record => {
            let report = sim::record(seed, folder).expect("the folder exists and is writable");
            (report, format!(" --record {}", folder.display()))
        }
        (None, None) if arguments.planned => (sim::run_planned(seed), " --planned".to_owned()),
        (None, None) if arguments.clock_steps => (sim::run_clock_steps(seed), " --clock-steps".to_owned()),
        (None, None) if arguments.rooms => (sim::run_with_rooms(seed), " --rooms".to_owned()),
        (None, None) if arguments.until => (sim::run_with_key_waits(seed), " --until".to_owned()),
        (None, None) if arguments.lasting => (sim::run_lasting(seed), " --lasting".to_owned()),
        (None, None) => match (arguments.mix, arguments.drivers) {
            (Some(mix), _) => {
                let nodes = arguments.nodes.map(|count| format!(" --nodes {count}")).unwrap_or_default();
                (sim::run_mixed(seed, mix, arguments.nodes), format!(" --mix={mix}{nodes}"))
            }
            (None, Some(drivers)) => (sim::run_with_drivers(seed, drivers), format!(" --drivers {drivers}")),
            (None, None) => (sim::run(seed), String::new()),
        },
    };
    if arguments.seeds == 1 {
        println!("{}\ntrace {:016x}", report.scenario, report.trace_hash);
    }
    if let Some(violation) = &report.violation {
        println!("VIOLATION {violation}\nreplay: cargo run -p sim -- --seed {seed}{flag} --verbose");
    }
    report
}

fn print_logs() {
    let filter = std::env::var("RUST_LOG").unwrap_or_else(|_| "info".into());
    let filter: Targets = filter.parse().expect("RUST_LOG is a level or a list of `target=level`");
    let simulated_time: fn(&mut Writer<'_>) -> std::fmt::Result =
        |writer| write!(writer, "{}", abide::testing::cluster::now().0 % 10_000_000);
    let lines = tracing_subscriber::fmt::layer().with_timer(simulated_time).with_ansi(false).with_target(false);
    tracing_subscriber::registry().with(lines.with_filter(filter)).init();
}
