//! Measures long queues: messages for one key, and timers due in the same second.
//!
//! The benchmark fills a queue, kills and restarts the node, releases the queue, and kills the node again while it
//! drains. It reports the latency of unrelated calls, which arrive at a steady rate. Every queued item must run exactly
//! once.

use std::cell::Cell;
use std::io::Write as _;
use std::net::SocketAddr;
use std::process::{Child, Stdio};
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, bail};
use clap::Parser;
use tokio::task::LocalSet;

use crate::load::http1::Connection;
use crate::load::report::Report;
use crate::node::{self, NodeProcess};
use crate::process;
use crate::role::{self, Role};

/// Callers that fill a queue.
const FILLERS: u64 = 256;
/// Rate of unrelated calls.
const OTHERS_PER_SECOND: u32 = 500;
/// Objects that the timers call.
const TIMED_KEYS: u64 = 1_000;
/// Work that is unfinished after this timeout counts as lost.
const PATIENCE: Duration = Duration::from_secs(600);

/// The table header. Latencies are those of unrelated calls.
const HEAD: &str = "| queue | filled /s | while it waits: p50 ms | p99 ms | start after a kill ms | once it sets off: p50 ms | p99 ms \
                    | worst ms | start in the middle ms | until it is empty: p99 ms | worst ms | carried out /s | peak MiB |";

/// Measures long queues.
#[derive(Clone, Debug, Parser)]
#[command(name = "bench-queues")]
struct Args {
    /// Messages queued for one key. A mailbox holds 100,000. Use 0 to skip this part.
    #[arg(long, default_value_t = 99_000)]
    messages: u64,
    /// Timers that are due in the same second.
    #[arg(long, default_value_t = 1_000_000)]
    timers: u64,
    /// Seconds that a queue drains before the process is killed.
    #[arg(long, default_value_t = 2.0)]
    kill_after: f64,
    /// Node settings after `--`.
    #[arg(last = true)]
    node: Vec<String>,
}

pub fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let folder = tempfile::Builder::new().prefix("bench-queues-").tempdir_in(role::scratch()?)?;
    let bench = Bench { flags: node::flags(&folder.path().join("node"), 8, &args.node), args };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, async {
        say(HEAD)?;
        say(&format!("|{}", "---|".repeat(13)))?;
        if bench.args.messages > 0 {
            bench.messages().await?;
        }
        bench.timers().await
    })
}

fn say(line: &str) -> anyhow::Result<()> {
    Ok(writeln!(std::io::stdout(), "{line}")?)
}

struct Bench {
    args: Args,
    flags: Vec<String>,
}

impl Bench {
    /// Measures messages blocked by a flow that holds their key.
    async fn messages(&self) -> anyhow::Result<()> {
        let count = self.args.messages;
        let node = NodeProcess::start(&self.flags)?;
        let (_, answer) = ask(node.ingress, "POST", "/Gate/g/shut/send", "").await?;
        let flow: serde_json::Value = serde_json::from_str(&answer)?;
        let flow = flow["invocationId"].as_str().context("a message has an invocation")?.to_owned();
        let rate = fill(node.ingress, count, |_| "/Gate/g/pass/send".into(), "").await?;
        let open = async |node: &NodeProcess| {
            let (status, answer) = ask(node.admin, "PATCH", &format!("/invocations/{flow}/cancel"), "").await?;
            if status >= 300 {
                bail!("the flow was not cancelled: {status} {answer}");
            }
            Ok(())
        };
        let passed = async |node: &NodeProcess| read(node.ingress, "/Gate/g/passed").await;
        self.measure(&format!("{count} messages for one key"), count, rate, node, open, passed).await
    }

    async fn timers(&self) -> anyhow::Result<()> {
        let count = self.args.timers;
        let node = NodeProcess::start(&self.flags)?;
        // Estimate the fill rate from a sample, so that all timers exist before they are due.
        let sample = (count / 20).max(1);
        let hour = |number| format!("/Counter/sample{}/add/send?delay=1h", number % TIMED_KEYS);
        let rate = fill(node.ingress, sample, hour, "1").await?;
        let due = SystemTime::now() + Duration::from_secs_f64(2.0 * count as f64 / rate + 10.0);
        let path = move |number| {
            let left = due.duration_since(SystemTime::now()).unwrap_or_default();
            format!("/Counter/t{}/add/send?delay={}ms", number % TIMED_KEYS, left.as_millis())
        };
        let rate = fill(node.ingress, count, path, "1").await?;
        due.duration_since(SystemTime::now()).context("the timers were due before all were there")?;
        let wait = async |_: &NodeProcess| {
            let left = due.duration_since(SystemTime::now()).unwrap_or_default();
            tokio::time::sleep(left).await;
            Ok(())
        };
        let done = async |node: &NodeProcess| {
            let mut done = 0;
            for key in 0..TIMED_KEYS {
                done += read(node.ingress, &format!("/Counter/t{key}/get")).await?;
            }
            Ok(done)
        };
        self.measure(&format!("{count} timers of one second"), count, rate, node, wait, done).await
    }

