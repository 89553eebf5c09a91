//! Combinators with many branches, and the steps that a join starts together.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Waker};

use abide::Limit;
use abide::host::{Attempt, Execution as _, Progress};
use abide::prelude::*;
use abide_model::id::Millis;
use abide_model::protocol::{Code, NotificationId, NotificationResult, RawMessage, Value};
use abide_model::table::JournalRow;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::machine::{Ended, TestClock, World, json};

const BRANCHES: u32 = 500;
/// More than the 128 units of a Tokio task's budget.
const ITEMS: u32 = 150;

thread_local! {
    static POLLS: Cell<u32> = const { Cell::new(0) };
    /// The names of the steps that have run.
    static RAN: RefCell<String> = RefCell::default();
    static CLOCK: RefCell<Option<Rc<TestClock>>> = RefCell::default();
}

async fn counted<F: IntoFuture>(future: F) -> F::Output {
    let mut future = pin!(future.into_future());
    poll_fn(|cx| {
        POLLS.set(POLLS.get() + 1);
        future.as_mut().poll(cx)
    })
    .await
}

async fn call_twice(cx: &Flow, number: u32) -> Result<u32, Terminal> {
    cx.service::<Fan>().echo(number).await.or_terminal()?;
    cx.service::<Fan>().echo(number).await.or_terminal()
}

async fn signal_beside_foreign_future(cx: &Flow, has_foreign_future: bool) {
    let mut signal = cx.signal::<()>("go");
    let mut kept_waker = None;
    let wait = poll_fn(|task| {
        kept_waker = has_foreign_future.then(|| task.waker().clone());
        signal.poll_unpin(task)
    });
    let _ = wait.await;
    drop(kept_waker);
}

/// A step that ends at once, after `ms` on the flow's clock, with a result of `bytes`.
async fn sized_step(cx: &Flow, name: &str, bytes: usize, ms: u64) {
    let action = || async {
        RAN.with_borrow_mut(|ran| ran.push_str(name));
        CLOCK.with_borrow(|clock| clock.as_ref().unwrap().0.update(|now| now + ms));
        Ok("x".repeat(bytes))
    };
    cx.run(name, action).await.unwrap();
}

async fn step(cx: &Flow, name: &str) {
    sized_step(cx, name, 0, 0).await;
}

async fn steps_in_shape(cx: &Flow, shape: &str) {
    let [a, b, c] = ["a", "b", "c"].map(|name| step(cx, name));
    match shape {
        "nested joins" => _ = cx.join(cx.join(a, b), c).await,
        "chain in a join" => _ = cx.join(a.then(|()| b), c).await,
        "race in a join" => _ = cx.join(cx.race(a, b), c).await,
        "join before its rival" => _ = cx.race(cx.join(a, b), c).await,
        "join after its rival" => _ = cx.race(a, cx.join(b, c)).await,
        "foreign race in a join" => _ = cx.join(futures_util::future::select(pin!(a), pin!(b)), c).await,
        "panic in a join" => _ = cx.join(cx.join(a, b), cx.run("panic", panicking_action)).await,
        _ => unreachable!("{shape}"),
    }
}

/// The second branch wakes the first, and then waits for a signal.
async fn unlock_earlier_branch(cx: &Flow) {
    let lock = futures_util::lock::Mutex::new(());
    let held = lock.try_lock();
    let waiter = async {
        drop(lock.lock().await);
        cx.service::<Fan>().echo(1).await
    };
    let holder = async {
        cx.service::<Fan>().echo(0).await.unwrap();
        drop(held);
        cx.signal::<()>("go").await
    };
    _ = cx.join(waiter, holder).await;
}

/// The last branch wakes the middle one. The first one must not overtake that with a later result.
async fn unlock_middle_branch(cx: &Flow) {
    let lock = futures_util::lock::Mutex::new(());
    let held = lock.try_lock();
    let waiter = async {
        drop(lock.lock().await);
        cx.service::<Fan>().echo(2).await
    };
    let holder = async {
        cx.service::<Fan>().echo(1).await.unwrap();
        drop(held);
    };
    _ = cx.join(call_twice(cx, 0), cx.join(waiter, holder)).await;
}

