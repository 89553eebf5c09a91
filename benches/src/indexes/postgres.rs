//! Measures a feed and its projection into Postgres, with the orders and nodes of the benchmark of indexes.

mod database;
mod fill;
mod first_pass;
mod lag;

use anyhow::ensure;
use clap::{Parser, ValueEnum, value_parser};
use tokio::task::LocalSet;

use self::database::BenchDatabase;
use super::subject::{KeyedCall, SubjectNode};
use super::turns::{FEW_OBJECTS, compare};
use super::{Args, print_header, print_row};
use crate::load::http1::Connection;
use crate::role::Role;

/// Prints each measurement of a projection beside its baseline.
#[derive(Debug, Parser)]
#[command(name = "bench-postgres")]
struct PostgresArgs {
    /// The connection string of a database that accepts connections without TLS. The run creates its own schema there,
    /// and drops it at the end.
    #[arg(long)]
    database: String,
    /// Objects of the first pass. With several numbers, the memory of each pass is compared with that of the first.
    #[arg(long, value_delimiter = ',', default_value = "1000000", value_parser = value_parser!(u64).range(1..))]
    objects: Vec<u64>,
    /// The measurements to run.
    #[arg(long, value_delimiter = ',', value_enum, default_value = "feed,pass,lag")]
    only: Vec<PostgresMeasurement>,
    /// Rounds of turns per node in `feed`.
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u64).range(1..))]
    rounds: u64,
    /// Seconds of each load in `lag`.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u64).range(1..))]
    seconds: u64,
    /// Seconds to wait for a checkpoint after writing. Keep it above `storage.checkpoint_interval`.
    #[arg(long, default_value_t = 12)]
    settle: u64,
    /// Node settings after `--`.
    #[arg(last = true)]
    node: Vec<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum PostgresMeasurement {
    /// The CPU time of a turn with a feed.
    Feed,
    /// The rate and the memory of a first pass, including the creation of its feed.
    Pass,
    /// The time until a change is visible in Postgres, at half the node's top rate.
    Lag,
}

pub(crate) fn main() -> anyhow::Result<()> {
    let args = PostgresArgs::parse();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, async {
        let database = BenchDatabase::connect(&args.database).await?;
        let measured = run(args, &database).await;
        measured.and(database.clear().await)
    })
}

async fn run(args: PostgresArgs, database: &BenchDatabase) -> anyhow::Result<()> {
    let PostgresArgs { objects, only, rounds, seconds, settle, node, .. } = args;
    let args = Args { rounds, seconds, settle, node, ..Args::parse_from(["defaults"]) };
    print_header()?;
    for measurement in only {
        match measurement {
            PostgresMeasurement::Feed => measure_feed(&args).await?,
            PostgresMeasurement::Pass => first_pass::measure(&objects, database, &args).await?,
            PostgresMeasurement::Lag => lag::measure(database, &args).await?,
        }
    }
    Ok(())
}

async fn measure_feed(args: &Args) -> anyhow::Result<()> {
    let fed = SubjectNode::with_orders(Role::PlainOrders, FEW_OBJECTS, args).await?;
    let mut admin = Connection::open(fed.process.admin).await?;
    let (status, answer) = admin.ask("PUT", "/feeds/Order", "").await?;
    ensure!(status < 300, "the feed was refused: {}", String::from_utf8_lossy(answer));
    let plain = SubjectNode::with_orders(Role::PlainOrders, FEW_OBJECTS, args).await?;
    args.wait_for_checkpoint().await;
    let [fed, plain] = compare([&fed, &plain], KeyedCall::VISIT, FEW_OBJECTS, args).await?;
    print_row(&format!("CPU of a turn with a feed, among {FEW_OBJECTS} objects, µs"), fed, "no feed", plain)
}
