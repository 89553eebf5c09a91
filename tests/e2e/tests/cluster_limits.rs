//! Flows on three nodes call a provider under limits that hold for the whole cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use abide_model::id::{PartitionId, PartitionKey};
use e2e::cluster::Plan;
use e2e::provider::{Call, Job, Provider};
use e2e::{Cli, Cluster, Http, wait};
use futures_util::future::join_all;

use crate::app;

const NODES: u32 = 3;
/// Time that a full provider gives surplus calls to arrive.
const OVERSHOOT_TIME: Duration = Duration::from_millis(500);

/// Starts a cluster in which each node leads one partition. Waiting flows are suspended quickly.
async fn start() -> Cluster {
    let plan = Plan::new(app("live")).env("ABIDE_PARTITIONS", NODES.to_string());
    let cluster = plan.env("ABIDE_HANDLERS__SUSPEND_AFTER", "200ms").start(NODES as usize).await;
    let cli = Cli::at(env!("CARGO_BIN_EXE_e2e-abide"), &cluster.node(0).admin, &cluster.node(0).ingress);
    for place in 0..cluster.len() {
        let id = cluster.id(&cluster.status().await, place).unwrap();
        wait::until(&format!("{id} leads p{place}"), || async {
            let pinned = cli.run(&format!("cluster leader pin p{place} {id}"));
            let leads = pinned.code == 0 && cluster.leader_of(&format!("p{place}")).await == place;
            if leads { Ok(()) } else { Err(pinned) }
        })
        .await;
    }
    cluster
}

fn jobs(provider: &Provider, tenant: &str, count: usize, max: u32) -> Vec<Job> {
    let (provider, tenant) = (provider.address(), tenant.to_owned());
    let job = |number| Job { provider, name: format!("{tenant}{number}"), tenant: tenant.clone(), max, per: None };
    (0..count).map(job).collect()
}

/// Starts a flow for each job, and returns the invocation ids by job.
async fn submit(cluster: &Cluster, handler: &str, jobs: &[Job]) -> BTreeMap<String, String> {
    let sends = jobs.iter().zip(cluster.doors().into_iter().cycle()).map(async |(job, http)| {
        let request = http.json(&format!("/Caller/{}/{handler}/send", job.name), job).key("job");
        (job.name.clone(), request.within(wait::PATIENCE).expect().await.invocation())
    });
    join_all(sends).await.into_iter().collect()
}

async fn outcome(http: &Http, id: &str) -> u16 {
    http.get(&format!("/restate/invocation/{id}/attach")).within(wait::PATIENCE).expect().await.status
}

/// Waits until every tenant uses all permits that its remaining jobs can use, so a lost permit fails the test. Returns
/// the oldest call.
async fn fill(provider: &mut Provider, jobs: &[Job]) -> Option<Call> {
    let is_full = |provider: &Provider| {
        jobs.iter().all(|Job { tenant, max, .. }| {
            let remaining = jobs.iter().filter(|job| job.tenant == *tenant && !provider.is_settled(&job.name));
            provider.open().filter(|call| call.tenant == *tenant).count() >= remaining.count().min(*max as usize)
        })
    };
    provider.until("all permits are in use", is_full).await;
    provider.open().next().cloned()
}

