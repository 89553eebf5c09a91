//! The option `authorize`, claims, and results that belong to their caller.

mod changes;
mod forwarding;
mod lives;
mod results;
mod rollouts;

use std::fmt::Debug;

use abide::prelude::*;
use abide::testing::{OperatorOrder, OrderAnswer, OrderDeployment, Status, World};
use abide::{Log, Map, RequestOrigin};

use super::{SECOND, assert_fails};

const MINUTE: Duration = Duration::from_secs(60);
const REFUSED: &str = "does not authorize";

#[object(authorize = Self::allows, state_ttl = "1d", journal_retention = "1d")]
struct Ticket {
    owner: Option<String>,
    guests: Map<String, bool>,
    notes: Log<String>,
}

#[handlers]
impl Ticket {
    fn allows(&self, request: &AccessRequest) -> bool {
        let Some(caller) = request.caller() else { return false };
        assert_ne!(caller, "bomb", "the owner is {:?}", self.owner);
        match &self.owner {
            Some(owner) => owner == caller || request.has_claim("agent") || self.guests.get(caller).is_some(),
            None => request.handler().starts_with("open"),
        }
    }

    fn open(&mut self, cx: &mut Turn) {
        self.owner = cx.caller().map(str::to_owned);
    }

    async fn open_slowly(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(SECOND).await?;
        self.owner = cx.caller().map(str::to_owned);
        Ok(())
    }

    fn note(&mut self, _cx: &mut Turn, text: String) -> u64 {
        self.notes.push(text);
        self.notes.len()
    }

    /// Holds the key for a minute.
    async fn hold(&mut self, cx: &mut Flow) -> Result<u64, Terminal> {
        cx.sleep(MINUTE).await?;
        Ok(self.notes.len())
    }

    /// Waits for the signal `go` without holding the key.
    async fn wait(&self, cx: &mut Flow) -> Result<u64, Terminal> {
        cx.signal::<u64>("go").await
    }

    /// Like `wait`, after an operation that the journal records.
    async fn sleep_and_wait(&self, cx: &mut Flow) -> Result<u64, Terminal> {
        cx.sleep(SECOND).await?;
        cx.signal::<u64>("go").await
    }

    /// Records nothing between its two signals.
    async fn relay(&self, cx: &mut Flow) -> Result<u64, Terminal> {
        cx.sleep(SECOND).await?;
        let value = cx.signal::<u64>("value").await?;
        Ok(value + cx.signal::<u64>("go").await?)
    }

    /// Records nothing before its two signals.
    async fn add_signals(&self, cx: &mut Flow) -> Result<u64, Terminal> {
        Ok(cx.signal::<u64>("value").await? + cx.signal::<u64>("go").await?)
    }

    /// Reads the notes after a minute, and returns after another one. A free key allows it, because of its name.
    async fn open_poll(&self, cx: &mut Flow) -> Result<u64, Terminal> {
        cx.sleep(MINUTE).await?;
        let count = cx.object::<Self>(cx.key()).count().await?;
        cx.sleep(MINUTE).await?;
        Ok(count)
    }

    async fn hand_over(&mut self, cx: &mut Flow, owner: String) -> Result<u64, Terminal> {
        self.owner = Some(owner);
        cx.sleep(SECOND).await?;
        Ok(self.notes.len())
    }

    fn discard(&mut self, cx: &mut Turn) -> u64 {
        cx.delete();
        self.notes.len()
    }

    fn crash(&mut self, _cx: &mut Turn) {
        panic!("a secret of {:?}", self.owner);
    }

    fn invite(&mut self, _cx: &mut Turn, guest: String) {
        self.guests.insert(guest, true);
    }

    #[handler(authorize = is_agent)]
    fn assign(&mut self, _cx: &mut Turn, owner: String) {
        self.owner = Some(owner);
    }

    fn count(&self, _cx: &Read) -> u64 {
        self.notes.len()
    }

    fn notes(&self, _cx: &Read) -> &Log<String> {
        &self.notes
    }
}

fn is_agent<T>(_: &T, request: &AccessRequest) -> bool {
    request.has_claim("agent")
}

/// Has no `authorize`.
#[object]
struct Mirror {
    seen: Vec<String>,
}

fn describe<'a>(origin: RequestOrigin, claims: impl Iterator<Item = &'a str>) -> String {
    format!("{origin:?} {:?}", claims.collect::<Vec<_>>())
}

#[handlers]
impl Mirror {
    fn turn(&mut self, cx: &mut Turn) {
        self.seen.push(describe(cx.origin(), cx.claims()));
    }

    fn read(&self, cx: &Read) -> String {
        describe(cx.origin(), cx.claims())
    }

    /// Forwards all of its headers.
    async fn flow(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(MINUTE).await?;
        self.seen.push(describe(cx.origin(), cx.claims()));
        let request = cx.object::<Self>(cx.key()).turn().header("x-restate-ingress-path", "/");
        cx.headers().into_iter().fold(request, |request, header| request.header(header.key, header.value)).send();
        Ok(())
    }
}

