use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_api::{Spent, SpentOn};
use abide_model::id::PartitionId;
use abide_model::table::StatusKind;
use abide_sdk::Registry;

use super::*;
use crate::activity::Activity;
use crate::headless::Headless;

#[test]
fn committed_metrics_page_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../ops/manual/src/reference/metrics.md");
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(path, inventory_table()).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).unwrap() == inventory_table(),
        "{path} is not current: run the tests with BLESS=1"
    );
}

#[test]
fn names_are_unique_and_follow_the_conventions() {
    let names: BTreeSet<_> = INVENTORY.iter().map(|doc| doc.name).collect();
    assert_eq!(names.len(), INVENTORY.len());
    for doc in INVENTORY {
        assert!(doc.name.starts_with("abide_"), "{}", doc.name);
        assert_eq!(doc.name.ends_with("_total"), doc.kind == MetricKind::Counter, "{}", doc.name);
        let has_buckets = doc.name.ends_with("_seconds") || doc.name.ends_with("_commands");
        assert!(doc.kind != MetricKind::Histogram || has_buckets, "{}", doc.name);
        assert!(doc.help.ends_with('.') && !doc.help.contains('|'), "{}", doc.name);
    }
}

/// Whether a metric is registered by another crate.
fn elsewhere(name: &str) -> bool {
    name.starts_with("abide_spans_") || name.starts_with("abide_host_") || name.starts_with("abide_peer_")
}

#[test]
fn inventory_lists_metrics_of_host_and_peer_crates() {
    let sources = ["actors/host", "cluster/peer"].map(|folder| {
        std::fs::read_to_string(format!("{}/../../{folder}/src/metrics.rs", env!("CARGO_MANIFEST_DIR"))).unwrap()
    });
    let recorded: BTreeSet<_> =
        sources.iter().flat_map(|source| source.split('"')).filter(|text| elsewhere(text)).collect();
    assert_eq!(recorded, INVENTORY.iter().map(|doc| doc.name).filter(|name| elsewhere(name)).collect());
}

