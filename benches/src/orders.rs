//! The load generator of `orders.sh`, `reference.sh orders` and `soak.sh`.

mod caller;
mod ledger;
mod tally;

use std::cell::{OnceCell, RefCell};
use std::io::Write as _;
use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use clap::Parser;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{sleep, sleep_until, timeout_at};

use crate::load::keys::Keys;
use crate::load::pace::{self, Due};
use caller::{OrderCall, OrderCaller};
use ledger::OrderLedger;
use tally::PeriodTally;

/// Time after the last window in which an open loop may catch up.
const DRAIN_TIME: Duration = Duration::from_secs(2);
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(10);
/// Orders that are read back after the load.
const READS_MAX: usize = 1_000;

/// Calls the orders of a new cluster, and fails if a result is wrong.
///
/// It prints `started`, a line of JSON per window, and after its checks one for the whole load.
#[derive(Parser)]
#[command(name = "bench-orders")]
struct OrdersArgs {
    /// Ingress address of a node. May be repeated.
    #[arg(long, required = true)]
    to: Vec<SocketAddr>,
    /// Number of orders, chosen uniformly at random.
    #[arg(long, default_value = "200000")]
    orders: NonZeroUsize,
    /// Lines of about 200 bytes in each order.
    #[arg(long, default_value_t = 20)]
    lines: u64,
    /// Do not create the orders before the load.
    #[arg(long)]
    no_fill: bool,
    /// The handler to call.
    #[arg(long, default_value = "change")]
    handler: String,
    /// Connections. In an open loop, further calls wait and the wait counts as latency.
    #[arg(long, default_value = "64")]
    callers: NonZeroUsize,
    /// Open loop: calls per second, evenly spaced. Without it the loop is closed.
    #[arg(long)]
    rate: Option<NonZeroU32>,
    /// Open loop: calls that are due at the same time.
    #[arg(long, default_value = "1")]
    burst: NonZeroU32,
    /// Seconds per window.
    #[arg(long, default_value = "10")]
    window: NonZeroU32,
    /// Number of windows.
    #[arg(long, default_value = "60")]
    windows: NonZeroU32,
}

/// State shared by the callers, which run on one thread.
struct OrdersLoad {
    args: OrdersArgs,
    random: RefCell<Keys>,
    ledgers: RefCell<Vec<OrderLedger>>,
    window: RefCell<PeriodTally>,
    due: Due,
    first_error: OnceCell<()>,
}