    /// `set_off` releases the full queue, and `done` counts the completed items.
    async fn measure(
        &self,
        name: &str,
        count: u64,
        rate: f64,
        node: NodeProcess,
        set_off: impl AsyncFn(&NodeProcess) -> anyhow::Result<()>,
        done: impl AsyncFn(&NodeProcess) -> anyhow::Result<u64>,
    ) -> anyhow::Result<()> {
        let waiting = others(&node, 3.0)?.report()?;
        let mut peak = process::peak_rss_bytes(node.pid());
        drop(node);
        let node = NodeProcess::start(&self.flags)?;
        let start = node.start;
        // Load the unrelated objects into memory first.
        others(&node, 3.0)?.report()?;
        set_off(&node).await?;
        let begun = Instant::now();
        let off = others(&node, self.args.kill_after)?.report()?;
        peak = peak.max(process::peak_rss_bytes(node.pid()));
        let early = done(&node).await?;
        drop(node);
        let node = NodeProcess::start(&self.flags)?;
        let middle = node.start;
        let rest = others(&node, 5.0)?;
        let mut carried_out = done(&node).await?;
        if carried_out < early {
            bail!("{early} were carried out before the process was killed, and {carried_out} after it");
        }
        while carried_out < count {
            if begun.elapsed() > PATIENCE {
                bail!("{carried_out} of {count} were carried out after {PATIENCE:?}");
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
            carried_out = done(&node).await?;
        }
        let took = begun.elapsed();
        let rest = rest.report()?;
        // Give duplicates time to appear.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let carried_out = done(&node).await?;
        if carried_out != count {
            bail!("{carried_out} of {count} were carried out");
        }
        peak = peak.max(process::peak_rss_bytes(node.pid()));
        let ms = |us: f64| format!("{:.1}", us / 1e3);
        say(&format!(
            "| {name} | {rate:.0} | {} | {} | {} | {} | {} | {} | {} | {} | {} | {:.0} | {} |",
            ms(waiting.latency_us.p50),
            ms(waiting.latency_us.p99),
            start.as_millis(),
            ms(off.latency_us.p50),
            ms(off.latency_us.p99),
            ms(off.latency_us.max),
            middle.as_millis(),
            ms(rest.latency_us.p99),
            ms(rest.latency_us.max),
            count as f64 / took.as_secs_f64(),
            peak >> 20,
        ))?;
        eprintln!("{early} were carried out before the second kill; all took {took:?}");
        Ok(())
    }
}

/// Sends `count` messages and returns the rate per second.
async fn fill(
    to: SocketAddr,
    count: u64,
    path: impl Fn(u64) -> String + Clone + 'static,
    body: &'static str,
) -> anyhow::Result<f64> {
    let begun = Instant::now();
    let next = Rc::new(Cell::new(0));
    let mut fillers = Vec::new();
    for _ in 0..FILLERS {
        let next = Rc::clone(&next);
        let path = path.clone();
        fillers.push(tokio::task::spawn_local(async move {
            let mut connection = Connection::open(to).await?;
            while next.get() < count {
                let (status, answer) = connection.post(&path(next.replace(next.get() + 1)), body).await?;
                if status != 202 {
                    bail!("a message was not accepted: {status} {}", String::from_utf8_lossy(answer));
                }
            }
            anyhow::Ok(())
        }));
    }
    for filler in fillers {
        filler.await??;
    }
    Ok(count as f64 / begun.elapsed().as_secs_f64())
}

async fn ask(to: SocketAddr, method: &str, path: &str, body: &str) -> anyhow::Result<(u16, String)> {
    let mut connection = Connection::open(to).await?;
    let (status, answer) = connection.ask(method, path, body).await?;
    Ok((status, String::from_utf8_lossy(answer).into_owned()))
}

async fn read(to: SocketAddr, path: &str) -> anyhow::Result<u64> {
    let (status, answer) = ask(to, "POST", path, "").await?;
    if status != 200 {
        bail!("{path} was answered {status} {answer}");
    }
    answer.trim().parse().context("the answer is not a number")
}

/// A process that makes unrelated calls at a steady rate.
struct Others(Child);

fn others(node: &NodeProcess, seconds: f64) -> anyhow::Result<Others> {
    let mut command = Role::Load.command()?;
    command.args(["--target", "add", "--outstanding", "64", "--warmup", "0", "--keys", "1000"]);
    command.args(["--rate", &OTHERS_PER_SECOND.to_string(), "--seconds", &seconds.to_string()]);
    command.args(["--to", &node.ingress.to_string(), "--admin", &node.admin.to_string()]);
    command.args(["--pid", &node.pid().to_string()]);
    Ok(Others(command.stdout(Stdio::piped()).spawn().context("running the load generator")?))
}

impl Others {
    fn report(self) -> anyhow::Result<Report> {
        let output = self.0.wait_with_output()?;
        if !output.status.success() {
            bail!("the load generator ended with {}", output.status);
        }
        let report: Report = serde_json::from_slice(&output.stdout)?;
        match report.first_error {
            Some(error) => bail!("a call failed: {error}"),
            None => Ok(report),
        }
    }
}