/// The typed handles register the names, kinds and labels that the inventory lists.
#[test]
fn handles_and_inventory_agree() {
    let handle = recorder();
    // Starting an engine registers its metrics.
    let node = Headless::default();
    let sink = std::sync::Arc::new(crate::sink::memory::MemorySink::default());
    let projection = crate::sink::Projection { service: "Counter".into(), sink };
    drop(node.engine.projections().run(
        vec![projection],
        &crate::sink::FolderLineage::default(),
        crate::shutdown::Stop::default(),
    ));
    node.stop().unwrap();
    set_version("0.1.0 (abc1234)", None);
    RouteMetrics::new("GET /", &Activity::default()).answered(200, Duration::from_millis(2));
    SubscriptionMetrics::new("sub_1").observe(&[]);
    started("replay", Duration::from_millis(120));
    let view = crate::cluster::Cluster::new(abide_model::id::NodeId(1));
    view.set_certificate_expiry("admin", abide_model::id::Millis(1_000));
    crate::cluster::observe_cluster(&view, 2, true);
    let driver = DriverMetrics::new(2);
    driver.entry_proposed(3);
    driver.applied(3);
    driver.synced(3, Duration::from_micros(210));
    driver.committed(Duration::from_micros(300));
    driver.checkpointed(Duration::from_millis(3));
    driver.trimmed(5);
    driver.timer_fired(Duration::from_millis(1));
    driver.set_replica(PartitionId(1), &abide_partition::Stats { last: 4, ..abide_partition::Stats::default() });
    driver.set_replica(PartitionId(99), &abide_partition::Stats::default());
    driver.diverged(PartitionId(1));
    driver.message_dropped(abide_partition::Dropped::Full);
    driver.set_permits(PartitionId(1), "smtp", 2, 5);
    driver.set_timers_due(PartitionId(1), 4);
    driver.set_invocations(PartitionId(1), &BTreeMap::from([(StatusKind::Paused, 2)]));
    FlowTimes::default().count("S", "h", &[Spent { on: SpentOn::Code, ms: 3 }]);
    Completions::new(&Registry::builder().build(), &Activity::default()).count(
        "No",
        "such",
        &abide_model::command::Outcome::default(),
        |_| (),
    );
    let listener = ListenerMetrics::new("ingress");
    drop(listener.enter());
    listener.connections.set(1.0);
    Rejections::new("ingress").count(Rejection::Body);
    HandlerMetrics::new("S", "h").answered(404, Duration::from_millis(2));

    let settings = [("quota/token/ci".to_owned(), "1 1".to_owned())].into();
    let wanted = abide_placement::Wanted { settings, ..Default::default() };
    crate::cluster::Cluster::new(abide_model::id::NodeId(1)).set_wanted(wanted);

    let archive = ArchiveMetrics::new(2);
    archive.failed();
    archive.removed(1);
    BackupAges::new(2).set_snapshot(PartitionId(1), Duration::from_secs(3));

    let page = render(handle);
    let mut kinds = BTreeMap::new();
    for line in page.lines() {
        if let Some(typed) = line.strip_prefix("# TYPE ") {
            let (name, kind) = typed.split_once(' ').unwrap();
            kinds.insert(name.to_owned(), kind.to_owned());
        }
    }
    for doc in INVENTORY.iter().filter(|doc| !elsewhere(doc.name) && **doc != PROBLEM_AGE) {
        assert_eq!(kinds.get(doc.name).map(String::as_str), Some(doc.kind.word()), "{}\n{page}", doc.name);
        let mut labels: Vec<String> = doc.labels.iter().map(|label| format!("{label}=\"")).collect();
        if doc.kind == MetricKind::Histogram {
            labels.push("le=\"".to_owned());
        }
        // Match the whole name, because several names share a prefix.
        let suffix = if doc.kind == MetricKind::Histogram {
            "_bucket{"
        } else if doc.labels.is_empty() {
            " "
        } else {
            "{"
        };
        let is_sample = |line: &&str| line.strip_prefix(doc.name).is_some_and(|rest| rest.starts_with(suffix));
        let line = page.lines().find(is_sample).unwrap();
        assert!(labels.iter().all(|label| line.contains(label)), "{line}");
    }
    for (alias, kind, _) in inventory::ALIASES {
        assert_eq!(kinds.remove(*alias).as_deref(), Some(kind.word()), "{alias}");
    }
    let documented: BTreeSet<_> = INVENTORY.iter().map(|doc| doc.name).collect();
    for name in kinds.keys().filter(|name| name.starts_with("abide_")) {
        assert!(documented.contains(name.as_str()), "{name} is not in the inventory");
    }
}

/// The engines of other tests write the same series of the global recorder.
#[test]
fn handles_record_their_values_under_their_labels() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || {
        set_version("0.1.0 (abc1234)", None);
        DriverMetrics::new(2).set_invocations(PartitionId(1), &BTreeMap::from([(StatusKind::Paused, 2)]));
        HandlerMetrics::new("S", "h").answered(404, Duration::from_millis(2));
    });
    let page = recorder.handle().render();
    for sample in [
        r#"abide_build_info{version="0.1.0",commit="abc1234"} 1"#,
        r#"abide_invocations{partition="p1",status="paused"} 2"#,
        r#"abide_ingress_requests_total{service="S",handler="h",class="4xx"} 1"#,
    ] {
        assert!(page.lines().any(|line| line == sample), "{sample}\n{page}");
    }
}

/// An alert on a counter's increase misses the first increment unless the counter already exists.
#[test]
fn alert_counters_start_at_zero() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || {
        let _ = DriverMetrics::new(2);
    });
    let page = recorder.handle().render();
    let is_zero = |sample: String| assert!(page.lines().any(|line| line == sample), "{sample}\n{page}");
    for partition in ["p0", "p1", "meta"] {
        is_zero(format!("abide_replica_divergence_total{{partition=\"{partition}\"}} 0"));
    }
    for reason in abide_partition::Dropped::ALL {
        is_zero(format!("abide_raft_messages_dropped_total{{reason=\"{}\"}} 0", reason.label()));
    }
}

#[test]
fn reason_lists_match_enum_order() {
    for (index, reason) in abide_partition::Dropped::ALL.into_iter().enumerate() {
        assert_eq!(reason as usize, index);
    }
    for (index, reason) in Rejection::ALL.into_iter().enumerate() {
        assert_eq!(reason as usize, index);
        let help = INVENTORY.iter().find(|doc| doc.name == "abide_door_rejections_total").unwrap().help;
        assert!(help.contains(reason.label()), "{}", reason.label());
    }
}
