//! Test handlers that count, wait, fail and record their executions in the ledger.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::LazyLock;

use abide::prelude::*;
use e2e::ledger;
use e2e::random::Random;

#[object]
struct Counter {
    value: i64,
}

#[handlers]
impl Counter {
    fn add(&mut self, _cx: &mut Turn, amount: i64) -> i64 {
        self.value += amount;
        self.value
    }

    fn get(&self, _cx: &Read) -> i64 {
        self.value
    }

    /// Changes state, sends a message and fails. Both effects must be discarded.
    fn refuse(&mut self, cx: &mut Turn, code: u16) -> Result<i64, Terminal> {
        self.value += 1_000;
        cx.object::<Counter>(format!("{}-sent", cx.key())).add(1).send();
        Err(Terminal::new(code, format!("refused with {code}")))
    }

    #[handler(retry(initial = "10ms", max_attempts = 3))]
    fn explode(&mut self, cx: &mut Turn) -> i64 {
        self.value += 1_000;
        ledger::write(&format!("{} explode", cx.key())).expect("the ledger can be written");
        panic!("this handler always panics");
    }

    /// Panics until it has been tried `attempts` times.
    #[handler(retry(initial = "10ms", max_attempts = 10))]
    fn flaky(&mut self, cx: &mut Turn, attempts: usize) -> i64 {
        self.value += 1;
        ledger::write(&format!("{} flaky", cx.key())).expect("the ledger can be written");
        let path = std::env::var_os(ledger::LEDGER).expect("it was just written");
        let tried = ledger::read(path.as_ref(), cx.key()).len();
        assert!(tried >= attempts, "attempt {tried} of {attempts}");
        self.value
    }

    /// Blocks its thread for `millis`, and then until the gate is open.
    fn slow(&mut self, cx: &mut Turn, millis: u64) -> i64 {
        ledger::write(&format!("{} slow", cx.key())).expect("the ledger can be written");
        std::thread::sleep(Duration::from_millis(millis));
        ledger::LedgerGate::pass();
        self.value += 1;
        self.value
    }

    #[handler(private)]
    fn secret(&mut self, _cx: &mut Turn) {
        self.value = -1;
    }
}

#[object]
struct List {
    items: Vec<u64>,
}

#[handlers]
impl List {
    /// Returns the previous length.
    fn append(&mut self, _cx: &mut Turn, item: u64) -> usize {
        self.items.push(item);
        self.items.len() - 1
    }

    /// Appends the current time.
    fn stamp(&mut self, cx: &mut Turn) -> usize {
        self.items.push(cx.now().0);
        self.items.len() - 1
    }

    fn items(&self, _cx: &Read) -> Vec<u64> {
        self.items.clone()
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Plan {
    steps: u64,
    /// Time between a step's ledger line and its end.
    work_ms: u64,
    /// Durable sleep after each step.
    gap_ms: u64,
}

#[object]
struct Steps {
    done: BTreeMap<u64, u64>,
}

#[handlers]
impl Steps {
    /// Runs steps that each write a ledger line. Returns the sum of their numbers.
    async fn run(&mut self, cx: &mut Flow, plan: Plan) -> Result<u64, Terminal> {
        let key = cx.key();
        for step in 0..plan.steps {
            let action = || async {
                ledger::write(&format!("{key} {step}"))?;
                if plan.work_ms > 0 {
                    tokio::time::sleep(Duration::from_millis(plan.work_ms)).await;
                }
                Ok(step)
            };
            let number = cx.run("step", action).await?;
            self.done.insert(step, number);
            if plan.gap_ms > 0 {
                cx.sleep(Duration::from_millis(plan.gap_ms)).await?;
            }
        }
        Ok(self.done.values().sum())
    }

    fn done(&self, _cx: &Read) -> u64 {
        self.done.values().sum()
    }

    /// Sleeps and returns the elapsed milliseconds.
    async fn nap(&mut self, cx: &mut Flow, millis: u64) -> Result<u64, Terminal> {
        let begun = cx.now();
        let key = cx.key();
        cx.run("fall asleep", || async { Ok(ledger::write(&format!("{key} asleep"))?) }).await?;
        cx.sleep(Duration::from_millis(millis)).await?;
        cx.run("wake up", || async { Ok(ledger::write(&format!("{key} awake"))?) }).await?;
        Ok(cx.now().0 - begun.0)
    }

    /// Writes an awakeable's id to the ledger and returns its value.
    async fn wait(&mut self, cx: &mut Flow) -> Result<String, Terminal> {
        let (id, value) = cx.awakeable::<String>();
        let key = cx.key();
        cx.run("hand out", || async { Ok(ledger::write(&format!("{key} {id}"))?) }).await?;
        let value = value.await;
        // Cleanup also runs after a cancellation.
        let ended = if value.is_ok() { "completed" } else { "failed" };
        cx.run("clean up", || async { Ok(ledger::write(&format!("{key} {ended}"))?) }).await?;
        value
    }

    #[handler(retry(initial = "10ms", max_attempts = 3))]
    async fn explode(&mut self, cx: &mut Flow) -> Result<u64, Terminal> {
        let key = cx.key();
        cx.run("before", || async { Ok(ledger::write(&format!("{key} before"))?) }).await?;
        let fixed = std::env::var_os("E2E_FIXED").is_some();
        assert!(fixed, "this flow always panics");
        Ok(7)
    }
}

#[object]
struct Chain;

#[handlers]
impl Chain {
    /// Makes `depth` nested calls and returns their count.
    async fn descend(&mut self, cx: &mut Flow, depth: u64) -> Result<u64, Terminal> {
        if depth == 0 {
            return Ok(0);
        }
        let next = format!("{}.", cx.key());
        Ok(cx.object::<Chain>(next).descend(depth - 1).await.or_terminal()? + 1)
    }
}

#[service]
struct Echo;

#[handlers]
impl Echo {
    fn echo(&self, _cx: &mut Turn, text: String) -> String {
        text
    }

    fn any(&self, _cx: &mut Turn, value: serde_json::Value) -> serde_json::Value {
        value
    }

    fn nothing(&self, _cx: &mut Turn) {}

    fn large(&self, _cx: &mut Turn, bytes: usize) -> String {
        // The text must take space on disk, and is too slow to draw for every call.
        static TEXT: LazyLock<String> = LazyLock::new(|| Random::from_seed(1).text(64 << 10));
        TEXT[..bytes].to_owned()
    }
}

pub(crate) fn serve() -> ExitCode {
    let server = match std::env::var("E2E_PROJECTION") {
        Ok(connection) => abide::Server::builder().project::<Counter>(abide::Postgres::new(connection)),
        Err(_) => abide::Server::builder(),
    };
    let server = server.release(std::env::var("E2E_RELEASE").unwrap_or_default());
    server.bind::<Counter>().bind::<List>().bind::<Steps>().bind::<Chain>().bind::<Echo>().serve()
}