#[track_caller]
fn assert_refused<T: Debug, E: Debug>(result: Result<T, CallError<E>>) {
    assert!(matches!(result, Err(CallError::Rejected { code: 403, .. })), "{result:?}");
}

#[track_caller]
fn assert_withheld<T: Debug, E: Debug + abide::HandlerError>(result: Result<T, CallError<E>>) {
    assert!(result.as_ref().is_err_and(CallError::is_withheld), "{result:?}");
}

fn ticket(world: &World, name: &str) -> TicketClient<abide::client::OutsideCaller> {
    world.client_as(name, &[]).object::<Ticket>("1")
}

async fn assign(world: &World, owner: &str) {
    world.client_as("cy", &["agent"]).object::<Ticket>("1").assign(owner.to_owned()).await.unwrap();
}

#[abide::test(bind(Ticket))]
async fn stranger_is_refused_before_anything_is_stored(world: World) {
    let bob = ticket(&world, "bob");
    assert_refused(bob.note("no state yet".into()).await);
    ticket(&world, "ada").open().await.unwrap();
    let waiting = ticket(&world, "ada").wait().send().await.unwrap();
    world.advance(MINUTE * 5).await;

    let commits = world.commits();
    assert_refused(bob.open().await);
    assert_refused(bob.count().await);
    assert_refused(bob.count().idempotency_key("k").await);
    assert_refused(bob.notes(0).await);
    assert_refused(bob.hold().await);
    assert_refused(bob.wait().send().await);
    assert_refused(bob.note("x".into()).send_after(MINUTE).await);
    assert_refused(bob.count().watch().next().await.unwrap());
    let invocation = world.client_as("bob", &[]).invocation(waiting.id);
    assert_refused(invocation.attach::<u64>().await);
    assert_refused(invocation.output::<u64>().await);
    assert_refused(invocation.signal("go", &1).await);
    assert_refused(invocation.cancel().await);
    assert_refused(invocation.kill().await);
    world.settle().await;
    assert_eq!(world.commits(), commits);

    let own = world.client_as("ada", &[]).invocation(waiting.id);
    own.signal("go", &7).await.unwrap();
    assert_eq!(own.attach::<u64>().await.unwrap(), 7);
}

#[abide::test(bind(Ticket))]
async fn stranger_cannot_queue_at_a_busy_object(world: World) {
    ticket(&world, "ada").open().await.unwrap();
    ticket(&world, "ada").hold().send().await.unwrap();
    assert_refused(ticket(&world, "bob").note("x".into()).await);
    assert_eq!(world.unfinished().len(), 1);
}

#[abide::test(bind(Ticket), crash_at_every_commit)]
async fn function_of_handler_replaces_that_of_type(world: World) {
    ticket(&world, "ada").open().await.unwrap();
    assert_refused(ticket(&world, "ada").assign("bob".into()).await);
    assign(&world, "bob").await;
    assert_eq!(ticket(&world, "bob").note("mine".into()).await.unwrap(), 1);
    assert_eq!(ticket(&world, "bob").hold().await.unwrap(), 1);
    assert_refused(ticket(&world, "ada").count().await);
    assert_eq!(world.client().object::<Ticket>("1").count().await.unwrap(), 1);
}

#[abide::test(bind(Ticket), crash_at_every_commit)]
async fn second_of_two_queued_creators_is_refused_at_its_start(world: World) {
    world.client().object::<Ticket>("1").hold().send().await.unwrap();
    ticket(&world, "ada").open().send().await.unwrap();
    let turn = ticket(&world, "bob").open().idempotency_key("k").send().await.unwrap();
    let flow = ticket(&world, "bob").open_slowly().idempotency_key("k").send().await.unwrap();
    for id in [turn.id, flow.id] {
        assert_fails(world.client().invocation(id).attach::<()>().await, REFUSED);
    }
    assert_eq!(world.state::<Ticket>("1").owner.as_deref(), Some("ada"));

    // The refusals do not occupy their idempotency key.
    ticket(&world, "ada").open().idempotency_key("k").await.unwrap();
    ticket(&world, "ada").open_slowly().idempotency_key("k").await.unwrap();
}

#[abide::test(bind(Ticket))]
async fn lost_access_stops_delayed_work_but_not_a_begun_flow(world: World) {
    let ada = ticket(&world, "ada");
    ada.open().await.unwrap();
    let begun = ada.sleep_and_wait().send().await.unwrap();
    let idle = ada.wait().send().await.unwrap();
    let delayed = [
        ada.note("late".into()).send_after(MINUTE).await.unwrap(),
        ada.count().send_after(MINUTE).await.unwrap(),
        ada.wait().send_after(MINUTE).await.unwrap(),
    ];
    world.settle().await;
    assign(&world, "bob").await;
    world.advance(MINUTE * 5).await;
    for sent in delayed {
        assert_fails(world.client().invocation(sent.id).attach::<u64>().await, REFUSED);
    }
    assert_eq!(world.invocation(begun.id).unwrap().status, Status::Suspended);
    world.client().invocation(begun.id).signal("go", &3).await.unwrap();
    assert_eq!(world.client().invocation(begun.id).attach::<u64>().await.unwrap(), 3);

    // This flow has recorded nothing, so it is checked again when it resumes.
    world.client().invocation(idle.id).signal("go", &3).await.unwrap();
    assert_fails(world.client().invocation(idle.id).attach::<u64>().await, REFUSED);
}

