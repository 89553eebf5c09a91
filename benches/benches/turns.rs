//! Measures whole calls of one node through the in-process client: turns with and without `authorize`, and flows. It also
//! measures the cost of flows that wait in `cx.until`.
//!
//! Subtract the instructions of a run with `N` operations from one with `2 * N` to exclude startup:
//!
//! ```text
//! valgrind --tool=callgrind target/release/deps/turns-* --operations 8192 authorized
//! ```
//!
//! The budget of an authorized turn is 1.1 times the instructions of a plain one. A turn beside a waiter may take twice the
//! CPU time of a plain one, and waiters may take 1.2 times the memory of sleeping flows.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use abide::prelude::*;
use abide::{Config, Server};
use abide_snapshot::BackupKeyFile;
use benches::process::{self, Reading};
use clap::{Parser, ValueEnum};
use tokio::task::JoinSet;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Calls in flight, each on its own object. They share log entries, as under load.
const TOGETHER: u64 = 64;
/// Time until idle flows have left memory. It exceeds the default `suspend_after` of 30 s.
const REST_TIME: Duration = Duration::from_secs(45);
/// Longer than any run.
const WAIT_TIME: Duration = Duration::from_hours(24);

#[derive(Clone, Copy, Debug, ValueEnum)]
enum MeasuredCall {
    Plain,
    Authorized,
    /// A flow of three steps that changes its object.
    Flow,
    /// Like `Plain`, while a flow of the object waits for a false condition.
    BesideWaiter,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum MeasuredWait {
    Sleep,
    Until,
}

#[derive(Debug, Parser)]
struct Args {
    /// Run only this kind of call.
    only: Option<MeasuredCall>,
    /// Calls per kind.
    #[arg(long, default_value_t = 20_000)]
    operations: u64,
    /// Start one such flow per object instead of the calls, and print the memory.
    #[arg(long, conflicts_with = "only")]
    waits: Option<MeasuredWait>,
    /// Upload a continuous backup to a temporary folder, with encryption.
    #[arg(long)]
    backup: bool,
    /// Set `snapshot.compress_all`.
    #[arg(long, requires = "backup")]
    compress_all: bool,
    /// Passed by cargo.
    #[arg(long, hide = true)]
    bench: bool,
}

/// Defines a counter with these options, so that the two kinds differ in nothing else.
macro_rules! counter {
    ($name:ident $(, $($option:tt)+)?) => {
        #[object($($($option)+)?)]
        struct $name {
            owner: Option<String>,
            value: i64,
        }

        #[handlers]
        impl $name {
            fn add(&mut self, cx: &mut Turn, amount: i64) -> i64 {
                if self.owner.is_none() {
                    self.owner = cx.caller().map(str::to_owned);
                }
                self.value += amount;
                self.value
            }
        }
    };
}

counter!(Plain);
counter!(Owned, authorize = is_owner);

#[object]
struct SteppedCounter {
    value: i64,
}

#[handlers]
impl SteppedCounter {
    async fn add(&mut self, cx: &mut Flow, amount: i64) -> Result<i64, Terminal> {
        let mut sum = 0;
        for step in ["first", "second", "third"] {
            sum += cx.run(step, || async move { Ok(amount) }).await?;
        }
        self.value += sum;
        Ok(self.value)
    }
}

/// Has the fields and the turn of `Plain`.
#[object]
struct AwaitedCounter {
    owner: Option<String>,
    value: i64,
}

#[handlers]
impl AwaitedCounter {
    fn add(&mut self, cx: &mut Turn, amount: i64) -> i64 {
        if self.owner.is_none() {
            self.owner = cx.caller().map(str::to_owned);
        }
        self.value += amount;
        self.value
    }

    async fn sleep(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(WAIT_TIME).await
    }

