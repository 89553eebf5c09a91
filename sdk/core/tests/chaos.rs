//! Runs flows under a random order of results, delayed commits, cancellations and crashes.
//! Replay must always match the journal, and the flow must end.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};

use abide::Handlers;
use abide::host::{Attempt, Progress};
use abide::prelude::*;
use abide::service::Fields;
use abide_model::level::FeatureLevel;
use abide_model::protocol::{Code, NotificationId, NotificationResult, RawMessage, Value};
use bytes::Bytes;

use crate::machine::{self, World, json};

thread_local! {
    /// The state of the random generator.
    static CHANCE: Cell<u64> = const { Cell::new(1) };
}

fn chance(bound: u64) -> u64 {
    let mut x = CHANCE.get();
    x ^= x << 13;
    x ^= x >> 7;
    x ^= x << 17;
    CHANCE.set(x);
    (x >> 11) % bound
}

/// A step that takes a random number of polls.
async fn work(value: u32) -> Result<u32, StepError> {
    poll_fn(|_| if chance(3) == 0 { Poll::Ready(()) } else { Poll::Pending }).await;
    Ok(value)
}

#[object]
struct Storm {
    seen: Vec<String>,
}

async fn branch(cx: &Flow, name: &str) -> Result<u32, Terminal> {
    let first: u32 = cx.run(name, || work(1)).await?;
    let called: u32 = cx.object::<Storm>(name).rage().await.or_terminal()?;
    let sent = cx.object::<Storm>(name).rage().send();
    sent.invocation_id().await?;
    cx.sleep(Duration::from_millis(u64::from(first))).await?;
    let moment = cx.now();
    let second: u32 = cx.run(&format!("{name}-{moment}"), || work(called)).await?;
    Ok(first + second)
}

async fn storm(cx: &Flow) -> Result<String, Terminal> {
    let (_, approval) = cx.awakeable::<u32>();
    let race = cx.race(approval, async {
        let a = cx.run("contender", || work(3)).await;
        cx.object::<Storm>("contender").rage().send();
        a
    });
    let timed = cx.timeout(Duration::from_millis(3), cx.object::<Storm>("slow").rage());
    let ((a, b), (winner, timed)) = cx.join(cx.join(branch(cx, "a"), branch(cx, "b")), cx.join(race, timed)).await;
    let winner = match winner {
        Either::Left(value) => format!("approval {}", value?),
        Either::Right(value) => format!("step {}", value?),
    };
    let late: u32 = cx.run("late", || work(9)).await?;
    cx.signal::<u32>("go").await?;
    let places = cx.select_all([cx.sleep(Duration::from_millis(2)), cx.sleep(Duration::from_millis(1))]).await;
    Ok(format!("{} {} {winner} {} {late} {}", a?, b?, timed.is_ok(), places.0))
}

