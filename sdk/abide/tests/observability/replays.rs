//! Replayed code counts and logs nothing, and all other code does.

use std::cell::Cell;
use std::sync::LazyLock;

use abide::prelude::*;
use abide::testing::{World, WorldBuilder, crash_at_every_commit};
use metrics::{Counter, counter, gauge, histogram};
use metrics_exporter_prometheus::PrometheusBuilder;
use tracing::Instrument as _;
use tracing_subscriber::filter::dynamic_filter_fn;
use tracing_subscriber::prelude::*;

use crate::{Log, program, value};

/// Long enough for a suspension.
const HOUR: Duration = Duration::from_secs(3_600);

thread_local! {
    /// The number of times that [`fails`] still returns `true`. A world runs on the thread of its test.
    static FAILURES: Cell<u32> = const { Cell::new(0) };
}

fn fails() -> bool {
    FAILURES.replace(FAILURES.get().saturating_sub(1)) > 0
}

/// Counts and logs that the flow `name` has passed `point`.
fn pass(name: &str, point: &str) {
    counter!("passes_total", "at" => format!("{name}/{point}")).increment(1);
    tracing::info!("passed {name}/{point}.");
}

fn counted(page: &str, name: &str, point: &str) -> usize {
    value(page, &format!("passes_total{{at=\"{name}/{point}\"}}")) as usize
}

/// Returns how often each point was counted, and checks that the log agrees.
fn passes<const N: usize>(name: &str, points: [&str; N]) -> [usize; N] {
    let page = program().metrics.render();
    points.map(|point| {
        let count = counted(&page, name, point);
        assert_eq!(program().log.lines_with(&format!("passed {name}/{point}.")).len(), count, "{point}");
        count
    })
}

async fn flaky(name: &str) -> Result<(), StepError> {
    pass(name, "action");
    tokio::time::sleep(Duration::from_millis(1)).await;
    if fails() { Err("down".into()) } else { Ok(()) }
}

struct OpenFlow;

impl OpenFlow {
    fn new() -> Self {
        gauge!("open_flows").increment(1);
        Self
    }
}

impl Drop for OpenFlow {
    fn drop(&mut self) {
        gauge!("open_flows").decrement(1);
    }
}

#[service]
struct Job;

#[handlers]
impl Job {
    /// Leaves no command in its journal.
    async fn listen(&self, cx: &mut Flow, name: String) -> Result<(), Terminal> {
        pass(&name, "start");
        for _ in 0..3 {
            cx.signal::<()>("go").await?;
            pass(&name, "signal");
        }
        Ok(())
    }

    async fn overlap(&self, cx: &mut Flow, name: String) -> Result<(), Terminal> {
        pass(&name, "start");
        let quick = async {
            cx.run("quick", || async { Ok(()) }).await?;
            pass(&name, "quick");
            cx.sleep(HOUR).await?;
            pass(&name, "slept");
            Ok::<_, Terminal>(())
        };
        let slow = async {
            let policy = RetryPolicy::forever().initial(HOUR / 3).max_interval(HOUR / 3);
            cx.run("flaky", || flaky(&name)).retry(policy).await?;
            pass(&name, "flaky");
            Ok::<_, Terminal>(())
        };
        let (quick, slow) = cx.join(quick, slow).await;
        pass(&name, "end");
        quick.and(slow)
    }

    async fn nap(&self, cx: &mut Flow, name: String) -> Result<(), Terminal> {
        let naps = async {
            pass(&name, "start");
            tracing::warn!(target: "abide_sdk::state", "a warning of Abide in {name}");
            cx.sleep(HOUR).await?;
            pass(&name, "middle");
            let slept = cx.sleep(HOUR).await;
            pass(&name, "end");
            slept
        };
        naps.instrument(tracing::info_span!("napping")).await
    }

    async fn measure(&self, cx: &mut Flow) -> Result<(), Terminal> {
        static ROUNDS: LazyLock<Counter> = LazyLock::new(|| counter!("rounds_total"));
        let _open = OpenFlow::new();
        cx.run("flaky", || flaky("measure")).await?;
        for round in 1..=3 {
            ROUNDS.increment(1);
            histogram!("round_items").record(round);
            cx.sleep(HOUR).await?;
        }
        Ok(())
    }
}

#[object]
struct Draft {
    edits: u32,
}

#[handlers]
impl Draft {
    async fn stumble(&mut self, cx: &mut Flow, name: String) -> Result<(), Terminal> {
        pass(&name, "start");
        self.edits += 1;
        // This `.await` journals the change and continues within the same poll.
        std::future::ready(()).await;
        assert!(!fails(), "not this time");
        pass(&name, "end");
        cx.sleep(HOUR).await
    }
}

fn world() -> WorldBuilder {
    program();
    World::builder().bind::<Job>().bind::<Draft>()
}

fn nap(name: &str) {
    world().run(async |world| world.client().service::<Job>().nap(name.to_owned()).await).unwrap();
}