async fn call_with_permit(cx: &Flow, semaphore: &Semaphore, number: u32) -> u32 {
    let _permit = semaphore.acquire().await.unwrap();
    call_twice(cx, number).await.unwrap()
}

/// One branch fetches pages of three items, and the other makes a call for each item.
async fn pipeline(cx: &Flow) {
    let (sender, mut receiver) = mpsc::channel(4);
    let producer = async move {
        for page in 0..ITEMS / 3 {
            cx.service::<Fan>().echo(ITEMS + page).await.unwrap();
            for item in 0..3 {
                sender.send(3 * page + item).await.unwrap();
            }
        }
    };
    let consumer = async {
        while let Some(item) = receiver.recv().await {
            cx.service::<Fan>().echo(item).await.unwrap();
        }
    };
    cx.join(consumer, producer).await;
}

/// The poll after the signal wakes the action, and reaches its step.
async fn step_that_awaits_a_branch(cx: &Flow) {
    let (sender, receiver) = oneshot::channel();
    let waker = async {
        cx.signal::<()>("go").await.unwrap();
        sender.send(()).unwrap();
    };
    let step = cx.run("wait", || async { Ok(receiver.await?) });
    cx.join(waker, FuturesUnordered::from_iter([step]).count()).await;
}

/// Wakes itself at each poll.
async fn restless_signal(cx: &Flow) {
    let mut signal = cx.signal::<()>("go");
    let wait = poll_fn(|task| {
        task.waker().wake_by_ref();
        signal.poll_unpin(task)
    });
    wait.await.unwrap();
}

/// Uses up each budget of its task.
async fn busy_action() -> Result<(), StepError> {
    loop {
        tokio::task::coop::consume_budget().await;
    }
}

fn panicking_action() -> std::future::Ready<Result<(), StepError>> {
    panic!("on request")
}

#[service]
struct Fan;

#[handlers]
impl Fan {
    fn echo(&self, _cx: &mut Turn, number: u32) -> u32 {
        number
    }

    async fn all(&self, cx: &mut Flow) -> Result<Vec<u32>, Terminal> {
        let calls = (0..BRANCHES).map(|number| counted(cx.service::<Fan>().echo(number)));
        cx.join_all(calls).await.into_iter().map(|result| result.or_terminal()).collect()
    }

    async fn first(&self, cx: &mut Flow) -> usize {
        cx.select_all((0..BRANCHES).map(|number| counted(call_twice(cx, number)))).await.0
    }

    /// All branches wait for the same operation.
    async fn same_id(&self, cx: &mut Flow) -> usize {
        let sent = cx.service::<Fan>().echo(0).send();
        cx.join_all((0..BRANCHES).map(|_| sent.invocation_id())).await.len()
    }

    /// Polls a join outside of a shield, and then inside.
    async fn shielded_later(&self, cx: &mut Flow) -> bool {
        let mut all = cx.join_all((0..BRANCHES).map(|_| cx.signal::<()>("go")));
        cx.race(&mut all, cx.signal::<()>("shield")).await;
        cx.shield(all).await.iter().all(Result::is_ok)
    }

    async fn steps(&self, cx: &mut Flow, (count, bytes, ms): (usize, usize, u64)) {
        cx.join_all((0..count).map(|_| sized_step(cx, "s", bytes, ms))).await;
    }

    async fn shaped(&self, cx: &mut Flow, shape: String) {
        steps_in_shape(cx, &shape).await;
    }

    async fn unlock(&self, cx: &mut Flow) {
        unlock_earlier_branch(cx).await;
    }

    async fn unlock_middle(&self, cx: &mut Flow) {
        unlock_middle_branch(cx).await;
    }

    async fn with_semaphore(&self, cx: &mut Flow, permits: usize) -> Vec<u32> {
        let semaphore = Semaphore::new(permits);
        cx.join_all((0..ITEMS).map(|number| call_with_permit(cx, &semaphore, number))).await
    }

