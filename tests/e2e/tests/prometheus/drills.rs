//! An incident is reported with its handler within ten minutes, and a healthy program raises nothing.
//!
//! Each drill has its own handler, so one run covers many. Minutes are those of the rules: see [`timeline`].

mod backlogs;
mod healthy;
mod incidents;
mod site;
mod timeline;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_api::{ProblemKind, ProblemRow, Severity};
use e2e::wait;
use futures_util::future::join_all;
use serde_json::json;

use super::is_installed;
use incidents::{Incident, Symptom};
use site::{DEPLOYED, Site};
use timeline::{SCRAPES_PER_MINUTE, Timeline};

const RUN_MINUTES: usize = 20;
/// The healthy time before the incidents. It exceeds the longest window of a rate in the alerts of handlers.
const LEAD_MINUTES: usize = 6;
const REPORT_MINUTES_MAX: usize = 10;
const SERIES_PER_HANDLER_MAX: usize = 80;
const ROLLOUTS: usize = 5;
const SCRAPES_PER_ROLLOUT: usize = 2 * SCRAPES_PER_MINUTE;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Asserts that exactly the alerts of `incidents` have fired, each within ten minutes after `start_minute`.
fn assert_alerts(timeline: &Timeline, incidents: &[Incident], start_minute: usize) {
    let fired = timeline.alerts();
    let expected: BTreeSet<_> = incidents.iter().map(Incident::alert).collect();
    let in_time = start_minute as f64..=(start_minute + REPORT_MINUTES_MAX) as f64;

    let missing: Vec<_> = expected.iter().filter(|alert| !fired.contains_key(*alert)).collect();
    let wrong: Vec<_> =
        fired.iter().filter(|(alert, minute)| !expected.contains(*alert) || !in_time.contains(*minute)).collect();
    assert!(
        missing.is_empty() && wrong.is_empty(),
        "missing: {missing:#?}\nfalse, or not in minutes {in_time:?}: {wrong:#?}"
    );
}

/// Returns the rows above a note that no incident explains.
fn false_warnings<'a>(rows: &'a [ProblemRow], incidents: &[Incident]) -> Vec<&'a ProblemRow> {
    let is_explained = |row: &ProblemRow| {
        // These rows name the cause of an incident, which may be a key rather than a handler.
        let names_a_cause = matches!(row.kind, ProblemKind::Hold | ProblemKind::Mailbox | ProblemKind::Held);
        let is_of_its_key =
            |incident: &Incident| row.handler.is_none() && row.service.as_deref() == Some(incident.service);
        let explains = |incident: &Incident| incident.concerns(row) || is_of_its_key(incident);
        incidents.iter().any(|incident| incident.is_reported_by(row) || (names_a_cause && explains(incident)))
    };
    // A busy test machine can have a slow disk or a lagging replica.
    let warnings = rows.iter().filter(|row| row.severity != Severity::Note && row.kind != ProblemKind::Cluster);
    warnings.filter(|row| !is_explained(row)).collect()
}

/// Skips the queues, because the test opens their gates by scrapes, which a busy machine delays. The alerts cover them.
fn assert_no_false_warning(site: &Site, incidents: &[Incident]) {
    let mut rows = site.problems();
    rows.retain(|row| row.kind != ProblemKind::Backlog);
    let warnings = false_warnings(&rows, incidents);
    assert!(warnings.is_empty(), "{warnings:#?}");
}

async fn until_status_reports(site: &Site, incidents: &[Incident]) {
    wait::within(wait::PATIENCE, POLL_INTERVAL, "the status reports all incidents", || async {
        let rows = site.problems();
        let is_missing = |incident: &&Incident| !rows.iter().any(|row| incident.is_reported_by(row));
        let missing: Vec<_> = incidents.iter().filter(is_missing).collect();
        if missing.is_empty() { Ok(()) } else { Err(format!("{missing:?} in {rows:?}")) }
    })
    .await;
    let rows = site.problems();
    let warnings = false_warnings(&rows, incidents);
    assert!(warnings.is_empty(), "{warnings:#?}");
}

async fn assert_series_are_bounded(site: &Site) {
    for place in site.cluster.running() {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for sample in site.metrics(place).await {
            // All keys, tenants, scopes and steps of the drills have this word in their names.
            assert!(sample.labels.values().all(|text| !text.contains("unbounded")), "{sample:?}");
            if let Some(handler) = sample.handler() {
                *counts.entry(handler).or_default() += 1;
            }
        }
        assert!(counts.values().all(|count| *count <= SERIES_PER_HANDLER_MAX), "{counts:#?}");
    }
}

