//! Handlers for lifecycle tests: workflows, call cycles, limits and permanent failures.

use std::process::ExitCode;

use abide::prelude::*;
use e2e::ledger;

#[workflow]
struct Approval {
    status: String,
}

const DECISION: &str = "decision";

#[handlers]
impl Approval {
    async fn run(&mut self, cx: &mut Flow, document: String) -> Result<String, Terminal> {
        let key = cx.key();
        cx.run("begin", || async { Ok(ledger::write(&format!("{key} begun"))?) }).await?;
        self.status = "waiting".to_owned();
        let decision = cx.promise::<String>(DECISION).await?;
        self.status.clone_from(&decision);
        cx.run("end", || async { Ok(ledger::write(&format!("{key} ended"))?) }).await?;
        Ok(format!("{document}: {decision}"))
    }

    /// Only the first decision counts.
    async fn decide(&self, cx: &mut Flow, decision: String) -> Result<(), Terminal> {
        cx.promise(DECISION).resolve(&decision).await
    }

    async fn decision(&self, cx: &mut Flow) -> Result<Option<String>, Terminal> {
        cx.promise::<String>(DECISION).peek().await
    }

    fn status(&self, _cx: &Read) -> String {
        self.status.clone()
    }
}

/// Puts invocations into each state that operators can observe.
#[object]
struct Job {
    done: u64,
}

#[handlers]
impl Job {
    fn finish(&mut self, _cx: &mut Turn) -> u64 {
        self.done += 1;
        self.done
    }

    async fn wait(&mut self, cx: &mut Flow) -> Result<String, Terminal> {
        let (id, value) = cx.awakeable::<String>();
        let key = cx.key();
        cx.run("hand out", || async { Ok(ledger::write(&format!("{key} {id}"))?) }).await?;
        value.await
    }

    /// Stays in a step forever without blocking its thread.
    async fn work(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let key = cx.key();
        let work = || async {
            ledger::write(&format!("{key} working"))?;
            std::future::pending::<()>().await;
            Ok(())
        };
        cx.run("work", work).await
    }

    /// Fails and is retried after an hour.
    #[handler(retry(initial = "1h", max_interval = "1h"))]
    async fn stumble(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let key = cx.key();
        cx.run("stumble", || async { Ok(ledger::write(&format!("{key} stumbled"))?) }).await?;
        panic!("not today");
    }

    fn done(&self, _cx: &Read) -> u64 {
        self.done
    }
}

/// An object with a handler that always fails.
#[object]
struct Poison {
    value: u64,
}

#[handlers]
impl Poison {
    #[handler(retry(initial = "10ms", factor = 1.0, max_interval = "10ms", max_attempts = 1000000))]
    fn swallow(&mut self, cx: &mut Turn) {
        ledger::write(&format!("{} swallowed", cx.key())).expect("the ledger can be written");
        panic!("poison\nERROR forged \u{1b}[31m");
    }

    fn add(&mut self, _cx: &mut Turn, amount: u64) -> u64 {
        self.value += amount;
        self.value
    }

    fn get(&self, _cx: &Read) -> u64 {
        self.value
    }
}

#[object]
struct Ring;

#[handlers]
impl Ring {
    /// Calls the first key in `path` with the remaining keys.
    async fn pass(&mut self, cx: &mut Flow, path: Vec<String>) -> Result<usize, Terminal> {
        let Some((next, rest)) = path.split_first() else { return Ok(0) };
        Ok(cx.object::<Ring>(next.as_str()).pass(rest.to_vec()).await.or_terminal()? + 1)
    }
}

/// Handlers with rate and concurrency limits.
#[object]
struct Gate;

#[handlers]
impl Gate {
    #[handler(rate = "2/h")]
    fn rated(&mut self, cx: &mut Turn) {
        ledger::write(&format!("rated {}", cx.key())).expect("the ledger can be written");
    }

    #[handler(key_rate = "1/s")]
    fn rated_by_key(&mut self, cx: &mut Turn) {
        ledger::write(&format!("rated-by-key {}", cx.key())).expect("the ledger can be written");
    }

    /// Runs one invocation at a time across all keys.
    #[handler(concurrency = 1)]
    async fn alone(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let key = cx.key();
        let work = || async {
            ledger::write(&format!("alone enters {key}"))?;
            tokio::time::sleep(Duration::from_millis(30)).await;
            Ok(ledger::write(&format!("alone leaves {key}"))?)
        };
        cx.run("work", work).await
    }
}

#[service]
struct Clock;

#[handlers]
impl Clock {
    /// Records the schedule and time that triggered it.
    fn tick(&self, cx: &mut Turn) {
        let header = |name: &str| cx.headers().iter().find(|header| header.key == name).map(|header| &*header.value);
        let (schedule, at) = (header("x-abide-schedule"), header("x-abide-scheduled-at"));
        let line = format!("{} {} {}", schedule.unwrap_or("nobody"), at.unwrap_or("never"), cx.id());
        ledger::write(&line).expect("the ledger can be written");
    }
}

/// Handlers for the tests of logs and traces.
#[service]
struct Diary;

#[handlers]
impl Diary {
    fn note(&self, cx: &mut Turn, text: String) -> Option<String> {
        tracing::warn!(text, "noted");
        cx.headers().iter().find(|header| header.key == "traceparent").map(|header| header.value.clone())
    }

    /// Logs 500 numbered lines of 1 kB and panics, in a thread that then ends the process by `exit` or `abort`.
    fn quit(&self, _cx: &mut Turn, ending: String) {
        std::thread::spawn(move || {
            for number in 0..500 {
                tracing::warn!("farewell {number:01000}");
            }
            let _ = std::panic::catch_unwind(|| panic!("last words"));
            if ending == "abort" { std::process::abort() } else { std::process::exit(3) }
        });
    }

    fn remind(&self, cx: &mut Turn) {
        cx.object::<Job>("reminded").finish().send_after(Duration::from_secs(1));
    }

    async fn ponder(&self, cx: &mut Flow, text: String) -> Result<(), Terminal> {
        let think = || async {
            tokio::time::sleep(Duration::from_millis(20)).await;
            tracing::warn!(text, "noted");
            Ok(())
        };
        cx.run("think", think).await?;
        Err(Terminal::new(500, text))
    }
}

pub(crate) fn serve() -> ExitCode {
    let server = abide::Server::builder().bind::<Approval>().bind::<Job>().bind::<Poison>();
    server.bind::<Ring>().bind::<Gate>().bind::<Clock>().bind::<Diary>().serve()
}