    async fn with_channel(&self, cx: &mut Flow) {
        pipeline(cx).await;
    }

    async fn step_after_signal(&self, cx: &mut Flow) {
        step_that_awaits_a_branch(cx).await;
    }

    async fn restless(&self, cx: &mut Flow) {
        restless_signal(cx).await;
    }

    async fn beside_busy_step(&self, cx: &mut Flow) {
        cx.race(cx.run("busy", busy_action), cx.signal::<()>("go")).await;
    }

    async fn limited(&self, cx: &mut Flow, count: u32) {
        let step = |_| counted(cx.run("s", || async { Ok(()) }).limit(Limit::concurrency("api", 1)));
        cx.join_all((0..count).map(step)).await;
    }

    async fn signals(&self, cx: &mut Flow, has_foreign_future: bool) {
        cx.join_all((0..BRANCHES).map(|_| signal_beside_foreign_future(cx, has_foreign_future))).await;
    }
}

fn start(handler: &str, input: impl Serialize) -> (World, Attempt) {
    POLLS.set(0);
    let mut world = World::new::<Fan>(handler, json(input));
    let mut attempt = world.start();
    world.drive(&mut attempt, u32::MAX);
    (world, attempt)
}

/// Answers a call with its argument.
fn answer(world: &mut World, attempt: &mut Attempt, place: u32) {
    let call = &world.calls[place as usize];
    let argument = String::from_utf8(call.parameter.to_vec()).unwrap();
    let (index, entry) = world.answer_call(call.result_completion_id, Ok(argument));
    attempt.notify(index, entry);
}

fn signal(world: &mut World, attempt: &mut Attempt, name: &str) {
    let value = NotificationResult::Value(Value { content: json(()) });
    let (index, entry) = world.notify(Code::SIGNAL, NotificationId::SignalName(name.to_owned()), value);
    attempt.notify(index, entry);
}

fn outcome<T: serde::de::DeserializeOwned>(world: &World) -> T {
    serde_json::from_str(world.outcome.as_ref().unwrap().as_ref().unwrap()).unwrap()
}

#[test]
fn wide_join_polls_each_call_twice_also_in_a_replay() {
    let (mut world, mut attempt) = start("all", ());
    for place in (0..BRANCHES).rev() {
        answer(&mut world, &mut attempt, place);
        world.drive(&mut attempt, u32::MAX);
    }
    assert_eq!(outcome::<Vec<u32>>(&world), Vec::from_iter(0..BRANCHES));
    assert_eq!(POLLS.take(), 2 * BRANCHES);

    assert_eq!(world.run(), Ended::Done);
    assert_eq!(POLLS.take(), 2 * BRANCHES);
}

#[test]
fn wide_select_polls_only_the_branch_of_each_result() {
    let (mut world, mut attempt) = start("first", ());
    for place in 0..BRANCHES {
        answer(&mut world, &mut attempt, place);
    }
    world.drive(&mut attempt, u32::MAX);
    answer(&mut world, &mut attempt, BRANCHES + 9);
    answer(&mut world, &mut attempt, BRANCHES + 7);
    assert_eq!(world.drive(&mut attempt, u32::MAX), Ended::Done);
    assert_eq!(outcome::<usize>(&world), 9);
    assert_eq!(POLLS.take(), 2 * BRANCHES + 1);
}

#[test]
fn branches_that_await_the_same_id_all_receive_it() {
    let (world, _) = start("same_id", ());
    assert_eq!(outcome::<u32>(&world), BRANCHES);
}

#[test]
fn wide_join_that_moves_into_a_shield_defers_a_cancellation() {
    let (mut world, mut attempt) = start("shielded_later", ());
    signal(&mut world, &mut attempt, "shield");
    let (index, entry) = world.cancel();
    attempt.notify(index, entry);
    for _ in 0..BRANCHES {
        signal(&mut world, &mut attempt, "go");
    }
    assert_eq!(world.drive(&mut attempt, u32::MAX), Ended::Done);
    assert!(outcome::<bool>(&world));
}

