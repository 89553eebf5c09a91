//! Changes of code, crossed with a restart, a rolling deploy and a rollback. `ops/manual/src/reference/deploys.md` shows
//! the result.
//!
//! Every change has its own type, and all types share one cluster. Each has stored data, waiting flows and delayed
//! messages. A cell works if every call succeeds and the type's sums equal the amounts that it has acknowledged.
//!
//! The deploys ignore the check. If the node refuses the new release, the types that it names keep their old code. No
//! type may then lose or misread an amount, and the check must fail for each one that is refused or whose work waits.

mod builds;
mod values;

use std::fmt::Write as _;

use abide::prelude::*;
use abide::testing::cluster::{ClusterPlan, PartitionBuilds};
use abide::testing::{Finding, FindingKind, World, WorldBuilder};
use abide::{Client, Registry, Server, ServerBuilder};
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::SECOND;
use crate::rolling::Trio;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../ops/manual/src/reference/deploys.md");
const HEADER: &str = "| change | restart | rolling deploy | rollback |\n|---|---|---|---|\n";
/// Longer than the deploys of a scenario, so that the messages arrive after them.
const DELAY: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq)]
enum Release {
    Old,
    New,
}

/// One type in one release.
struct Build {
    name: &'static str,
    bind: fn(ServerBuilder) -> ServerBuilder,
}

struct Change {
    description: &'static str,
    old: Build,
    new: Build,
}

impl Change {
    fn build(&self, release: Release) -> &Build {
        if release == Release::Old { &self.old } else { &self.new }
    }

    fn is_named_by(&self, service: &str) -> bool {
        service == self.old.name || service == self.new.name
    }
}

enum Fault {
    /// A call or flow does not end.
    Waits(String),
    /// A call fails, or a sum is wrong.
    Wrong(String),
}

/// The requests that one type has received in a scenario.
struct Trial {
    change: Change,
    /// The amounts that turns have added to the key `data`, and the release that ran each.
    amounts: Vec<(Release, u32)>,
    flows: Vec<(String, InvocationId)>,
    /// Whether the node has refused the new code.
    is_refused: bool,
    /// Whether a flow or a message waits for other code.
    has_waiting_work: bool,
    /// The first fault.
    fault: Option<Fault>,
}

impl Trial {
    /// Returns the code that this type has in `release`.
    fn running(&self, release: Release) -> Release {
        if self.is_refused { Release::Old } else { release }
    }

    async fn call(
        &self,
        client: &Client,
        release: Release,
        target: [&str; 2],
        argument: Value,
    ) -> Result<Value, Fault> {
        let [key, handler] = target;
        let request = client.call_raw(self.change.build(release).name, Some(key), handler, &argument);
        let answer = timeout(SECOND * 3, request.call()).await.map_err(|_| Fault::Waits(format!("{key}/{handler}")))?;
        answer.map_err(|error| Fault::Wrong(format!("{key}/{handler}: {error}")))
    }

    /// Writes data, starts a flow on a key with data, and sends a delayed message.
    async fn work(&mut self, client: &Client, release: Release) -> Result<(), Fault> {
        let amount = 1 << self.amounts.len();
        self.call(client, release, ["data", "put"], json!(amount)).await?;
        self.amounts.push((release, amount));
        self.check_sums(client, release, "data", &self.amounts).await?;

        let key = format!("flow-{}", self.flows.len());
        self.call(client, release, [&key, "seed"], Value::Null).await?;
        let request = client.call_raw(self.change.build(release).name, Some(&key), "work", &());
        self.flows.push((key, request.send().await.map_err(|error| Fault::Wrong(error.to_string()))?.id));
        self.call(client, release, ["data", "remind"], Value::Null).await.map(drop)
    }

    /// Checks the data that both releases have, and the data that only `release` has.
    async fn check_sums(
        &self,
        client: &Client,
        release: Release,
        key: &str,
        amounts: &[(Release, u32)],
    ) -> Result<(), Fault> {
        let sums = self.call(client, release, [key, "sums"], Value::Null).await?;
        let shared: u32 = amounts.iter().map(|(_, amount)| amount).sum();
        let own: u32 = amounts.iter().filter(|(by, _)| *by == release).map(|(_, amount)| amount).sum();
        if sums[0] == shared && (key != "data" || sums[1].is_null() || sums[1] == own) {
            return Ok(());
        }
        Err(Fault::Wrong(format!("{key} has {sums}, not [{shared},{own}]")))
    }

