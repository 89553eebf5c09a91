//! Measures transfers between two accounts as transactions, as messages, and in Postgres.

pub(crate) mod app;
mod bank;
mod postgres;

use std::path::PathBuf;

use clap::{Parser, ValueEnum, value_parser};
use tokio::task::LocalSet;

use self::bank::{BankCluster, BankRequest};
use self::postgres::ScratchPostgres;
use crate::indexes::{self, print_header, print_row};

/// Enough callers to keep one account busy.
const BUSY_CALLERS: u16 = 16;
/// Callers of a busy account in either place of the key order. As the last part, it commits for many of them at once.
const KEY_ORDER_CALLERS: u16 = 64;

/// Prints each measurement of transactions on three nodes beside its baselines.
#[derive(Debug, Parser)]
#[command(name = "bench-transactions")]
struct TransactionArgs {
    /// Accounts. The two of a transfer are always in different partitions.
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u32).range(20..))]
    accounts: u32,
    /// Seconds of each load.
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u64).range(1..))]
    seconds: u64,
    /// Concurrent callers of the nodes, for the throughput over all accounts.
    #[arg(long, default_value_t = 256, value_parser = value_parser!(u16).range(1..=1_000))]
    callers: u16,
    /// Concurrent connections to Postgres, for the same throughput.
    #[arg(long, default_value_t = 64, value_parser = value_parser!(u16).range(1..=1_000))]
    connections: u16,
    /// The temporary servers to compare with, or none if the flag has no value. They need `initdb` and `pgbench`.
    #[arg(long, num_args = 0.., value_delimiter = ',', value_enum, default_value = "single,quorum")]
    postgres: Vec<PostgresSetup>,
    /// The `bench-node` of another build. The run then compares the CPU time of a plain turn, on single nodes.
    #[arg(long)]
    against: Option<PathBuf>,
    /// Rounds of turns per build in that comparison.
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u64).range(1..))]
    rounds: u64,
    /// Node settings after `--`.
    #[arg(last = true)]
    node: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum PostgresSetup {
    /// One server that syncs each commit.
    Single,
    /// A commit also waits for one of two standbys, so it has as many copies as on three nodes.
    Quorum,
}

#[derive(Clone, Copy)]
struct LoadFigures {
    median_us: f64,
    per_second: f64,
}

struct TransferFigures {
    one_caller: LoadFigures,
    all_accounts: LoadFigures,
    busy_account: LoadFigures,
}

pub fn main() -> anyhow::Result<()> {
    let args = TransactionArgs::parse();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, run(&args))
}

async fn run(args: &TransactionArgs) -> anyhow::Result<()> {
    print_header()?;
    let own = measure_nodes(args).await?;
    if let Some(program) = &args.against {
        indexes::compare_plain_turns(program, args.rounds, &args.node).await?;
    }
    for setup in &args.postgres {
        let name = match setup {
            PostgresSetup::Single => "Postgres",
            PostgresSetup::Quorum => "Postgres with two standbys",
        };
        own.print_beside(&ScratchPostgres::start(*setup, args)?.measure(args)?, [name; 3], args)?;
    }
    Ok(())
}

async fn measure_nodes(args: &TransactionArgs) -> anyhow::Result<TransferFigures> {
    let bank = BankCluster::start(args).await?;
    let turns = bank.measure(BankRequest::Turn, 1).await?.load;
    let own = TransferFigures {
        one_caller: bank.measure(BankRequest::Transaction, 1).await?.load,
        busy_account: bank.measure(BankRequest::BusyTransaction, BUSY_CALLERS).await?.load,
        all_accounts: bank.measure(BankRequest::Transaction, args.callers).await?.load,
    };
    let sends = bank.measure(BankRequest::Send, args.callers).await?.load;
    let baselines = TransferFigures { one_caller: turns, all_accounts: sends, busy_account: turns };
    own.print_beside(&baselines, ["a turn", "transfers by `send`", "one caller's turns"], args)?;
    compare_key_orders(&bank).await?;
    Ok(own)
}

async fn compare_key_orders(bank: &BankCluster) -> anyhow::Result<()> {
    let first = bank.measure(BankRequest::BusyTransaction, KEY_ORDER_CALLERS).await?;
    let last = bank.measure(BankRequest::BusyLastTransaction, KEY_ORDER_CALLERS).await?;

    let baseline = "an account that is the first part";
    let rate = format!("transactions/s of {KEY_ORDER_CALLERS} callers on one account with `last_part_key`");
    print_row(&rate, last.load.per_second, baseline, first.load.per_second)?;
    print_row("syncs of a node per 100 of them", 100.0 * last.syncs_per_call, baseline, 100.0 * first.syncs_per_call)
}

impl TransferFigures {
    fn print_beside(&self, other: &Self, names: [&str; 3], args: &TransactionArgs) -> anyhow::Result<()> {
        let latency = "median latency of a transaction with one caller, µs";
        print_row(latency, self.one_caller.median_us, names[0], other.one_caller.median_us)?;
        let spread = format!("transactions/s over {} accounts", args.accounts);
        print_row(&spread, self.all_accounts.per_second, names[1], other.all_accounts.per_second)?;
        let busy = "transactions/s of one busy account";
        print_row(busy, self.busy_account.per_second, names[2], other.busy_account.per_second)
    }
}
