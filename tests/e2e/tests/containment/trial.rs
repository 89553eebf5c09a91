//! Runs cells of different places on one supervised cluster, and then deploys a fixed release.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use e2e::cluster::Plan;
use e2e::supervisor::Supervisor;
use e2e::trap::{Bug, FIXED, Place};
use e2e::{ledger, report, transactions};
use futures_util::future::try_join_all;
use hyper::Method;
use samples::bank::check::{TransactionCheck, TransactionLoad};
use serde_json::{Value, json};

use super::cell::{Cell, Delivery, Listeners};
use super::client::{StubbornClients, succeed, tally};
use super::{HELD, faulty, resume_all};

const NODES: usize = 3;
const DEATHS_PER_CELL_MAX: usize = 4;
/// Enough keys to reach every partition.
const HEALTHY_KEYS: usize = 9;
/// Cells up to which a trial lets the quarantines end without a resume. That takes two seconds for each.
const UNATTENDED_CELLS_MAX: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Several clusters share the machine.
const LOAD: TransactionLoad = TransactionLoad { clients: 2, pause: Duration::from_millis(250), ..transactions::LOAD };

struct Trial {
    supervisor: Supervisor,
    nodes: Vec<Listeners>,
    ledger: PathBuf,
    /// Timeout of each wait.
    patience: Duration,
}

struct CellRun {
    cell: Cell,
    clients: StubbornClients,
    verdict: Result<(), String>,
}

/// Prints a line for each cell. Panics at the end if one has failed.
pub(super) async fn run(cells: Vec<Cell>, fixed_release: String, patience: Duration) {
    let trial = Trial::start(&cells, patience).await;
    let urls: Vec<_> = trial.nodes.iter().map(|node| node.ingress.base().to_owned()).collect();
    let bank = TransactionCheck::start(&urls, LOAD).await.unwrap();
    let mut runs = Vec::new();
    for cell in &cells {
        runs.push(trial.provoke(*cell).await);
    }
    for run in runs.iter_mut().filter(|run| run.verdict.is_ok() && run.cell.bug == Bug::Slow) {
        run.verdict = trial.until("slow code finishes without a fix", || trial.has_run_once(run)).await;
    }

    trial.supervisor.redeploy(|cluster, place| {
        cluster.set_exe(place, &fixed_release);
        cluster.set_env(place, FIXED, "true");
    });
    trial.until("the fixed release serves", || trial.serves()).await.unwrap();
    if cells.len() > UNATTENDED_CELLS_MAX {
        resume_all(&trial.nodes[0].admin).await;
    }
    for run in runs.iter_mut().filter(|run| run.verdict.is_ok()) {
        run.verdict = trial.until("the work runs once after the fix", || trial.has_run_once(run)).await;
    }
    let money = bank.finish().await;
    // A duplicate would arrive after the first run.
    for run in runs.iter_mut().filter(|run| run.verdict.is_ok()) {
        let once = trial.until("the work has run only once", || trial.has_run_once(run)).await;
        run.verdict = once.and(trial.has_bounded_deaths(run.cell));
    }

    for CellRun { cell, verdict, .. } in &runs {
        let verdict = verdict.as_ref().map_or_else(|failure| format!("FAILED: {failure}"), |()| "ok".to_owned());
        report(&format!("{cell:<36} deaths: {}  {verdict}", trial.deaths(*cell)));
    }
    money.expect("the money is exact");
    let hits: Vec<_> = cells.iter().flat_map(|cell| cell.trap(&trial.ledger).hits()).collect();
    assert!(trial.supervisor.dead().iter().all(|id| hits.contains(id)), "a node died without running a bug");
    let failed: Vec<_> = runs.iter().filter(|run| run.verdict.is_err()).map(|run| run.cell.to_string()).collect();
    assert!(failed.is_empty(), "E2E_CELLS={}", failed.join(","));
}

