//! Three nodes with accounts, under closed loops of callers.

use std::rc::Rc;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use abide::client::last_part_key;
use abide_model::id::{PartitionId, PartitionKey};
use anyhow::ensure;
use tokio::task::JoinSet;

use super::{LoadFigures, TransactionArgs};
use crate::cost::median;
use crate::indexes::PARTITIONS;
use crate::load::http1::Connection;
use crate::load::keys::Keys;
use crate::nodes::Nodes;
use crate::role::Role;
use crate::scrape::Page;

const NODES: usize = 3;
/// The callers that visit all accounts.
const SWEEPERS: usize = 96;
const DEPOSIT_TIMEOUT: Duration = Duration::from_secs(60);

static FEE_ACCOUNT: LazyLock<String> = LazyLock::new(|| last_part_key("fees"));

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BankRequest {
    Turn,
    /// A turn withdraws, and sends the deposit.
    Send,
    Transaction,
    /// The payee is always the first account in key order. This is the worst case, because it waits for each payer.
    BusyTransaction,
    /// The payee is always [`FEE_ACCOUNT`], which is the last part.
    BusyLastTransaction,
}

pub(super) struct BankFigures {
    pub(super) load: LoadFigures,
    /// Syncs of the log, as the mean of the nodes.
    pub(super) syncs_per_call: f64,
}

pub(super) struct BankCluster {
    nodes: Nodes,
    /// In key order.
    accounts: Rc<[String]>,
    load_time: Duration,
}

impl BankCluster {
    /// Starts the nodes and opens all accounts.
    pub(super) async fn start(args: &TransactionArgs) -> anyhow::Result<Self> {
        let nodes = Nodes::start_role(Role::Accounts, &std::env::current_exe()?, NODES, PARTITIONS, &args.node)?;
        let mut accounts: Vec<_> = (0..args.accounts).map(|number| format!("k{number}")).collect();
        accounts.push(FEE_ACCOUNT.clone());
        accounts.sort_by_key(|key| PartitionKey::of(key));
        let bank = Self { nodes, accounts: accounts.into(), load_time: Duration::from_secs(args.seconds) };
        bank.sum_all("add", "0").await?;
        Ok(bank)
    }

    pub(super) async fn measure(&self, request: BankRequest, callers: u16) -> anyhow::Result<BankFigures> {
        let connections = self.connect(callers.into()).await?;
        let syncs_before = self.mean_syncs()?;
        let start = Instant::now();
        let until = start + self.load_time;
        let mut loops = JoinSet::new();
        for (caller, mut connection) in (0..).zip(connections) {
            let accounts = Rc::clone(&self.accounts);
            loops.spawn_local(async move {
                let mut keys = Keys::new(accounts.len() as u64, 1, caller);
                let mut latencies_us = Vec::new();
                while Instant::now() < until {
                    let sent = Instant::now();
                    request.submit(&mut connection, &accounts, &mut keys).await?;
                    latencies_us.push(sent.elapsed().as_secs_f64() * 1e6);
                }
                anyhow::Ok(latencies_us)
            });
        }
        let latencies_us = loops.join_all().await.into_iter().collect::<anyhow::Result<Vec<_>>>()?.concat();
        // The time ends before the pass that finds all deposits, which favours messages by at most one pass.
        let mut elapsed = start.elapsed();
        while self.sum_all("balance", "").await? != 0 {
            ensure!(request == BankRequest::Send && until.elapsed() < DEPOSIT_TIMEOUT, "the total has changed");
            elapsed = start.elapsed();
        }
        let calls = latencies_us.len() as f64;
        let load = LoadFigures { median_us: median(latencies_us), per_second: calls / elapsed.as_secs_f64() };
        Ok(BankFigures { load, syncs_per_call: (self.mean_syncs()? - syncs_before) / calls })
    }

    fn mean_syncs(&self) -> anyhow::Result<f64> {
        let mut syncs = 0.0;
        for node in &self.nodes.processes {
            syncs += Page::fetch(node.admin)?.value("abide_log_fsync_seconds_count");
        }
        Ok(syncs / NODES as f64)
    }

    /// Calls `handler` of every account, and returns the sum of the results.
    async fn sum_all(&self, handler: &'static str, body: &'static str) -> anyhow::Result<i64> {
        let mut sweepers = JoinSet::new();
        for (first, mut connection) in self.connect(SWEEPERS).await?.into_iter().enumerate() {
            let accounts = Rc::clone(&self.accounts);
            sweepers.spawn_local(async move {
                let mut sum = 0_i64;
                for key in accounts.iter().skip(first).step_by(SWEEPERS) {
                    sum += connection.call(&format!("/Account/{key}/{handler}"), body).await?.parse::<i64>()?;
                }
                anyhow::Ok(sum)
            });
        }
        sweepers.join_all().await.into_iter().sum()
    }

    async fn connect(&self, count: usize) -> anyhow::Result<Vec<Connection>> {
        let mut connections = Vec::new();
        for node in self.nodes.processes.iter().cycle().take(count) {
            connections.push(Connection::open(node.ingress).await?);
        }
        Ok(connections)
    }
}

impl BankRequest {
    async fn submit(self, connection: &mut Connection, accounts: &[String], keys: &mut Keys) -> anyhow::Result<()> {
        let partition = |key: &str| PartitionId::of(PartitionKey::of(key), PARTITIONS);
        let payee = match self {
            Self::BusyTransaction => &accounts[0],
            Self::BusyLastTransaction => &*FEE_ACCOUNT,
            Self::Turn | Self::Send | Self::Transaction => &accounts[keys.next() as usize],
        };
        let mut payer = payee;
        while partition(payer) == partition(payee) {
            payer = &accounts[keys.next() as usize];
        }
        let part = |key, amount| format!(r#"{{"service":"Account","key":"{key}","handler":"add","input":{amount}}}"#);
        match self {
            Self::Turn => connection.call(&format!("/Account/{payee}/add"), "0").await?,
            Self::Send => connection.call(&format!("/Account/{payer}/pay"), &format!("\"{payee}\"")).await?,
            Self::Transaction | Self::BusyTransaction | Self::BusyLastTransaction => {
                connection.call("/abide.transaction/run", &format!("[{},{}]", part(payer, -1), part(payee, 1))).await?
            }
        };
        Ok(())
    }
}