    /// Ends the flows, and checks all keys. The delayed messages must be due.
    async fn finish(&mut self, client: &Client, release: Release) -> Result<(), Fault> {
        for (key, id) in &self.flows {
            let flow = client.invocation(*id);
            flow.signal("go", &()).await.map_err(|error| Fault::Wrong(error.to_string()))?;
            let sum = match timeout(SECOND * 3, flow.attach::<()>()).await {
                Ok(Ok(())) => builds::FLOW_SUM,
                Ok(Err(error)) => return Err(Fault::Wrong(format!("{key}: {error}"))),
                Err(_) => builds::WAITING_FLOW_SUM,
            };
            self.has_waiting_work |= sum != builds::FLOW_SUM;
            self.check_sums(client, release, key, &[(release, sum)]).await?;
        }
        let messages = vec![(release, builds::MESSAGE); self.flows.len()];
        for key in ["delayed", "copies"] {
            // A message that waits for other code keeps its place in the mailbox, so this turn waits too.
            match self.call(client, release, [key, "put"], json!(0)).await {
                Ok(_) => self.check_sums(client, release, key, &messages).await?,
                Err(Fault::Waits(_)) => self.has_waiting_work = true,
                Err(fault) => return Err(fault),
            }
        }
        self.check_sums(client, release, "data", &self.amounts).await
    }
}

struct Scenario(Vec<Trial>);

impl Scenario {
    fn new() -> Self {
        let trial = |change| Trial {
            change,
            amounts: Vec::new(),
            flows: Vec::new(),
            is_refused: false,
            has_waiting_work: false,
            fault: None,
        };
        Self(builds::changes().into_iter().map(trial).collect())
    }

    fn server(&self, release: Release) -> ServerBuilder {
        self.0.iter().fold(Server::builder(), |server, trial| (trial.change.build(trial.running(release)).bind)(server))
    }

    fn world(&self, release: Release) -> WorldBuilder {
        self.server(release).into_world().seed(1)
    }

    fn registry(&self, release: Release) -> Registry {
        self.server(release).into_registry()
    }

    /// Takes the changes that a refusal names out of the new release.
    fn withdraw<'a>(&mut self, paths: impl Iterator<Item = &'a str>) {
        for service in paths.filter_map(|path| path.split('.').next()) {
            self.0
                .iter_mut()
                .filter(|trial| trial.change.is_named_by(service))
                .for_each(|trial| trial.is_refused = true);
        }
    }

    async fn each(&mut self, act: impl AsyncFn(&mut Trial) -> Result<(), Fault>) {
        let trials = self.0.iter_mut().filter(|trial| trial.fault.is_none());
        join_all(trials.map(async |trial| trial.fault = act(trial).await.err())).await;
    }

    async fn work(&mut self, client: Client, release: Release) {
        self.each(async |trial| trial.work(&client, trial.running(release)).await).await;
        // The flows reach their signals.
        tokio::time::sleep(SECOND / 2).await;
    }

    async fn finish(&mut self, client: Client, release: Release) {
        tokio::time::sleep(DELAY).await;
        self.each(async |trial| trial.finish(&client, trial.running(release)).await).await;
    }

    /// Returns the cells of one column. `findings` fail the check before its deploy. Only a rollback may break a type,
    /// because a node never refuses a build that has run before.
    fn cells(self, findings: &[Finding], is_rollback: bool) -> Vec<String> {
        let cell = |trial: Trial| {
            let fails_check = findings.iter().any(|finding| trial.change.is_named_by(&finding.service));
            let outcome = match trial.fault {
                Some(_) if is_rollback && !trial.is_refused => "breaks",
                Some(Fault::Wrong(fault)) => return format!("FAULT: {fault}"),
                Some(Fault::Waits(call)) => return format!("FAULT: {call} waits"),
                None if trial.is_refused && trial.has_waiting_work => {
                    return "FAULT: the refusal stops work".to_owned();
                }
                None if trial.is_refused => "does not start",
                None if trial.has_waiting_work => "work waits",
                None if fails_check => return "works, but check fails".to_owned(),
                None => return "works".to_owned(),
            };
            if fails_check { format!("**{outcome}**") } else { format!("FAULT: {outcome}, but the check passes") }
        };
        self.0.into_iter().map(cell).collect()
    }
}