impl Trial {
    async fn start(cells: &[Cell], patience: Duration) -> Self {
        // The eviction of an idle object runs its `Drop`.
        let mut plan = Plan::new(&faulty()).env("ABIDE_PARTITIONS", "3").env("ABIDE_HANDLERS__IDLE", "1s");
        if cells.iter().any(|cell| !cell.is_fatal()) {
            plan = plan.env("ABIDE_HANDLERS__STUCK_AFTER", "1s");
        }
        let cluster = plan.start_at_once(NODES).await;
        let nodes = (0..NODES).map(|place| cluster.node(place));
        let nodes = nodes.map(|node| Listeners { ingress: node.ingress.clone(), admin: node.admin.clone() }).collect();
        let ledger = cluster.ledger();
        let supervisor = Supervisor::start(cluster, 2 * DEATHS_PER_CELL_MAX * cells.len());
        let trial = Self { supervisor, nodes, ledger, patience };
        for cell in cells.iter().filter(|cell| matches!(cell.place, Place::Migrate | Place::State | Place::Drop)) {
            trial.store_state(*cell).await;
        }
        trial
    }

    /// An edit leaves no object in memory, so the next request must load it.
    async fn store_state(&self, cell: Cell) {
        let path = format!("/services/{}/state/{}", cell.service(), cell.label());
        let body = json!({ "set": { "key": cell.label() } });
        let edit = self.nodes[0].admin.request(Method::PATCH, &path).body(body.to_string());
        self.until("the state is stored", || succeed(edit.clone())).await.unwrap();
    }

    /// The trap stays armed and its clients continue, so a hold must also last through the later cells.
    async fn provoke(&self, cell: Cell) -> CellRun {
        let trap = cell.trap(&self.ledger);
        // The first slow call waits, so that a busy test cannot miss its report.
        trap.arm(if cell.bug == Bug::Slow { Bug::Gate } else { cell.bug });
        let clients = StubbornClients::start(cell, &self.nodes);
        let verdict = tokio::select! {
            verdict = self.contains(cell) => verdict,
            failure = self.crash_loop(cell) => Err(failure),
        };
        let verdict =
            verdict.map_err(|failure| format!("{failure}; {} hits; {:?}", trap.hits().len(), clients.progress()));
        if verdict.is_err() {
            trap.disarm();
        }
        CellRun { cell, clients, verdict }
    }

    async fn contains(&self, cell: Cell) -> Result<(), String> {
        if cell.bug == Bug::OomKill && cell.place == Place::Drop {
            self.until("the object is loaded again", || self.reload_after_death(cell)).await?;
        }
        self.until("the culprit is named", || self.names(cell)).await?;
        cell.trap(&self.ledger).arm(cell.bug);
        self.until("healthy keys answer", || self.has_recovered(cell)).await
    }

    /// Only a second kill quarantines, and no client repeats a request that succeeded before the `Drop`.
    async fn reload_after_death(&self, cell: Cell) -> Result<(), String> {
        ensure(self.deaths(cell) > 0, || "no death".to_owned())?;
        let path = format!("/{}/{}/read", cell.service(), cell.label());
        match succeed(self.nodes[0].ingress.json(&path, "reload")).await {
            Err(failure) if !failure.contains(HELD) => Err(failure),
            _ => Ok(()),
        }
    }

