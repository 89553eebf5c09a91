//! A closed loop that runs in short bursts, and keeps its connections between them.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use super::access::NodeAccess;
use super::args::{Args, Target};
use super::keys::Keys;
use super::line::{self, Call, Line};

const BURST_TIME_MIN: Duration = Duration::from_millis(25);
/// Requests of each caller in a burst. With fewer, a burst would only fill and drain the node's queues.
const BURST_REQUESTS_MIN: u64 = 4;

pub(crate) struct BurstLoad {
    callers: Vec<BurstCaller>,
}

struct BurstCaller {
    line: Line,
    keys: Keys,
    target: Target,
    /// Calls per request.
    batch: u64,
    /// Calls in the latest burst.
    calls: u64,
}

impl BurstLoad {
    pub(crate) async fn connect(listeners: &[SocketAddr], args: &Args) -> anyhow::Result<Self> {
        let lines = line::open_http1(listeners, args.outstanding, &NodeAccess::read(args)?).await?;
        let caller = |(number, line)| {
            let keys = Keys::new(args.keys, args.seed, number);
            BurstCaller { line, keys, target: args.target, batch: args.batch, calls: 0 }
        };
        Ok(Self { callers: (0..).zip(lines).map(caller).collect() })
    }

    /// Runs one burst on the current `LocalSet`, and returns its calls per second. Any failed call is an error.
    pub(crate) async fn run(&mut self) -> anyhow::Result<f64> {
        let begun = Instant::now();
        let mut running = JoinSet::new();
        for caller in self.callers.drain(..) {
            running.spawn_local(caller.run(begun + BURST_TIME_MIN));
        }
        self.callers = running.join_all().await.into_iter().collect::<anyhow::Result<_>>()?;
        let calls: u64 = self.callers.iter().map(|caller| caller.calls).sum();
        Ok(calls as f64 / begun.elapsed().as_secs_f64())
    }
}

impl BurstCaller {
    async fn run(mut self, until: Instant) -> anyhow::Result<Self> {
        self.calls = 0;
        while self.calls < BURST_REQUESTS_MIN * self.batch || Instant::now() < until {
            let call = |number: u64| Call { target: self.target, key: self.keys.next(), number: number.cast_signed() };
            let request: Vec<_> = (self.calls..self.calls + self.batch).map(call).collect();
            self.line.call_all(&request).await?;
            self.calls += self.batch;
        }
        Ok(self)
    }
}
