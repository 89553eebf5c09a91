//! The changes and messages of a flow that returns an error.

use abide::Map;
use abide::prelude::*;
use abide_model::command::Next;
use abide_model::limits::RESULT_BYTES_MAX;
use abide_model::protocol::Code;

use crate::machine::{Ended, World, json};

#[object]
struct Purse {
    balance: i64,
    rate: f64,
    quotes: Map<u8, f64>,
}

/// Like `join!`, it has an `.await` that `#[handlers]` cannot see.
macro_rules! hidden_await {
    ($future:expr) => {
        $future.await
    };
}

fn declined() -> Terminal {
    Terminal::new(402, "declined")
}

fn notify(cx: &Flow) {
    cx.object::<Purse>("audit").note().send();
}

/// Stages a message after its last wait.
async fn sleep_and_notify(cx: &Flow) -> Result<(), Terminal> {
    cx.sleep(Duration::from_secs(1)).await?;
    notify(cx);
    Ok(())
}

#[handlers]
impl Purse {
    fn note(&self, _cx: &Read) {}

    async fn pay_out(&mut self, cx: &mut Flow, wait: String) -> Result<(), Terminal> {
        self.balance -= 30;
        let waited = match wait.as_str() {
            "step" => cx.run("bank", || async { Err(StepError::terminal(402, "declined")) }).await,
            "signal" => cx.signal("approved").await,
            "invalid call" => cx.object::<Self>("").note().await.or_terminal(),
            "helper" => self.order(cx).await,
            "macro" => hidden_await!(cx.sleep(Duration::from_secs(1))),
            _ => sleep_and_notify(cx).await,
        };
        self.balance += 30;
        waited.and(Err(declined()))
    }

    #[abide::helper]
    async fn order(&mut self, cx: &Flow) -> Result<(), Terminal> {
        self.balance -= 1;
        cx.sleep(Duration::from_secs(1)).await?;
        self.balance += 1;
        Err(declined())
    }

    /// Like `pay_out`, and writes the journal of a release that dropped the undo.
    async fn pay_out_without_undo(&mut self, cx: &mut Flow, wait: String) -> Result<(), Terminal> {
        self.balance -= 30;
        match wait.as_str() {
            "step" => cx.run("bank", || async { Err(StepError::terminal(402, "declined")) }).await,
            _ => sleep_and_notify(cx).await.and(Err(declined())),
        }
    }

    async fn refuse(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.balance -= 30;
        self.quotes.insert(1, 1.0);
        notify(cx);
        Err(Terminal::new(402, format!("declined at {}", cx.now().0)))
    }

    async fn warn(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.balance -= 30;
        notify(cx);
        Err(declined())
    }

    /// Writes the journal that `warn` had in a release that committed an early error.
    async fn warn_and_commit(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.balance -= 30;
        notify(cx);
        std::future::ready(Err(declined())).await
    }

    async fn report(&self, cx: &mut Flow, awaits: bool) -> Result<(), Terminal> {
        notify(cx);
        if awaits {
            cx.object::<Self>("").note().await?;
        }
        Err(declined())
    }

    async fn export(&mut self, cx: &mut Flow, awaits: bool) -> Result<String, Terminal> {
        if awaits {
            cx.sleep(Duration::from_secs(1)).await?;
        }
        self.balance -= 30;
        Ok("x".repeat(RESULT_BYTES_MAX))
    }

    async fn quote(&mut self, cx: &mut Flow, (place, later): (String, String)) -> Result<(), Terminal> {
        self.balance -= 30;
        if place == "entry" {
            self.quotes.insert(1, f64::NAN);
        } else {
            self.rate = f64::NAN;
        }
        let saved = cx.save().await;
        match later.as_str() {
            "notify" => notify(cx),
            "correct" => self.rate = 2.0,
            "change" => self.balance += 1,
            _ => {}
        }
        saved.map_err(|_| declined())
    }
}

fn purse(handler: &str, argument: impl Serialize) -> World {
    let mut world = World::new::<Purse>(handler, json(argument));
    world.state.insert("balance".to_owned(), json(100));
    world
}

/// Returns the code of the flow's error, the balance and the number of messages.
fn summary(world: &World) -> (u32, &str, usize) {
    let failure = world.outcome.as_ref().unwrap().as_ref().unwrap_err();
    (failure.code, world.field("balance").unwrap(), world.sends.len())
}