/// A step that needs `polls` further polls. Unlike [`work`], it wakes its task and draws no random number.
async fn toil(mut polls: u32) -> Result<u32, StepError> {
    poll_fn(|cx| {
        let Some(left) = polls.checked_sub(1) else { return Poll::Ready(Ok(1)) };
        polls = left;
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await
}

/// Joins six busy branches and `idle` ones that end at once. The last step names the results in their order.
async fn crowd(cx: &Flow, idle: u32, has_lock: bool) -> Result<(), Terminal> {
    let order = RefCell::new(String::new());
    let note = |result: Result<u32, Terminal>| order.borrow_mut().push_str(&format!("{result:?}"));
    let call = async || cx.object::<Storm>("other").rage().await.or_terminal();
    let sent = cx.object::<Storm>("other").rage().send();
    let lock = futures_util::lock::Mutex::new(());
    let member = async |number: u32| {
        if number >= 6 {
            return;
        }
        note(sent.invocation_id().await.map(|_| number));
        note(cx.run("first", || toil(number % 3)).await);
        // The lock makes branches wake earlier and later ones.
        let held = if has_lock && number.is_multiple_of(2) { Some(lock.lock().await) } else { None };
        note(if number < 2 { cx.shield(call()).await } else { call().await });
        drop(held);
        note(cx.timeout(Duration::from_millis(2), call()).await.unwrap_or(Ok(0)));
        note(cx.run("second", || toil(number % 2)).await);
    };
    cx.join_all((0..6 + idle).map(member)).await;
    cx.shield(cx.run(&order.take(), || toil(0))).await.map(drop)
}

#[handlers]
impl Storm {
    async fn gather(&mut self, cx: &mut Flow, (idle, has_lock): (u32, bool)) -> Result<(), Terminal> {
        crowd(cx, idle, has_lock).await
    }

    async fn rage(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        let result = storm(cx).await;
        self.seen.push(format!("{result:?}"));
        cx.run("end", || work(0)).await?;
        Ok(u32::try_from(self.seen.len()).unwrap_or_default())
    }

    /// Shields overlap with each other and with unshielded operations. The last step names the results in their order.
    async fn shelter(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let order = RefCell::new(String::new());
        let note = |result: Result<u32, Terminal>| order.borrow_mut().push_str(&format!("{result:?}"));
        let mixed = async |name: &str| {
            note(cx.shield(cx.run(name, || work(1))).await);
            note(cx.object::<Storm>(name).rage().await.or_terminal());
            note(cx.run(name, || work(2)).await);
            note(cx.shield(cx.object::<Storm>(name).rage().call()).await.or_terminal());
            note(cx.run(name, || work(3)).interruptible().await);
            note(cx.shield(branch(cx, name)).await);
        };
        let (_, result) = cx.join(cx.join(mixed("x"), mixed("y")), storm(cx)).await;
        cx.shield(cx.run(&format!("{} {result:?}", order.take()), || work(0))).await.map(drop)
    }

    /// The name of the last step depends on the order in which the code saw all earlier results.
    #[handler(eager_steps = true)]
    async fn rush(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let order = RefCell::new(String::new());
        let chain = async |name: &str| {
            for _ in 0..4 {
                let result = cx.run(name, || work(u32::try_from(chance(9)).unwrap())).await;
                order.borrow_mut().extend([name, &format!("{result:?}")]);
            }
        };
        cx.join(chain("a"), chain("b")).await;
        cx.race(chain("c"), chain("d")).await;
        let result = storm(cx).await;
        cx.run(&format!("{} {result:?}", order.take()), || work(0)).await.map(drop)
    }
}

/// A storm beside promises, on state that was stored by other code.
#[workflow]
struct Gale {
    #[serde(alias = "first")]
    seen: Vec<String>,
    lost: u32,
}

#[handlers]
impl Gale {
    async fn run(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        let (door, asleep) = (cx.promise::<u32>("door"), cx.sleep(Duration::from_millis(2)));
        let opened = cx.join(cx.race(door, asleep), cx.promise("own").resolve(&7)).await;
        self.lost += u32::from(matches!(opened.0, Either::Right(_)));
        let again = cx.promise("own").resolve(&8).await;
        let own = cx.join(cx.promise::<u32>("own"), cx.promise::<u32>("door").peek()).await;
        self.seen.push(format!("{opened:?} {again:?} {own:?}"));
        let result = storm(cx).await;
        self.seen.push(format!("{result:?}"));
        cx.promise::<u32>("end").reject(500, "over").await?;
        Ok(self.lost)
    }
}

struct Run {
    world: World,
    attempt: Attempt,
    uncommitted: Vec<Vec<RawMessage>>,
    unanswered: Vec<u32>,
    cancellations: u32,
    done: bool,
    may_crash: bool,
}

impl Run {
    fn restart(&mut self) {
        self.uncommitted.clear();
        if self.world.level.has(abide_model::level::SETTLED_CANCELS) {
            self.world.lost_len = u32::try_from(self.world.journal.len()).unwrap();
        }
        self.attempt = self.world.start();
    }

    fn commit(&mut self, seed: u64) {
        if self.uncommitted.is_empty() {
            return;
        }
        let messages = self.uncommitted.remove(0);
        let before = self.world.calls.len();
        for (index, row) in self.world.apply(messages) {
            self.attempt.notify(index, row);
            if chance(4) == 0 && !self.done {
                self.poll(seed);
            }
        }
        self.unanswered.extend(self.world.calls[before..].iter().map(|call| call.result_completion_id));
        self.attempt.committed();
    }

    fn outside(&mut self, seed: u64) {
        let value = |number: u32| NotificationResult::Value(Value { content: json(number) });
        if chance(40) == 0 && !self.world.promises.contains_key("door") {
            for (index, row) in self.world.complete_promise("door", Ok(json(3))) {
                self.attempt.notify(index, row);
            }
        }
        let notified = match chance(8) {
            0 | 1 => self.world.fire(),
            2 | 3 if !self.unanswered.is_empty() => {
                let place = usize::try_from(chance(self.unanswered.len() as u64)).unwrap();
                let call = self.unanswered.remove(place);
                Some(self.world.answer_call(call, Ok("4".to_owned())))
            }
            4 => Some(self.world.notify(Code::SIGNAL, NotificationId::SignalIndex(17), value(5))),
            5 => Some(self.world.notify(Code::SIGNAL, NotificationId::SignalName("go".to_owned()), value(6))),
            6 if seed.is_multiple_of(3) && self.cancellations < 2 && chance(10) == 0 => {
                self.cancellations += 1;
                Some(self.world.cancel())
            }
            _ => None,
        };
        if let Some((index, row)) = notified {
            self.attempt.notify(index, row);
        }
    }

    /// Whether the flow has ended.
    fn step(&mut self, seed: u64) -> bool {
        match chance(20) {
            0 if self.may_crash => self.restart(),
            1..=5 => self.commit(seed),
            6..=9 => self.outside(seed),
            _ => self.poll(seed),
        }
        if !self.done {
            return false;
        }
        while !self.uncommitted.is_empty() {
            self.commit(seed);
        }
        true
    }

    fn poll(&mut self, seed: u64) {
        let messages = match self.attempt.poll(&mut Context::from_waker(Waker::noop())) {
            Progress::Pending { messages, .. } => messages,
            Progress::Done { messages } => {
                self.done = true;
                messages
            }
            Progress::Failed { failure, .. } => {
                panic!("seed {seed}: {}\n{:#?}", failure.message, self.world.entries())
            }
        };
        if !messages.is_empty() {
            self.uncommitted.push(messages);
        }
    }
}

#[test]
fn concurrent_operations_replay_in_random_orders() {
    assert_replays::<Storm>("rage", &Fields::new(), 1_500);
}

#[test]
fn promises_and_outdated_state_replay_in_random_orders() {
    let stored = [("first", r#"["calm"]"#), ("gone", "1")].map(|(name, json)| (name.to_owned(), json.into()));
    assert_replays::<Gale>("run", &stored.into(), 1_500);
}

#[test]
fn eager_steps_replay_in_random_orders() {
    assert_replays::<Storm>("rush", &Fields::new(), 400);
}

#[test]
fn shields_replay_in_random_orders() {
    assert_replays::<Storm>("shelter", &Fields::new(), 600);
}

#[test]
fn wide_join_writes_the_same_journal_as_one_that_polls_all_branches() {
    for seed in 1..=48_u64 {
        // A branch that an unlock wakes continues at the next poll, whose time a replay does not repeat.
        let has_lock = seed.is_multiple_of(2);
        let world = |idle: u32| World::new::<Storm>("gather", json((idle, has_lock)));
        let [narrow, wide] = [0, 20].map(|idle| run_to_the_end(world(idle), seed, !has_lock));
        assert_eq!(narrow.world.entries(), wide.world.entries(), "seed {seed}");
        assert!(narrow.world.journal[1..] == wide.world.journal[1..], "seed {seed}");
    }
}

fn run_to_the_end(mut world: World, seed: u64, may_crash: bool) -> Run {
    CHANCE.set(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1);
    if !seed.is_multiple_of(4) {
        world.level = FeatureLevel(abide_model::codec::features());
    }
    let attempt = world.start();
    let mut run =
        Run { world, attempt, uncommitted: vec![], unanswered: vec![], cancellations: 0, done: false, may_crash };
    let mut steps = 0;
    while !run.step(seed) {
        steps += 1;
        assert!(steps < 100_000, "seed {seed} does not end: {:#?}", run.world.entries());
    }
    run
}

fn assert_replays<T: Handlers>(handler: &str, stored: &Fields, seeds: u64) {
    for seed in 1..=seeds {
        let mut world = World::new::<T>(handler, Bytes::new());
        world.state = stored.clone();
        let run = run_to_the_end(world, seed, true);
        let outcome = run.world.outcome.clone();
        assert!(outcome.is_some(), "seed {seed}");
        // A renamed field moves, and an unknown one stays.
        assert_eq!(run.world.field("first"), None, "seed {seed}");
        assert_eq!(run.world.state.get("gone"), stored.get("gone"), "seed {seed}");
        // The finished journal replays to the same end.
        let mut again = World::new::<T>(handler, Bytes::new());
        again.state = run.world.state.clone();
        again.journal = run.world.journal.clone();
        let ended = again.run();
        assert_eq!(ended, machine::Ended::Done, "seed {seed}: {:#?}", run.world.entries());
    }
}
