//! The shipped dashboards and alert rules.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use abide_api::ProblemKind;
use e2e::Http;
use e2e::cluster::Plan;
use serde_json::Value;

use super::{Prometheus, is_installed, ops};
use crate::{app, kafka};

const RUNBOOK_LINK: &str = "runbook_url: http://127.0.0.1:9070/ui/runbooks#";

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns the queries of a dashboard's variables and panels, with "All" selected.
fn dashboard_queries(dashboard: &Value) -> Vec<String> {
    let mut values = vec![("$__rate_interval".to_owned(), "1m"), ("$__range".to_owned(), "1h")];
    let mut queries = Vec::new();
    for variable in items(&dashboard["templating"]["list"]).filter(|variable| variable["type"] == "query") {
        values.push((
            format!("${}", variable["name"].as_str().unwrap()),
            variable["allValue"].as_str().unwrap_or("abide"),
        ));
        let arguments = variable["query"].as_str().unwrap().strip_prefix("label_values(").unwrap();
        let (series, label) = arguments.trim_end_matches(')').rsplit_once(", ").unwrap();
        // A vector without labels removes the series that lack the label.
        queries.push(format!("{series} unless on ({label}) vector(0)"));
    }
    for panel in items(&dashboard["panels"]).filter(|panel| panel["type"] != "row") {
        assert!(panel["description"].is_string() && panel["fieldConfig"]["defaults"]["unit"].is_string(), "{panel}");
        queries.extend(items(&panel["targets"]).map(|target| target["expr"].as_str().unwrap().to_owned()));
    }
    let fill = |query: String| values.iter().fold(query, |query, (name, value)| query.replace(name, value));
    queries.into_iter().map(fill).collect()
}

/// Returns a rule's recorded series, or its alert expression without the threshold.
fn rule_query(rule: &Value) -> String {
    if rule["type"] == "recording" {
        // Idle handlers have no quantile.
        return format!("{} >= 0", rule["name"].as_str().unwrap());
    }
    let parts: Vec<_> = rule["query"].as_str().unwrap().rsplitn(3, ' ').collect();
    assert!(parts[0].parse::<f64>().is_ok() && ["<", ">", "=="].contains(&parts[1]), "{rule}");
    parts[2].to_owned()
}

fn rules_named<'a>(rules: &'a Value, name: &str) -> &'a Value {
    let mut all = items(&rules["data"]["groups"]).flat_map(|group| items(&group["rules"]));
    all.find(|rule| rule["name"] == name).unwrap()
}