#[test]
fn search_before_a_suspension_finds_exactly_the_foreign_futures_of_a_wide_join() {
    for has_foreign_future in [false, true] {
        let (mut world, mut attempt) = start("signals", has_foreign_future);
        attempt.poll_before_suspension(&mut Context::from_waker(Waker::noop()));
        assert_eq!(attempt.may_poll_foreign_future(), has_foreign_future);
        assert_eq!(attempt.take_mistake().is_some(), has_foreign_future);

        for _ in 0..BRANCHES {
            signal(&mut world, &mut attempt, "go");
        }
        assert_eq!(world.drive(&mut attempt, u32::MAX), Ended::Done);
    }
}

#[test]
fn branch_that_a_later_one_wakes_continues_in_a_replay() {
    let (mut world, mut attempt) = start("unlock", ());
    answer(&mut world, &mut attempt, 0);
    // The second poll stands for the wake of the task.
    for _ in 0..2 {
        world.drive(&mut attempt, u32::MAX);
    }
    assert_eq!(world.calls.len(), 2);

    let replayed = world.run();
    assert!(matches!(replayed, Ended::Waiting(_)), "{replayed:?}");
}

fn world_of_woken_branches(handler: &str, input: impl Serialize) -> World {
    let mut world = World::new::<Fan>(handler, json(input));
    world.journal[0].set_woken_branches();
    world
}

fn arguments(world: &World) -> Vec<u32> {
    world.calls.iter().map(|call| serde_json::from_slice(&call.parameter).unwrap()).collect()
}

#[test]
fn woken_branch_precedes_the_next_result_also_in_a_replay() {
    let mut world = world_of_woken_branches("unlock_middle", ());
    let mut attempt = world.start();
    world.drive(&mut attempt, u32::MAX);
    for call in [1, 0] {
        answer(&mut world, &mut attempt, call);
        // The second poll stands for the wake of the task.
        for _ in 0..2 {
            world.drive(&mut attempt, u32::MAX);
        }
    }
    assert_eq!(arguments(&world), [0, 1, 2, 0]);
    assert_eq!(world.start().rehearse(), Ok(()));
}

#[test]
fn woken_branch_of_an_older_flow_keeps_its_place_after_a_result_at_hand() {
    let (mut world, mut attempt) = start("unlock_middle", ());
    for call in [1, 0] {
        answer(&mut world, &mut attempt, call);
    }
    world.drive(&mut attempt, u32::MAX);
    assert_eq!(arguments(&world), [0, 1, 0, 2]);
    assert_eq!(world.start().rehearse(), Ok(()));
}

/// Answers the open calls in a mixed order, each with a new budget of the task. Then replays with a single budget.
async fn run_and_replay(mut world: World) -> World {
    let mut attempt = world.start();
    let mut answered = 0;
    let mut open = Vec::new();
    while let Ended::Waiting(_) = world.drive(&mut attempt, u32::MAX) {
        open.extend(answered + open.len()..world.calls.len());
        let call = open.swap_remove(answered * 7 % open.len());
        answer(&mut world, &mut attempt, u32::try_from(call).unwrap());
        answered += 1;
        tokio::task::yield_now().await;
    }
    assert!(world.outcome.is_some());
    assert_eq!(world.run(), Ended::Done);
    world
}

#[tokio::test]
async fn join_with_a_semaphore_beyond_the_budget_of_its_task_replays() {
    for permits in [8, 140] {
        let world = run_and_replay(world_of_woken_branches("with_semaphore", permits)).await;
        assert_eq!(outcome::<Vec<u32>>(&world), Vec::from_iter(0..ITEMS));
    }
}

#[tokio::test]
async fn pipeline_with_a_channel_beyond_the_budget_of_its_task_replays() {
    let world = run_and_replay(world_of_woken_branches("with_channel", ())).await;
    assert_eq!(world.calls.len(), (ITEMS + ITEMS / 3) as usize);
}

