//! The bank sample, plus long-running handlers whose pending work a snapshot must capture.

use std::process::ExitCode;

use abide::prelude::*;
use e2e::ledger;
use samples::bank::Account;

#[object]
struct Gate {
    passed: u64,
}

#[handlers]
impl Gate {
    fn open(&mut self, cx: &mut Turn) -> Result<(), Terminal> {
        cx.object::<Self>(cx.key()).ring().set_repeating_timer("ring", "* * * * * *", "UTC")
    }

    fn ring(&mut self, _cx: &mut Turn) {
        ledger::write("ring .").expect("the ledger can be written");
    }

    /// Holds the key until it is released.
    async fn hold(&mut self, cx: &mut Flow) -> Result<String, Terminal> {
        let (id, value) = cx.awakeable::<String>();
        let key = cx.key();
        cx.run("hand out", || async { Ok(ledger::write(&format!("gate-{key} {id}"))?) }).await?;
        value.await
    }

    fn pass(&mut self, _cx: &mut Turn) -> u64 {
        self.passed += 1;
        self.passed
    }

    fn passed(&self, _cx: &Read) -> u64 {
        self.passed
    }
}

#[object(was = "Purse")]
struct Wallet {
    coins: u64,
}

#[handlers]
impl Wallet {
    fn fill(&mut self, _cx: &mut Turn, coins: u64) {
        self.coins += coins;
    }
}

/// The target of timers and schedules.
#[service]
struct Clock;

#[handlers]
impl Clock {
    fn tick(&self, _cx: &mut Turn, word: String) {
        ledger::write(&format!("tick-{word} .")).expect("the ledger can be written");
    }
}

pub(crate) fn serve() -> ExitCode {
    abide::Server::builder().bind::<Account>().bind::<Gate>().bind::<Wallet>().bind::<Clock>().serve()
}