#[abide::test(bind(Ticket))]
async fn backlog_of_refused_sends_ends_and_frees_the_key(world: World) {
    let ada = ticket(&world, "ada");
    ada.open().await.unwrap();
    let mut ids = Vec::new();
    for _ in 0..1_000 {
        ids.push(ada.note("late".into()).send_after(MINUTE * 5).await.unwrap().id);
    }
    assign(&world, "bob").await;
    world.advance(MINUTE * 10).await;
    assert!(world.unfinished().is_empty());
    for id in [ids[0], ids[999]] {
        assert_fails(world.client().invocation(id).attach::<u64>().await, REFUSED);
    }
    assert_eq!(ticket(&world, "bob").note("first".into()).await.unwrap(), 1);
}

#[abide::test(bind(Ticket))]
async fn restart_by_an_operator_is_checked_as_the_original_caller(world: World) {
    ticket(&world, "ada").open().await.unwrap();
    let id = ticket(&world, "ada").hold().send().await.unwrap().id;
    world.client().invocation(id).attach::<u64>().await.unwrap();
    assign(&world, "bob").await;
    let order = OperatorOrder::Restart { from: 0, deployment: OrderDeployment::Latest };
    let Ok(OrderAnswer::Created(again)) = world.control(id, order).await else { panic!("the restart is refused") };
    assert_fails(world.client().invocation(again).attach::<u64>().await, REFUSED);
}

#[abide::test(bind(Ticket))]
async fn watch_ends_for_the_caller_that_loses_access(world: World) {
    let ada = ticket(&world, "ada");
    ada.open().await.unwrap();
    ada.invite("eve".into()).await.unwrap();
    let mut owner = ada.count().watch();
    let mut stream = ada.notes(0).watch();
    let mut guest = ticket(&world, "eve").count().watch();
    assert_eq!(owner.next().await.unwrap().unwrap(), 0);
    assert!(stream.next().await.unwrap().unwrap().entries.is_empty());
    assert_eq!(guest.next().await.unwrap().unwrap(), 0);

    // The results do not change.
    assign(&world, "bob").await;
    assert_refused(owner.next().await.unwrap());
    assert!(owner.next().await.is_none());
    assert_refused(stream.next().await.unwrap());
    ticket(&world, "bob").note("x".into()).await.unwrap();
    assert_eq!(guest.next().await.unwrap().unwrap(), 1);
}

#[abide::test(bind(Ticket))]
async fn attach_is_refused_if_access_ends_during_the_wait(world: World) {
    ticket(&world, "ada").open().await.unwrap();
    let id = ticket(&world, "ada").wait().send().await.unwrap().id;
    let invocation = world.client_as("ada", &[]).invocation(id);
    let (attached, ()) = tokio::join!(invocation.attach::<u64>(), async {
        world.advance(SECOND).await;
        assign(&world, "bob").await;
        world.client().invocation(id).signal("go", &1).await.unwrap();
    });
    assert_refused(attached);
}

#[abide::test(bind(Ticket))]
async fn panic_in_function_refuses_without_its_message(world: World) {
    ticket(&world, "ada").open().await.unwrap();
    let bomb = ticket(&world, "bomb");
    let errors =
        [bomb.note("x".into()).await.unwrap_err().to_string(), bomb.hold().send().await.unwrap_err().to_string()];
    for error in errors {
        assert!(error.contains("`authorize` panicked") && !error.contains("ada"), "{error}");
    }
    assert!(world.unfinished().is_empty());
    assert_eq!(ticket(&world, "ada").count().await.unwrap(), 0);
}

#[abide::test(bind(Mirror), crash_at_every_commit)]
async fn claims_survive_replay_and_are_not_passed_on(world: World) {
    let mirror = world.client().acting_as("ädä", &["a,b", "c d"]).unwrap().object::<Mirror>("1");
    let verified = r#"Verified ["a,b", "c d"]"#;
    assert_eq!(mirror.read().header("x-abide-caller-claims", "admin").await.unwrap(), verified);
    mirror.flow().await.unwrap();
    mirror.turn().await.unwrap();
    assert_eq!(world.state::<Mirror>("1").seen, [verified, "Trusted []", verified]);
}

#[abide::test(bind(Mirror))]
async fn claims_above_the_limit_are_refused(world: World) {
    let read = async |bytes| world.client_as("ada", &[&"x".repeat(bytes)]).object::<Mirror>("1").read().await;
    read(16 << 10).await.unwrap();
    assert_fails(read((16 << 10) + 1).await, "more than the limit of 16384");
    assert!(world.client().acting_as("", &[]).is_err());
}