/// Restarts one node with the new release, and then with the old one if `last` is that.
fn single_node(last: Release) -> Vec<String> {
    let mut scenario = Scenario::new();
    scenario.world(Release::Old).run(async move |node: World| {
        scenario.work(node.client(), Release::Old).await;
        let report = node.check(scenario.world(Release::New)).await;
        let mut findings = report.findings;
        scenario.withdraw(node.refusal(scenario.world(Release::New)).unwrap().paths());
        node.deploy(scenario.world(Release::New)).await;
        scenario.work(node.client(), Release::New).await;
        if last == Release::Old {
            // `--require-rollback` fails for these. Every type here has `unknown` flows, which would excuse any fault.
            findings.extend(report.rollback.risks.into_iter().filter(|risk| risk.kind == FindingKind::Rollback));
            node.deploy(scenario.world(Release::Old)).await;
            scenario.work(node.client(), Release::Old).await;
        }
        scenario.finish(node.client(), last).await;
        scenario.cells(&findings, last == Release::Old)
    })
}

/// Node 0 is deployed last. It campaigns first, so it wins the election after each crash of a new leader.
fn rolling_deploy() -> Vec<String> {
    const OLD_BUILD: u64 = 1;
    const NEW_BUILD: u64 = 2;
    let mut scenario = Scenario::new();
    let mut plan = ClusterPlan::new(scenario.registry(Release::Old), 1);
    plan.admits_types = true;
    plan.build = OLD_BUILD;
    plan.partition_builds = PartitionBuilds::One;
    Trio::run_planned(plan, async move |trio| {
        scenario.work(trio.client(0).await, Release::Old).await;
        let report = trio.check(0, scenario.registry(Release::New)).await;
        trio.cluster().set_build(1, NEW_BUILD);
        let refusal = trio.try_deploy(1, scenario.registry(Release::New)).await.unwrap_err();
        scenario.withdraw(refusal.paths());

        let admitted = scenario.registry(Release::New);
        let restart_as_new = async |node| {
            trio.cluster().set_build(node, NEW_BUILD);
            trio.try_deploy(node, admitted.clone()).await.unwrap();
            trio.advance(SECOND * 2).await;
        };
        restart_as_new(1).await;
        scenario.work(trio.client(0).await, Release::Old).await;
        restart_as_new(2).await;
        for (crashed, survivor) in [(1, 2), (2, 1)] {
            scenario.work(trio.client(crashed).await, Release::New).await;
            trio.cluster().kill(crashed);
            trio.advance(SECOND * 2).await;
            scenario.work(trio.client(survivor).await, Release::New).await;
            restart_as_new(crashed).await;
        }
        restart_as_new(0).await;
        scenario.finish(trio.client(1).await, Release::New).await;
        scenario.cells(&report.findings, false)
    })
}

#[test]
fn every_change_without_the_check_keeps_its_data() {
    let columns = [single_node(Release::New), rolling_deploy(), single_node(Release::Old)];
    let mut table = HEADER.to_owned();
    let mut safe_only_for_restart = Vec::new();
    for (row, change) in builds::changes().iter().enumerate() {
        let cells = columns.each_ref().map(|column| column[row].as_str());
        writeln!(table, "| {} | {} |", change.description, cells.join(" | ")).unwrap();
        let [restart, rolling, _] = cells;
        // Old code can still receive new arguments, because partitions switch at different times.
        if restart == "works" && rolling != restart && !change.description.contains("argument") {
            safe_only_for_restart.push(change.description);
        }
    }
    assert!(safe_only_for_restart.is_empty(), "{safe_only_for_restart:?}\n{table}");
    assert!(!table.contains("FAULT"), "{table}");

    let page = std::fs::read_to_string(PAGE).unwrap();
    let start = page.find(HEADER).expect("the page has the table");
    let end = start + page[start..].find("\n\n").unwrap() + 1;
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(PAGE, [&page[..start], &table, &page[end..]].concat()).unwrap();
    } else {
        assert!(
            page[start..end] == table,
            "ops/manual/src/reference/deploys.md is outdated; BLESS=1 writes this table:\n{table}"
        );
    }
}