    async fn await_debt(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.timeout(WAIT_TIME, cx.until(self, |counter| counter.value < 0)).await?
    }
}

fn is_owner(counter: &Owned, request: &AccessRequest) -> bool {
    counter.owner.is_none() || counter.owner.as_deref() == request.caller()
}

async fn add(client: Client, kind: MeasuredCall, key: String, times: u64) -> anyhow::Result<()> {
    if matches!(kind, MeasuredCall::BesideWaiter) {
        client.object::<AwaitedCounter>(&key).await_debt().send().await?;
    }
    for _ in 0..times {
        match kind {
            MeasuredCall::Plain => client.object::<Plain>(&key).add(1).await?,
            MeasuredCall::Authorized => client.object::<Owned>(&key).add(1).await?,
            MeasuredCall::Flow => client.object::<SteppedCounter>(&key).add(1).await?,
            MeasuredCall::BesideWaiter => client.object::<AwaitedCounter>(&key).add(1).await?,
        };
    }
    Ok(())
}

async fn start_waits(client: Client, wait: MeasuredWait, caller: u64, times: u64) -> anyhow::Result<()> {
    for number in 0..times {
        let key = format!("k{caller}-{number}");
        match wait {
            MeasuredWait::Sleep => client.object::<AwaitedCounter>(key).sleep().send().await?,
            MeasuredWait::Until => client.object::<AwaitedCounter>(key).await_debt().send().await?,
        };
    }
    Ok(())
}

async fn measure_waits(client: &Client, wait: MeasuredWait, times: u64) -> anyhow::Result<String> {
    let callers: JoinSet<_> = (0..TOGETHER).map(|caller| start_waits(client.clone(), wait, caller, times)).collect();
    callers.join_all().await.into_iter().collect::<anyhow::Result<()>>()?;
    tokio::time::sleep(REST_TIME).await;

    let resting_mib = process::anonymous_rss_bytes(std::process::id()) >> 20;
    let peak_mib = process::peak_rss_bytes(std::process::id()) >> 20;
    Ok(format!("{wait:?}: {resting_mib} MiB at rest, {peak_mib} MiB at the peak"))
}

async fn measure_calls(client: &Client, kind: MeasuredCall, times: u64) -> anyhow::Result<String> {
    let started = Instant::now();
    let cpu_before_us = Reading::of(std::process::id()).cpu_us();
    let callers: JoinSet<_> = (0..TOGETHER).map(|key| add(client.clone(), kind, format!("k{key}"), times)).collect();
    callers.join_all().await.into_iter().collect::<anyhow::Result<()>>()?;

    let calls = (times * TOGETHER) as f64;
    let elapsed_us = started.elapsed().as_secs_f64() * 1e6 / calls;
    let cpu_us = (Reading::of(std::process::id()).cpu_us() - cpu_before_us) as f64 / calls;
    Ok(format!("{kind:?}: {elapsed_us:.2} us, {cpu_us:.2} us of CPU time"))
}

#[expect(clippy::print_stdout, reason = "the report is what the program is for")]
#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let data = tempfile::tempdir()?;
    let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let mut config = Config { data: data.path().to_owned(), partitions: 1, ..Config::default() };
    config.ingress.addr = any_port;
    config.admin.addr = any_port;
    config.peer.addr = any_port;
    let store = tempfile::tempdir()?;
    if args.backup {
        config.snapshot.to = store.path().join("backup").display().to_string();
        config.snapshot.key = store.path().join("key");
        config.snapshot.window = Duration::from_hours(24);
        config.snapshot.compress_all = args.compress_all;
        BackupKeyFile::new(&config.snapshot.key).create()?;
    }
    let builder = Server::builder().bind::<Plain>().bind::<Owned>().bind::<SteppedCounter>().bind::<AwaitedCounter>();
    let node = builder.config(config).start().await?;
    let client = node.client().acting_as("ada", &[])?;

    let times = args.operations.div_ceil(TOGETHER);
    if let Some(wait) = args.waits {
        println!("{}", measure_waits(&client, wait, times).await?);
    } else {
        for kind in args.only.map_or_else(|| MeasuredCall::value_variants().to_vec(), |only| vec![only]) {
            println!("{}", measure_calls(&client, kind, times).await?);
        }
    }
    node.stop().await;
    Ok(())
}