#[test]
fn action_that_a_result_has_skipped_continues_in_its_combinator() {
    let mut world = world_of_woken_branches("step_after_signal", ());
    let mut attempt = world.start();
    assert_eq!(world.drive(&mut attempt, u32::MAX), Ended::Busy);
    signal(&mut world, &mut attempt, "go");
    assert_eq!(world.drive(&mut attempt, u32::MAX), Ended::Done);
}

#[tokio::test]
async fn code_that_always_yields_still_receives_its_result() {
    for handler in ["restless", "beside_busy_step"] {
        let mut world = world_of_woken_branches(handler, ());
        let mut attempt = world.start();
        world.drive(&mut attempt, u32::MAX);
        signal(&mut world, &mut attempt, "go");
        assert_eq!(world.drive(&mut attempt, u32::MAX), Ended::Done, "{handler}");
    }
}

/// Grants one permit at a time, and returns the polls of each step.
fn polls_of_limited_steps(count: u32) -> u32 {
    POLLS.set(0);
    let mut attempt = World::new::<Fan>("limited", json(count)).start();
    let mut requests = VecDeque::new();
    while let Progress::Pending { messages, .. } = attempt.poll(&mut Context::from_waker(Waker::noop())) {
        if messages.is_empty() {
            let payload = requests.pop_front().unwrap();
            attempt.notify(0, JournalRow::new(RawMessage { code: Code::STEP_PERMITTED, payload }, Millis(0)));
        } else {
            let asked = messages.into_iter().filter(|message| message.code == Code::STEP_PERMIT);
            requests.extend(asked.map(|message| message.payload));
            attempt.committed();
        }
    }
    assert!(requests.is_empty());
    POLLS.take() / count
}

#[test]
fn permit_in_a_wide_join_polls_only_the_steps_with_claims() {
    let claiming_steps = 128;
    let polls = polls_of_limited_steps(800);
    assert!(polls < 4 * claiming_steps, "{polls} polls");
}

fn world_of_steps(handler: &str, input: impl Serialize) -> World {
    let world = World::new::<Fan>(handler, json(input));
    RAN.take();
    CLOCK.set(Some(Rc::clone(&world.clock)));
    world
}

#[test]
fn joined_steps_that_end_at_once_share_commits_and_replay() {
    let mut world = world_of_steps("steps", (4_000, 0, 0));
    // The acceptance is a round too.
    assert_eq!((world.run(), world.rounds), (Ended::Done, 5));
    assert_eq!(world.run(), Ended::Done);
    assert_eq!(RAN.take().len(), 4_000);
}

#[test]
fn large_or_slow_joined_steps_end_their_poll() {
    for (bytes, ms, started) in [(400_000, 0, 3), (0, 4, 3), (0, 50, 1)] {
        let mut world = world_of_steps("steps", (5, bytes, ms));
        assert_eq!(world.run_crashing(0), Ended::Crashed);
        assert_eq!(RAN.take().len(), started, "{bytes} bytes, {ms} ms");
    }
}

#[test]
fn joined_step_passes_only_results_that_cannot_change_its_path() {
    for (shape, before_the_commit, later) in [
        ("nested joins", "abc", ""),
        ("chain in a join", "ac", "b"),
        ("race in a join", "ac", ""),
        ("join before its rival", "ab", ""),
        ("join after its rival", "a", ""),
        ("foreign race in a join", "ac", ""),
    ] {
        let mut world = world_of_steps("shaped", shape);
        assert_eq!(world.run_crashing(0), Ended::Crashed, "{shape}");
        assert_eq!(RAN.take(), before_the_commit, "{shape}");
        assert_eq!(world.run(), Ended::Done, "{shape}");
        assert_eq!(RAN.take(), format!("{before_the_commit}{later}"), "{shape}");
    }
}

#[test]
fn panic_of_a_joined_step_keeps_the_results_before_it() {
    let mut world = world_of_steps("shaped", "panic in a join");
    for _ in 0..2 {
        let mut attempt = world.start();
        assert!(catch_unwind(AssertUnwindSafe(|| world.drive(&mut attempt, u32::MAX))).is_err());
        world.apply(attempt.salvage());
    }
    assert_eq!(RAN.take(), "ab");
}