    async fn crash_loop(&self, cell: Cell) -> String {
        loop {
            if let Err(failure) = self.has_bounded_deaths(cell) {
                return failure;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn names(&self, cell: Cell) -> Result<(), String> {
        let list: Value = succeed(self.nodes[0].admin.get("/holds")).await?.json();
        let service = cell.service();
        let key = cell.key().unwrap_or_default();
        let entries = |field: &str| {
            let all = list[field].as_array().unwrap().iter();
            all.filter(|entry| entry["service"] == service && entry["key"].as_str().unwrap_or_default() == key)
        };
        let is_listed = if cell.is_fatal() {
            entries("holds").any(|hold| hold["cause"] == "quarantined")
        } else {
            // A step may block by design, so it is never held.
            let is_held = cell.place == Place::Step || entries("holds").any(|hold| hold["cause"] == "stuck");
            is_held && entries("blocked").next().is_some()
        };
        ensure(is_listed, || "`/holds` lacks it".to_owned())?;
        let is_logged = self.supervisor.logs().lines().any(|line| line.contains(&service) && line.contains(&key));
        ensure(is_logged, || "the log lacks it".to_owned())
    }

    async fn has_recovered(&self, cell: Cell) -> Result<(), String> {
        let is_quiet = || {
            let dead = self.supervisor.dead();
            let is_dying = cell.is_fatal() && cell.trap(&self.ledger).hits().iter().any(|id| !dead.contains(id));
            ensure(!is_dying, || "a process has run the bug and still lives".to_owned())
        };
        is_quiet()?;
        self.serves().await?;
        // A faulty `Default` affects all keys of its type.
        if cell.key().is_some() && cell.place != Place::Default {
            let path = format!("/{}/healthy/{}", cell.service(), cell.handler());
            succeed(self.nodes[0].ingress.json(&path, "healthy")).await?;
        }
        is_quiet()
    }

    async fn serves(&self) -> Result<(), String> {
        try_join_all(self.nodes.iter().map(|node| succeed(node.admin.get("/ready")))).await?;
        let calls = self.nodes.iter().cycle().take(HEALTHY_KEYS).enumerate().map(|(number, node)| {
            let handler = if number % 2 == 0 { "push" } else { "push_in_flow" };
            succeed(node.ingress.json(&format!("/Tally/healthy{number}/{handler}"), 1))
        });
        try_join_all(calls).await.map(drop)
    }

    async fn has_run_once(&self, run: &CellRun) -> Result<(), String> {
        let cell = run.cell;
        let progress = run.clients.progress();
        ensure(progress.waiting == 0, || format!("{progress:?}"))?;
        // Reads commit nothing, so nodes may repeat them.
        if cell.place == Place::Index || cell.delivery == Delivery::Watch {
            return Ok(());
        }
        if cell.place == Place::Read {
            return ensure(ledger::read(&self.ledger, "read").contains(&cell.label()), || "no run".to_owned());
        }
        let repeats_max = if cell.delivery == Delivery::Call && cell.bug != Bug::Slow { progress.unknown } else { 0 };
        let commits = tally(&self.nodes[0].ingress, &cell.label()).await?.len();
        ensure((1..=1 + repeats_max).contains(&commits), || format!("{commits} commits; {progress:?}"))
    }

    fn deaths(&self, cell: Cell) -> usize {
        let hits = cell.trap(&self.ledger).hits();
        self.supervisor.dead().iter().filter(|id| hits.contains(id)).count()
    }

    fn has_bounded_deaths(&self, cell: Cell) -> Result<(), String> {
        let deaths_max = if cell.is_fatal() { DEATHS_PER_CELL_MAX } else { 0 };
        ensure(self.deaths(cell) <= deaths_max, || format!("more than {deaths_max} deaths"))
    }

    /// Like [`e2e::wait::until`], but returns the failure, so that the other cells still run.
    async fn until<T, F: Future<Output = Result<T, String>>>(
        &self,
        what: &str,
        probe: impl Fn() -> F,
    ) -> Result<T, String> {
        let begun = Instant::now();
        loop {
            match probe().await {
                Err(_) if begun.elapsed() < self.patience => tokio::time::sleep(POLL_INTERVAL).await,
                result => return result.map_err(|last| format!("waited too long until {what}: {last}")),
            }
        }
    }
}

fn ensure(condition: bool, failure: impl FnOnce() -> String) -> Result<(), String> {
    if condition { Ok(()) } else { Err(failure()) }
}
