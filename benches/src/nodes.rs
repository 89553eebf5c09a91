//! A cluster of node processes under load.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use tempfile::TempDir;

use crate::load::report::Report;
use crate::node::{self, NodeProcess};
use crate::process::ThreadReading;
use crate::role::{self, Role};
use crate::scrape::Page;

/// Timeout for balancing leaders.
const PATIENCE: Duration = Duration::from_secs(180);
/// Time without a change after which the placement counts as final.
const SETTLE_TIME: Duration = Duration::from_secs(2);
const REPLICAS_MAX: usize = 3;

/// Nodes with fresh data folders. Dropping them kills the processes and deletes the folders.
pub(crate) struct Nodes {
    pub(crate) processes: Vec<NodeProcess>,
    _data: TempDir,
}

impl Nodes {
    /// Starts `count` nodes of a benchmark `program`, and waits until their leaderships are spread.
    pub(crate) fn start(program: &Path, count: usize, partitions: u32, settings: &[String]) -> anyhow::Result<Self> {
        Self::start_role(Role::Node, program, count, partitions, settings)
    }

    /// Like [`Nodes::start`], with the handlers of `role`.
    pub(crate) fn start_role(
        role: Role,
        program: &Path,
        count: usize,
        partitions: u32,
        settings: &[String],
    ) -> anyhow::Result<Self> {
        let data = tempfile::Builder::new().prefix("bench-nodes-").tempdir_in(role::scratch()?)?;
        let mut processes: Vec<NodeProcess> = Vec::new();
        for number in 0..count {
            let join = processes.first().map(|first| format!("--join={}", first.peer));
            let more: Vec<String> = settings.iter().cloned().chain(join).collect();
            let flags = node::flags(&data.path().join(format!("n{number}")), partitions, &more);
            processes.push(NodeProcess::start_command(role.command_of(program), &flags)?);
        }
        let nodes = Self { processes, _data: data };
        nodes.wait_until_spread(partitions)?;
        Ok(nodes)
    }

    pub(crate) fn pids(&self) -> impl Iterator<Item = u32> {
        self.processes.iter().map(NodeProcess::pid)
    }

    pub(crate) fn threads(&self) -> impl Iterator<Item = ThreadReading> {
        self.pids().flat_map(ThreadReading::all)
    }

    /// Waits until every group has its voters and a lasting leader, and no node exceeds its share by more than one.
    fn wait_until_spread(&self, partitions: u32) -> anyhow::Result<()> {
        let until = Instant::now() + PATIENCE;
        let groups = f64::from(partitions + 1);
        let share = (groups / self.processes.len() as f64).ceil() + 1.0;
        let voters = groups * self.processes.len().min(REPLICAS_MAX) as f64;
        let mut earlier = Vec::new();
        let mut changed = Instant::now();
        loop {
            let pages =
                self.processes.iter().map(|node| Page::fetch(node.admin)).collect::<anyhow::Result<Vec<_>>>()?;
            let leads: Vec<f64> = pages.iter().map(|page| page.value("abide_partition_leader")).collect();
            if leads != earlier || pages.iter().any(|page| page.value("abide_partition_voters") < voters) {
                earlier.clone_from(&leads);
                changed = Instant::now();
            }
            let is_spread =
                (leads.iter().sum::<f64>() - groups).abs() < 0.5 && leads.iter().all(|count| *count <= share);
            if is_spread && (pages.len() == 1 || changed.elapsed() >= SETTLE_TIME) {
                return Ok(());
            }
            if Instant::now() > until {
                bail!("leaders are not spread: {leads:?}");
            }
            std::thread::sleep(Duration::from_millis(250));
        }
    }

    /// Like [`Nodes::load`], but fails if a call has failed.
    pub(crate) fn load_without_errors(&self, flags: &[String]) -> anyhow::Result<Report> {
        let report = self.load(flags)?;
        match &report.first_error {
            Some(error) => bail!("a call failed: {error}"),
            None => Ok(report),
        }
    }

    /// Runs the load generator with `flags` against all nodes. The report's CPU times are sums over the nodes.
    pub(crate) fn load(&self, flags: &[String]) -> anyhow::Result<Report> {
        let (first, others) = self.processes.split_first().context("a cluster needs a node")?;
        let mut command = Role::Load.command()?;
        command.args(flags).args([format!("--to={}", first.ingress), format!("--admin={}", first.admin)]);
        command.arg(format!("--pid={}", first.pid()));
        for other in others {
            command.args([format!("--also={}", other.ingress), format!("--also-pid={}", other.pid())]);
        }
        let output = command.stderr(Stdio::inherit()).output().context("running the load generator")?;
        if !output.status.success() {
            bail!("the load generator ended with {}", output.status);
        }
        Ok(serde_json::from_slice(&output.stdout)?)
    }
}