#[test]
fn code_after_each_signal_counts_once_despite_suspensions_checks_and_restarts() {
    world().run(async |live| {
        let flow = live.client().service::<Job>().listen("listen".to_owned()).send().await.unwrap();
        for signals in 0..3 {
            live.advance(HOUR).await;
            live.check(world()).await;
            live.crash().await;
            assert_eq!(passes("listen", ["start", "signal"]), [1, signals]);
            live.client().invocation(flow.id).signal("go", &()).await.unwrap();
        }
        live.settle().await;
    });
    assert_eq!(passes("listen", ["start", "signal"]), [1, 3]);
}

#[test]
fn retries_beside_other_operations_repeat_only_the_action() {
    FAILURES.set(6);
    world().run(async |world| world.client().service::<Job>().overlap("retry".to_owned()).await).unwrap();
    assert_eq!(passes("retry", ["start", "quick", "slept", "action", "flaky", "end"]), [1, 1, 1, 7, 1, 1]);
}

#[test]
fn crash_at_any_commit_loses_no_count() {
    let runs = Cell::new(0);
    crash_at_every_commit(world, async |world| {
        FAILURES.set(2);
        let name = format!("crash{}", runs.replace(runs.get() + 1));
        world.client().service::<Job>().overlap(name.clone()).idempotency_key("once").await.unwrap();
        let counts = passes(&name, ["start", "quick", "slept", "flaky", "end"]);
        assert!(counts.iter().all(|count| (1..=2).contains(count)), "{counts:?}");
    });
}

#[test]
fn code_after_a_cancellation_counts_once() {
    world().run(async |world| {
        let flow = world.client().service::<Job>().nap("cancel".to_owned()).send().await.unwrap();
        world.advance(HOUR + HOUR / 2).await;
        world.client().invocation(flow.id).cancel().await.unwrap();
        world.settle().await;
    });
    assert_eq!(passes("cancel", ["start", "middle", "end"]), [1, 1, 1]);
}

#[test]
fn code_that_a_panic_has_skipped_counts_in_the_retry() {
    FAILURES.set(1);
    world().run(async |world| world.client().object::<Draft>("a").stumble("panic".to_owned()).await).unwrap();
    assert_eq!(passes("panic", ["start", "end"]), [1, 1]);
}

#[test]
fn cached_handles_guards_and_histograms_ignore_replays() {
    FAILURES.set(2);
    let read = |series| value(&program().metrics.render(), series);
    world().run(async |world| {
        world.client().service::<Job>().measure().send().await.unwrap();
        world.advance(HOUR + HOUR / 2).await;
        assert_eq!(read("open_flows"), 1.0);
        world.advance(2 * HOUR).await;
    });
    assert_eq!(["open_flows", "rounds_total", "round_items_sum"].map(read), [0.0, 3.0, 6.0]);
}

#[test]
fn recorder_that_abide_has_not_installed_ignores_replays() {
    let recorder = PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || nap("foreign"));
    let page = recorder.handle().render();
    assert_eq!(["start", "middle", "end"].map(|point| counted(&page, "foreign", point)), [1, 1, 1]);
}

#[test]
fn replay_keeps_its_spans_and_the_warnings_of_abide() {
    nap("span");
    let log = &program().log;
    let last = log.lines_with("passed span/end.");
    assert!(last[0].contains("invocation_id=") && last[0].contains(":napping:"), "{last:?}");
    assert_eq!(log.lines_with("a warning of Abide in span").len(), 3);
}

#[test]
fn filter_with_the_replay_target_shows_replayed_lines_but_counts_nothing() {
    program();
    for (name, filter, lines) in [("shown", "info,abide::replay=trace", 3), ("hidden", "info", 1)] {
        let log = Log::default();
        tracing::subscriber::with_default(log.subscriber(filter), || nap(name));
        assert_eq!(log.lines_with(&format!("passed {name}/start.")).len(), lines);
        assert_eq!(log.lines_with(&format!(":napping: observability::replays: passed {name}/end.")).len(), 1);
        assert_eq!(counted(&program().metrics.render(), name, "start"), 1);
    }
}

#[test]
fn own_subscriber_stays_unwrapped_for_a_traced_request() {
    program();
    let log = Log::default();
    tracing::subscriber::with_default(log.subscriber("info"), || {
        let parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        let result = world().run(async |world| {
            world.client().service::<Job>().nap("traced".to_owned()).header("traceparent", parent).await
        });
        result.unwrap();
    });
    assert_eq!(log.lines_with("passed traced/start.").len(), 3);
    assert_eq!(counted(&program().metrics.render(), "traced", "start"), 1);
}

#[test]
fn layer_whose_filter_decides_at_each_line_receives_no_replayed_lines() {
    program();
    let log = Log::default();
    let writer = log.clone();
    let filter = dynamic_filter_fn(|metadata, _| *metadata.level() <= tracing::Level::INFO);
    let lines = tracing_subscriber::fmt::layer().with_writer(move || writer.clone()).with_filter(filter);
    tracing::subscriber::with_default(tracing_subscriber::registry().with(lines), || nap("dynamic"));
    assert_eq!(log.lines_with("passed dynamic/start.").len(), 1);
}