/// Checks the summary with a crash at each flush and without one, and replays the completed journal.
#[track_caller]
fn assert_ends(new_world: impl Fn() -> World, expected: (u32, &str, usize)) {
    for crash in 0.. {
        let mut world = new_world();
        let has_crashed = world.run_crashing(crash) == Ended::Crashed;
        if has_crashed {
            assert_eq!(world.run(), Ended::Done);
        }
        assert_eq!(summary(&world), expected, "crash at flush {crash}");
        world.clock.0.set(9_000);
        assert_eq!(world.start().rehearse(), Ok(()));
        if !has_crashed {
            return;
        }
    }
}

#[test]
fn error_after_any_await_commits_the_undo() {
    assert_ends(|| purse("pay_out", "step"), (402, "100", 0));
    assert_ends(|| purse("pay_out", "invalid call"), (400, "100", 0));
    assert_ends(|| purse("pay_out", "helper"), (402, "100", 0));
    assert_ends(|| purse("pay_out", "macro"), (402, "100", 0));
    assert_ends(|| purse("pay_out", "function"), (402, "100", 1));
}

#[test]
fn cancellation_commits_the_undo() {
    let mut world = purse("pay_out", "signal");
    assert!(matches!(world.run(), Ended::Waiting(_)));
    assert_eq!(world.field("balance"), Some("70"));
    world.cancel();
    assert_eq!(world.run(), Ended::Done);
    assert_eq!(summary(&world), (409, "100", 0));
}

#[test]
fn error_before_the_first_await_changes_and_sends_nothing() {
    assert_ends(|| purse("refuse", ()), (402, "100", 0));
    let mut world = purse("refuse", ());
    world.run();
    assert_eq!(world.state.len(), 1);
}

#[test]
fn error_of_a_shared_flow_sends_only_after_an_await() {
    assert_ends(|| purse("report", false), (402, "100", 0));
    assert_ends(|| purse("report", true), (400, "100", 1));
}

#[test]
fn oversized_result_commits_like_an_error() {
    for (awaits, balance) in [(false, "100"), (true, "70")] {
        let mut world = purse("export", awaits);
        assert_eq!(world.run(), Ended::Done);
        assert_eq!(summary(&world), (413, balance, 0));
    }
}

#[test]
fn error_after_a_refused_save_stores_nothing_of_that_state() {
    for place in ["field", "entry"] {
        assert_ends(|| purse("quote", (place, "return")), (402, "100", 0));
        assert_ends(|| purse("quote", (place, "notify")), (402, "100", 1));
    }
}

#[test]
fn error_after_a_refused_save_judges_a_changed_state_again() {
    assert_ends(|| purse("quote", ("field", "correct")), (402, "70", 0));
    let mut world = purse("quote", ("field", "change"));
    let Ended::Failed(failure, next) = world.run() else { panic!("the flow has dropped a change silently") };
    assert!(failure.message.contains("`rate`"), "{}", failure.message);
    assert_eq!((next, world.field("balance")), (Some(Next::Fail(true)), Some("100")));
}

/// Returns the world of a flow that `earlier` has completed, with the code of `handler`.
fn completed_by(earlier: &str, handler: &str, argument: impl Serialize) -> World {
    let mut world = purse(earlier, argument);
    assert_eq!(world.run(), Ended::Done);
    world.deploy::<Purse>(handler);
    world
}

#[test]
fn completed_journal_of_an_earlier_release_replays() {
    for wait in ["step", "function"] {
        assert_eq!(completed_by("pay_out_without_undo", "pay_out", wait).start().rehearse(), Ok(()), "{wait}");
    }
    assert_eq!(completed_by("warn_and_commit", "warn", ()).start().rehearse(), Ok(()));
}

#[test]
fn journal_of_an_earlier_release_without_its_output_commits_the_undo() {
    for (wait, sends) in [("step", 0), ("function", 1)] {
        let mut world = completed_by("pay_out_without_undo", "pay_out", wait);
        assert_eq!(world.journal.pop().unwrap().message().code, Code::OUTPUT);
        assert_eq!(world.run(), Ended::Done);
        assert_eq!(summary(&world), (402, "100", sends));
        assert_eq!(world.start().rehearse(), Ok(()), "{wait}");
    }
}

#[test]
fn error_where_the_journal_continues_is_a_mismatch() {
    let mut world = purse("pay_out", "function");
    assert_eq!(world.run_crashing(1), Ended::Crashed);
    world.journal[0] = purse("warn", ()).journal[0].clone();
    world.deploy::<Purse>("warn");
    assert_eq!(world.start().rehearse().unwrap_err().code, 570);
}