pub fn main() -> anyhow::Result<()> {
    let args = OrdersArgs::parse();
    let load = Rc::new(OrdersLoad {
        random: RefCell::new(Keys::new(u64::MAX, 1, 0)),
        ledgers: RefCell::new(vec![OrderLedger::default(); args.orders.get()]),
        window: RefCell::new(PeriodTally::new()?),
        due: Due::default(),
        first_error: OnceCell::new(),
        args,
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, load.run())
}

async fn join(mut tasks: JoinSet<anyhow::Result<()>>) -> anyhow::Result<()> {
    while let Some(result) = tasks.join_next().await {
        result??;
    }
    Ok(())
}

impl OrdersLoad {
    async fn run(self: Rc<Self>) -> anyhow::Result<()> {
        if !self.args.no_fill {
            self.visit((0..self.args.orders.get()).collect(), Self::fill).await.context("creating the orders")?;
        }
        let callers = self.connect().await?;
        writeln!(std::io::stdout(), "started")?;
        let length = self.end_of_window(self.args.windows.get());
        let start = Instant::now();
        let end = start + length;
        if let Some(rate) = self.args.rate {
            let burst = self.args.burst.get();
            let times = pace::metronome(f64::from(rate.get()) / f64::from(burst), start, end);
            tokio::task::spawn_local(self.due.clone().fill_in_bursts(times, burst));
        }
        let mut tasks = JoinSet::new();
        for caller in callers {
            tasks.spawn_local(Rc::clone(&self).call_until(caller, end));
        }
        let (mut total, ()) = tokio::try_join!(self.print_windows(start), join(tasks))?;
        total.add(&self.window.borrow())?;
        self.due.take().iter().for_each(|unsent| total.fail(unsent.elapsed()));
        // The script samples the nodes after the last window, and must not count the checks.
        sleep_until((end + DRAIN_TIME).into()).await;
        self.check_repetition().await?;
        self.visit(self.orders_to_read(), Self::read_back).await?;
        total.print(Duration::ZERO, length)
    }

    fn end_of_window(&self, number: u32) -> Duration {
        Duration::from_secs(self.args.window.get().into()) * number
    }

    /// Returns the sum of the windows.
    async fn print_windows(&self, start: Instant) -> anyhow::Result<PeriodTally> {
        let mut total = PeriodTally::new()?;
        let mut opened = Duration::ZERO;
        for number in 1..=self.args.windows.get() {
            sleep_until((start + self.end_of_window(number)).into()).await;
            let window = self.window.replace(PeriodTally::new()?);
            let closed = start.elapsed();
            window.print(opened, closed)?;
            total.add(&window)?;
            opened = closed;
        }
        Ok(total)
    }

    async fn connect(&self) -> anyhow::Result<Vec<OrderCaller>> {
        let mut callers = Vec::new();
        for ingress in self.args.to.iter().cycle().take(self.args.callers.get()) {
            callers.push(OrderCaller::open(*ingress).await?);
        }
        Ok(callers)
    }

    /// Runs `action` once for each of the `orders`, with all callers.
    async fn visit(
        self: &Rc<Self>,
        orders: Vec<usize>,
        action: impl AsyncFn(&Self, &mut OrderCaller, usize) -> anyhow::Result<()> + Copy + 'static,
    ) -> anyhow::Result<()> {
        let orders = Rc::new(RefCell::new(orders));
        let mut tasks = JoinSet::new();
        for mut caller in self.connect().await? {
            let (load, orders) = (Rc::clone(self), Rc::clone(&orders));
            let next = move || orders.borrow_mut().pop();
            tasks.spawn_local(async move {
                while let Some(order) = next() {
                    action(&load, &mut caller, order).await.with_context(|| format!("order {order}"))?;
                }
                Ok(())
            });
        }
        join(tasks).await
    }

    async fn fill(&self, caller: &mut OrderCaller, order: usize) -> anyhow::Result<()> {
        let body = format!("[{},{}]", self.random() as u32, self.args.lines);
        caller.call(&OrderCall { order, handler: "fill", body, idempotency_key: None }).await.map(drop)
    }

    fn random(&self) -> u64 {
        self.random.borrow_mut().next()
    }

    fn random_call(&self) -> OrderCall<'_> {
        OrderCall {
            order: self.random() as usize % self.args.orders,
            handler: &self.args.handler,
            body: (self.random() as u32).to_string(),
            idempotency_key: Some(format!("{:016x}{:016x}", self.random(), self.random())),
        }
    }

    /// Waits for the next call and returns its intended start, or `None` after the load.
    async fn next_start(&self, end: Instant) -> Option<Instant> {
        let now = Instant::now();
        match self.args.rate {
            None if now < end => Some(now),
            Some(_) if now < end + DRAIN_TIME => timeout_at((end + DRAIN_TIME).into(), self.due.next()).await.ok(),
            _ => None,
        }
    }

    async fn call_until(self: Rc<Self>, mut caller: OrderCaller, end: Instant) -> anyhow::Result<()> {
        while let Some(start) = self.next_start(end).await {
            let call = self.random_call();
            let lowest = self.ledgers.borrow_mut()[call.order].send();
            match caller.call(&call).await {
                Ok(result) => {
                    self.window.borrow_mut().succeed(start.elapsed());
                    self.acknowledge(call.order, lowest, &result)?;
                }
                Err(error) => {
                    self.window.borrow_mut().fail(start.elapsed());
                    self.first_error.get_or_init(|| eprintln!("first failed call: {error:#}"));
                    sleep(PAUSE_AFTER_ERROR).await;
                }
            }
        }
        Ok(())
    }

    fn acknowledge(&self, order: usize, lowest: u32, result: &str) -> anyhow::Result<()> {
        let context = || format!("order {order} returned {result:?}");
        let applied = result.parse().with_context(context)?;
        self.ledgers.borrow_mut()[order].acknowledge(lowest, applied).with_context(context)
    }

    /// Fails if the server ignores idempotency keys, which would save it work.
    async fn check_repetition(&self) -> anyhow::Result<()> {
        let mut caller = OrderCaller::open(self.args.to[0]).await?;
        let call = self.random_call();
        let lowest = self.ledgers.borrow_mut()[call.order].send();
        let result = caller.call(&call).await?;
        ensure!(caller.call(&call).await? == result, "a call with the same idempotency key ran again");
        self.acknowledge(call.order, lowest, &result)
    }

    fn orders_to_read(&self) -> Vec<usize> {
        let ledgers = self.ledgers.borrow();
        (0..ledgers.len()).filter(|order| ledgers[*order].is_used()).take(READS_MAX).collect()
    }

    async fn read_back(&self, caller: &mut OrderCaller, order: usize) -> anyhow::Result<()> {
        let read = OrderCall { order, handler: "calls", body: String::new(), idempotency_key: None };
        let applied = caller.call(&read).await?.parse()?;
        self.ledgers.borrow()[order].check_read(applied)
    }
}