async fn load(ingresses: Vec<Http>) {
    for (round, http) in ingresses.iter().cycle().enumerate() {
        let key = round % 16;
        http.json(&format!("/Counter/c{key}/add"), 1).expect().await;
        http.json(&format!("/Counter/c{key}/refuse/send"), 409).expect().await;
        http.json(&format!("/Steps/s{key}/nap"), 20).expect().await;
        // The quota rejects most of these.
        http.post("/Echo/nothing").expect().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dashboards_and_rules_on_three_busy_nodes_have_data() {
    if !is_installed() {
        return;
    }
    let (certificates, folder) = (crate::cluster_tls::certificates(), tempfile::tempdir().unwrap());
    let mut cluster = Plan::new(app("actors"))
        .env("ABIDE_PEER__TLS", "require")
        // The folder has no socket, so the projection lags and counts errors.
        .env("E2E_PROJECTION", format!("host={} user=abide", folder.path().display()))
        .env("ABIDE_STORAGE__CHECKPOINT_INTERVAL", "1s")
        .env("ABIDE_SNAPSHOT__TO", format!("file://{}", folder.path().join("snapshots").display()))
        .env("ABIDE_SNAPSHOT__WINDOW", "1d")
        .env("ABIDE_SNAPSHOT__KEY", "plain")
        .certificates(certificates.path().to_path_buf())
        .start(3)
        .await;
    let prometheus = Prometheus::start(folder.path(), &[0, 1, 2].map(|place| &cluster.node(place).admin));
    for _ in 0..2 {
        cluster.node(0).ingress.post("/Steps/held/wait/send").expect().await;
    }
    // Some series exist only after their first event. This message keeps failing for seconds, and then pauses.
    cluster.node(0).ingress.json("/Counter/broken/flaky/send", 1_000).expect().await.invocation();
    let quota = cluster.node(0).admin.request(hyper::Method::PUT, "/quotas/service/Echo");
    quota.header("content-type", "application/json").body(r#"{"requests_per_second":1}"#).ok::<Value>().await;
    prometheus.becomes_positive("sum(abide_ready) == 3").await;
    let broker = kafka::idle_subscription(&cluster.node(0).admin, &cluster.node(0).ingress, "Counter/add").await;
    let load = tokio::spawn(load(cluster.doors()));

    let rules: Value = prometheus.http.get("/api/v1/rules").ok().await;
    let mut queries: Vec<_> =
        items(&rules["data"]["groups"]).flat_map(|group| items(&group["rules"])).map(rule_query).collect();
    assert!(queries.len() > 20, "{rules}");
    // A problem has a series only while it lasts. The drills cause them.
    queries.retain(|query| !query.contains("abide_problem_age_seconds"));
    queries.retain(|query| broker.is_some() || !query.contains("abide_subscription_"));
    for name in ["overview", "services", "cluster", "storage"] {
        let text = fs::read_to_string(ops(&format!("grafana/{name}.json"))).unwrap();
        let found = dashboard_queries(&serde_json::from_str(&text).unwrap());
        assert!(found.len() > 10, "{name}");
        // The program has no routes of its own. The drills check their series.
        queries.extend(found.into_iter().filter(|query| !query.contains("abide_route_")));
    }
    for query in queries {
        // The comparison drops NaN, which Grafana shows as no data.
        prometheus.becomes_positive(&format!("count(({query}) > -Inf)")).await;
    }
    prometheus.becomes_positive("max(abide_pending_oldest_age_seconds)").await;
    load.abort();

    let alert = |name: &str| rule_query(rules_named(&rules, name));
    // A node keeps only the problems that it has found itself.
    prometheus.becomes_positive(r#"count(abide_problem_age_seconds{kind="paused"}) == 3"#).await;
    let paused_for = prometheus.becomes_positive(&alert("AbideInvocationsPaused")).await;
    cluster.kill(2);
    for name in ["AbideNodeAway", "AbideOneNodeFromStandstill"] {
        prometheus.becomes_positive(&alert(name)).await;
    }
    cluster.kill(1);
    prometheus.becomes_positive(r#"ALERTS{alertname="AbideNodeNotReady"}"#).await;
    prometheus.becomes_positive(&format!("{} > 3", alert("AbidePartitionWithoutLeader"))).await;
    // Neither the failover nor the lost quorum has solved the problem, or restarted its age.
    assert!(prometheus.value(&alert("AbideInvocationsPaused")).await.unwrap() > paused_for + 3.0);
}

#[test]
fn problem_of_the_status_links_to_the_runbook_of_its_alert() {
    let rules = fs::read_to_string(ops("prometheus/rules.yaml")).unwrap();
    for (kind, alert) in [
        (ProblemKind::FailureRate, "AbideHandlerFailing"),
        (ProblemKind::Failing, "AbideInvocationsRetrying"),
        (ProblemKind::Version, "AbideInvocationsRetrying"),
        (ProblemKind::Paused, "AbideInvocationsPaused"),
        (ProblemKind::DeadLetters, "AbideDeadLetters"),
        (ProblemKind::Backlog, "AbideQueueGrowing"),
        (ProblemKind::Rejected, "AbideRequestsRejected"),
        (ProblemKind::Deadlock, "AbideDeadlock"),
        (ProblemKind::Prepared, "AbideTurnPrepared"),
        (ProblemKind::Duplicates, "AbideUniqueDuplicates"),
        (ProblemKind::SlowCall, "AbideThreadBlocked"),
        (ProblemKind::Silent, "AbideStepSilent"),
        (ProblemKind::Overdue, "AbideHandlerOverdue"),
        (ProblemKind::Schedule, "AbideScheduleFailing"),
        (ProblemKind::Route, "AbideRouteFailing"),
    ] {
        let (_, rule) = rules.split_once(&format!("- alert: {alert}\n")).unwrap();
        let runbook = rule.lines().find_map(|line| line.trim().strip_prefix(RUNBOOK_LINK));
        assert_eq!(runbook, kind.runbook(), "{kind:?}");
    }
}

#[test]
fn every_alert_has_a_runbook_section_and_a_passing_test() {
    let names = |path: &str, prefix: &str| -> BTreeSet<String> {
        let text = fs::read_to_string(ops(path)).unwrap();
        text.lines().filter_map(|line| line.trim().strip_prefix(prefix)).map(str::to_lowercase).collect()
    };
    let alerts = names("prometheus/rules.yaml", "- alert: ");
    assert!(!alerts.is_empty());
    assert_eq!(alerts, names("prometheus/rules.yaml", RUNBOOK_LINK));
    assert_eq!(alerts, names("prometheus/rules.test.yaml", "- alertname: "));
    assert_eq!(alerts, names("manual/src/operate/alerts.md", "## "));
    if is_installed() {
        let ran =
            Command::new("promtool").args(["test", "rules"]).arg(ops("prometheus/rules.test.yaml")).output().unwrap();
        assert!(ran.status.success(), "{ran:?}");
    }
}
