//! The figures of backlogs survive the loss of their leader.

use std::time::{Duration, Instant};

use e2e::wait;

use super::incidents::{self, Incident, JOBS, Symptom};
use super::site::{Site, total, values};

/// The time for which all invocations wait before the leader dies. An age that restarted would be lower.
const WAIT: Duration = Duration::from_secs(6);
/// Gauges are refreshed each second, and may be rounded down.
const GAUGE_LAG_SECONDS: f64 = 2.0;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until all invocations but one wait in each backlog, and returns the age of each.
async fn ages_of_full_backlogs(site: &Site) -> Vec<(String, f64)> {
    wait::within(wait::PATIENCE, POLL_INTERVAL, "the backlogs have their sizes", || async {
        let samples = site.all_metrics().await;
        let mut ages = Vec::new();
        for Incident { service, handler, symptom } in site.programs.iter().copied().flat_map(incidents::expected) {
            let Symptom::Backlog { waits_for } = symptom else { continue };
            let handler = format!("{service}/{handler}");
            let size = |labels| total(&samples, "abide_handler_backlog_invocations", &handler, labels);
            let of_its_kind = [("waits_for", waits_for)];
            let sizes = [size(&of_its_kind), size(&[])];
            let age =
                values(&samples, "abide_handler_backlog_age_seconds", &handler, &[]).into_iter().fold(0.0, f64::max);
            if sizes != [JOBS - 1; 2] || age == 0.0 {
                return Err(format!(
                    "{handler}: {} wait for a {waits_for}, {} in all, for {age} s",
                    sizes[0], sizes[1]
                ));
            }
            ages.push((handler, age));
        }
        Ok(ages)
    })
    .await
}

async fn kill_leader_of_backlogs(nodes: usize) {
    // With one partition, one node runs all flows, so exactly one has the slot of `concurrency`.
    let mut site = Site::start(Site::plan().env("ABIDE_PARTITIONS", "1"), nodes).await;
    let begun = Instant::now();
    for program in &site.programs {
        incidents::send_backlogs(&site, *program, JOBS).await;
    }
    ages_of_full_backlogs(&site).await;
    tokio::time::sleep(WAIT).await;

    let leader = site.cluster.leader_of("p0").await;
    site.cluster.kill(leader);
    if nodes == 1 {
        site.cluster.restart(leader);
    }

    for (handler, age) in ages_of_full_backlogs(&site).await {
        let possible = WAIT.as_secs_f64() - GAUGE_LAG_SECONDS..=begun.elapsed().as_secs_f64();
        assert!(possible.contains(&age), "{handler} has waited {age} s, outside of {possible:?}");
    }

    let samples = site.all_metrics().await;
    let failovers = samples.iter().filter(|sample| sample.name == "abide_partition_failovers_total");
    let has_failed_over = failovers.into_iter().any(|sample| sample.labels["partition"] == "p0" && sample.value > 0.0);
    assert_eq!(has_failed_over, nodes > 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backlog_after_a_kill_keeps_its_size_and_age() {
    kill_leader_of_backlogs(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backlog_after_a_failover_keeps_its_size_and_age() {
    kill_leader_of_backlogs(3).await;
}