fn nodes_seen(provider: &Provider) -> usize {
    provider.calls.iter().map(|call| call.process).collect::<BTreeSet<_>>().len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrency_limit_with_tenants_and_failing_steps_is_reached_and_never_exceeded() {
    let (cluster, mut provider) = (start().await, Provider::start());
    let jobs = [jobs(&provider, "a", 15, 3), jobs(&provider, "b", 9, 2)].concat();
    let ids = submit(&cluster, "call", &jobs).await;
    fill(&mut provider, &jobs).await;
    provider.during(tokio::time::sleep(OVERSHOOT_TIME)).await;

    let (mut statuses, mut expected) = ([200, 500, 400, 500, 200].into_iter().cycle(), BTreeMap::new());
    while let Some(call) = fill(&mut provider, &jobs).await {
        let status = statuses.next().unwrap();
        provider.respond(&call.job, status);
        expected.insert(call.job, status);
    }
    for (job, id) in &ids {
        assert_eq!(provider.during(outcome(&cluster.node(0).ingress, id)).await, expected[job], "{job}");
    }
    assert_eq!(provider.peaks, BTreeMap::from([("a".to_owned(), 3), ("b".to_owned(), 2)]));
    assert_eq!(nodes_seen(&provider), 3);
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrency_limit_with_killed_node_gets_its_permits_back() {
    let (mut cluster, mut provider) = (start().await, Provider::start());
    let jobs = jobs(&provider, "", 24, 4);
    let ids = submit(&cluster, "call", &jobs).await;
    // The victim keeps the queue of the limit, and holds a permit when it dies.
    let victim = cluster.leader_of(&PartitionId::of(PartitionKey::of("provider/"), NODES).to_string()).await;
    let process = cluster.node(victim).process().unwrap();
    let interrupted = loop {
        let oldest = fill(&mut provider, &jobs).await.expect("the victim runs a job");
        if oldest.process == process {
            break oldest.job;
        }
        provider.respond(&oldest.job, 200);
    };
    cluster.kill(victim);
    provider
        .until("the provider notices the kill", |provider| provider.open().all(|call| call.process != process))
        .await;
    fill(&mut provider, &jobs).await;
    provider.during(tokio::time::sleep(OVERSHOOT_TIME)).await;
    while let Some(call) = fill(&mut provider, &jobs).await {
        provider.respond(&call.job, 200);
    }
    let http = &cluster.node(cluster.running()[0]).ingress;
    for id in ids.values() {
        assert_eq!(provider.during(outcome(http, id)).await, 200);
    }
    assert!(provider.calls.iter().any(|call| call.job == interrupted && call.process != process));

    // No permit is lost or doubled once the queue is empty.
    let later: Vec<_> = jobs[..6].iter().map(|job| Job { name: format!("later{}", job.name), ..job.clone() }).collect();
    for job in &later {
        http.json(&format!("/Caller/{}/call/send", job.name), job).expect().await.invocation();
    }
    fill(&mut provider, &later).await;
    provider.during(tokio::time::sleep(OVERSHOOT_TIME)).await;
    assert_eq!(provider.peaks[""], 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_invocation_returns_its_permit() {
    let (cluster, mut provider) = (start().await, Provider::start());
    for handler in ["call", "acquire_and_call"] {
        let jobs = jobs(&provider, handler, 4, 1);
        let mut ids = submit(&cluster, handler, &jobs).await;
        let kill = async |id: String| {
            let killed = cluster.node(1).admin.request(hyper::Method::PATCH, &format!("/invocations/{id}/kill"));
            let answer = killed.expect().await;
            assert!(matches!(answer.status, 200 | 202), "{}", answer.text());
            assert_eq!(outcome(&cluster.node(1).ingress, &id).await, 409);
        };
        let holder = fill(&mut provider, &jobs).await.unwrap().job;
        let holder_id = ids.remove(&holder).unwrap();
        // A killed waiter must not receive the permit later.
        let (waiter, waiter_id) = ids.pop_first().unwrap();
        provider.during(kill(waiter_id)).await;
        provider.during(kill(holder_id)).await;
        provider.until("the killed step disconnects", |provider| provider.open().all(|call| call.job != holder)).await;

        let remaining: Vec<_> = jobs.into_iter().filter(|job| ids.contains_key(&job.name)).collect();
        while let Some(call) = fill(&mut provider, &remaining).await {
            provider.respond(&call.job, 200);
        }
        for id in ids.values() {
            assert_eq!(provider.during(outcome(&cluster.node(0).ingress, id)).await, 200);
        }
        assert!(provider.calls.iter().all(|call| call.job != waiter));
    }
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permit_acquired_by_a_paused_key_is_listed_and_can_be_released() {
    let cluster = start().await;
    let mut provider = Provider::start();
    let cli = Cli::at(env!("CARGO_BIN_EXE_e2e-abide"), &cluster.node(0).admin, &cluster.node(0).ingress);
    let jobs = jobs(&provider, "", 3, 1);
    let mut ids = BTreeMap::new();
    for (waiting, job) in jobs.chunks(1).enumerate() {
        ids.extend(submit(&cluster, "acquire_and_call", job).await);
        wait::until("the flow has its place", || async {
            let report = cli.run("limits describe provider").document;
            if report["limits"][0]["waiting"] == waiting { Ok(()) } else { Err(report) }
        })
        .await;
    }
    fill(&mut provider, &jobs).await;
    cli.ok("pause Caller/1/*");
    provider.respond("0", 200);
    let holder = wait::until("the paused flow holds the permit", || async {
        let holder = cli.run("limits describe provider").document["limits"][0]["holders"][0].clone();
        if holder["invocation_id"] == ids["1"] { Ok(holder) } else { Err(holder) }
    });
    assert_eq!(provider.during(holder).await["target"], "Caller/1/acquire_and_call");
    let blocked: serde_json::Value = cluster.node(0).admin.get(&format!("/invocations/{}", ids["2"])).ok().await;
    assert!(blocked["why"]["text"].as_str().unwrap().contains("Caller/1/acquire_and_call holds"), "{blocked}");

    cli.ok(&format!("limits release provider {} --yes", ids["1"]));
    provider.until("the next flow runs", |provider| provider.open().any(|call| call.job == "2")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rate_limit_on_three_nodes_holds_in_every_interval() {
    const COUNT: usize = 4;
    const PER: Duration = Duration::from_millis(500);
    let (cluster, mut provider) = (start().await, Provider::start());
    let jobs = jobs(&provider, "", 5 * COUNT, COUNT as u32).into_iter().map(|job| Job { per: Some(PER), ..job });
    let (jobs, begun) = (jobs.collect::<Vec<_>>(), Instant::now());
    let ids = provider.during(submit(&cluster, "call", &jobs)).await;
    // No call ends, because a rate counts only starts.
    provider.until("all jobs have started", |provider| provider.open().count() == jobs.len()).await;
    for (job, id) in &ids {
        provider.respond(job, 200);
        assert_eq!(provider.during(outcome(&cluster.node(0).ingress, id)).await, 200);
    }

    for (index, call) in provider.calls.iter().enumerate() {
        assert!(call.arrived - begun >= PER * (index / COUNT) as u32, "call {index} came early");
    }
    // Arrivals can bunch up on a slow machine, so the intervals use the times at which the steps began.
    let mut starts: Vec<_> = provider.calls.iter().map(|call| call.started_ms).collect();
    starts.sort_unstable();
    for window in starts.windows(COUNT + 1) {
        assert!(Duration::from_millis(window[COUNT] - window[0]) >= PER, "{window:?} in {starts:?}");
    }
    assert_eq!(nodes_seen(&provider), 3);
    cluster.end();
}