async fn run_drills(nodes: usize) {
    if !is_installed() {
        return;
    }
    let mut site = Site::start(Site::plan().faulty_machines(), nodes).await;
    site.abide(&format!("cluster config set mailbox_max {}", incidents::MAILBOX_MAX));
    if !healthy::begin_last_week(&mut site).await {
        return e2e::skip("no C compiler");
    }
    let site = &site;
    let programs = || site.programs.iter().copied();
    join_all(programs().map(|program| healthy::send_burst(site, program))).await;
    let expected: Vec<_> = programs().flat_map(incidents::expected).collect();

    let mut timeline = Timeline::new();
    let scrapes = RUN_MINUTES * SCRAPES_PER_MINUTE + 1;
    let start = LEAD_MINUTES * SCRAPES_PER_MINUTE;
    for scrape in 0..scrapes {
        timeline.scrape(site).await;
        let has_begun = scrape >= start;
        if scrape % (2 * SCRAPES_PER_MINUTE) == 0 {
            assert_no_false_warning(site, if has_begun { &expected } else { &[] });
        }
        if scrape == start {
            join_all(programs().map(|program| incidents::begin(site, program))).await;
        }
        healthy::open_gates(site, scrape);
        tokio::join!(
            join_all(programs().map(|program| healthy::send_requests(site, program, scrape))),
            join_all(programs().map(|program| incidents::send_requests(site, program, scrape % nodes, has_begun))),
        );
    }

    // The status forgets failures once they have stopped, so it comes before the slow evaluation of the rules.
    until_status_reports(site, &expected).await;
    assert_alerts(&timeline, &expected, LEAD_MINUTES);
    wait::within(wait::PATIENCE, POLL_INTERVAL, "the metrics show the healthy work", || async {
        let samples = site.all_metrics().await;
        programs().try_for_each(|program| healthy::check_metrics(&samples, program, scrapes))
    })
    .await;
    assert_series_are_bounded(site).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drills_on_one_node_report_exactly_the_incidents() {
    run_drills(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drills_on_three_nodes_report_exactly_the_incidents() {
    run_drills(3).await;
}

/// A deployment waits for a slot only when its node has none left, which would stall all other drills.
async fn fill_slots_with_deployment(nodes: usize) {
    if !is_installed() {
        return;
    }
    let site = Site::start(Site::plan().env("ABIDE_LIMITS__FLOWS", "1"), nodes).await;
    if !site.programs.contains(&DEPLOYED) {
        return;
    }
    let mut timeline = Timeline::new();
    timeline.scrape(&site).await;
    join_all((0..incidents::JOBS).map(|_| incidents::send_encoding(&site, DEPLOYED))).await;
    for _ in 0..REPORT_MINUTES_MAX * SCRAPES_PER_MINUTE {
        incidents::send_encoding(&site, DEPLOYED).await;
        timeline.scrape(&site).await;
    }

    let expected =
        [Incident { service: DEPLOYED.shop, handler: "encode", symptom: Symptom::Backlog { waits_for: "slot" } }];
    until_status_reports(&site, &expected).await;
    assert_alerts(&timeline, &expected, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slots_that_a_deployment_fills_are_reported_on_one_and_three_nodes() {
    let runs = [1, 3].map(|nodes| tokio::spawn(fill_slots_with_deployment(nodes)));
    for run in runs {
        run.await.unwrap();
    }
}

/// Sends the healthy requests of 15 s to the running nodes, and scrapes them.
async fn serve_and_scrape(site: &Site, timeline: &mut Timeline) {
    if !site.cluster.running().is_empty() {
        let scrape = timeline.scrapes();
        join_all(site.programs.iter().map(|program| healthy::send_requests(site, *program, scrape))).await;
    }
    timeline.scrape(site).await;
}

/// Spreads the leaders, as a cluster does between real rollouts. Here it would not, because it avoids nodes that were
/// away twice within a real minute.
async fn spread_leaders(site: &Site, nodes: usize) {
    for (partition, node) in site.cluster.partitions().await.into_iter().zip((1..=nodes).cycle()) {
        let path = format!("/cluster/partitions/{partition}/leader");
        site.accepted(|| site.admin().json(&path, json!({ "node": format!("n{node}") }))).await;
    }
}

/// A restart does not get faster with the rules' time, so events trigger the scrapes: each node misses one, and has
/// returned by the next.
async fn roll_out_five_times(nodes: usize) {
    if !is_installed() {
        return;
    }
    let mut site = Site::start(Site::plan(), nodes).await;
    let mut timeline = Timeline::new();
    for rollout in 1..=ROLLOUTS {
        for place in 0..nodes {
            serve_and_scrape(&site, &mut timeline).await;
            site.cluster.stop(place);
            serve_and_scrape(&site, &mut timeline).await;
            site.cluster.set_env(place, "E2E_RELEASE", rollout.to_string());
            site.cluster.restart(place);
            site.cluster.wait_healthy().await;
        }
        serve_and_scrape(&site, &mut timeline).await;
        spread_leaders(&site, nodes).await;
        while timeline.scrapes() < rollout * SCRAPES_PER_ROLLOUT {
            serve_and_scrape(&site, &mut timeline).await;
        }
        assert_no_false_warning(&site, &[]);
    }
    while timeline.scrapes() <= RUN_MINUTES * SCRAPES_PER_MINUTE {
        serve_and_scrape(&site, &mut timeline).await;
    }
    assert_alerts(&timeline, &[], 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_rollouts_in_ten_minutes_raise_nothing_on_one_and_three_nodes() {
    let runs = [1, 3].map(|nodes| tokio::spawn(roll_out_five_times(nodes)));
    for run in runs {
        run.await.unwrap();
    }
}
