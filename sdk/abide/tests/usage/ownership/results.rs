//! Stored results and idempotency keys.

use super::*;

const FOREIGN: &str = "belongs to another caller";

/// Checks its caller by hand.
#[object]
struct Diary {
    entries: u32,
}

fn check_owner(caller: Option<&str>, key: &str) -> Result<(), Terminal> {
    if caller == Some(key) { Ok(()) } else { Err(Terminal::new(403, "not yours")) }
}

#[handlers]
impl Diary {
    fn write(&mut self, cx: &mut Turn) -> Result<u32, Terminal> {
        check_owner(cx.caller(), cx.key())?;
        self.entries += 1;
        Ok(self.entries)
    }

    async fn write_slowly(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        check_owner(cx.caller(), cx.key_str())?;
        cx.sleep(SECOND).await?;
        self.entries += 1;
        Ok(self.entries)
    }

    /// Fails after an effect.
    async fn write_then_refuse(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.entries += 1;
        cx.sleep(SECOND).await?;
        check_owner(cx.caller(), cx.key_str())
    }

    /// Reads its caller only in a step, which a replay skips.
    async fn greet(&self, cx: &mut Flow) -> Result<String, Terminal> {
        let cx = &*cx;
        let name = cx.run("name", || async move { Ok(cx.caller().unwrap_or_default().to_owned()) }).await?;
        cx.sleep(MINUTE * 5).await?;
        Ok(name)
    }

    fn count(&mut self, _cx: &mut Turn) -> u32 {
        self.entries += 1;
        self.entries
    }
}

#[service(authorize = is_agent)]
struct Translator;

#[handlers]
impl Translator {
    fn now(&self, _cx: &mut Turn, text: String) -> String {
        text
    }

    async fn later(&self, _cx: &mut Flow, text: String) -> Result<String, Terminal> {
        Ok(text)
    }
}

#[workflow(authorize = Self::allows)]
struct Export {
    rows: u32,
}

#[handlers]
impl Export {
    fn allows(&self, request: &AccessRequest) -> bool {
        request.caller() == Some(request.key())
    }

    async fn run(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        self.rows = cx.promise::<u32>("rows").await?;
        Ok(self.rows)
    }

    async fn provide(&self, cx: &mut Flow, rows: u32) -> Result<(), Terminal> {
        cx.promise::<u32>("rows").resolve(&rows).await
    }
}

fn diary(world: &World, name: &str) -> DiaryClient<abide::client::OutsideCaller> {
    world.client_as(name, &[]).object::<Diary>("ada")
}

#[abide::test(bind(Ticket), crash_at_every_commit)]
async fn repeated_key_is_answered_only_for_its_caller_and_runs_once(world: World) {
    let note = |name: &str, claims: &[&str]| {
        world.client_as(name, claims).object::<Ticket>("1").note("x".into()).idempotency_key("k")
    };
    ticket(&world, "ada").open().await.unwrap();
    assert_refused(note("bob", &[]).await);
    assert_eq!(note("backend-1", &["agent"]).await.unwrap(), 1);
    assert_refused(note("bob", &[]).await);
    assert_fails(note("backend-2", &["agent"]).await, FOREIGN);
    assert_eq!(note("backend-1", &["agent"]).await.unwrap(), 1);
    assert_eq!(ticket(&world, "ada").count().await.unwrap(), 1);
}

#[abide::test(bind(Diary), crash_at_every_commit)]
async fn result_of_handler_that_read_its_caller_is_private(world: World) {
    assert_eq!(diary(&world, "ada").write().idempotency_key("k").await.unwrap(), 1);
    assert_withheld(diary(&world, "bob").write().idempotency_key("k").await);
    assert_eq!(diary(&world, "ada").write().idempotency_key("k").await.unwrap(), 1);

    let sent = diary(&world, "ada").greet().idempotency_key("k").send().await.unwrap();
    let stranger = world.client_as("bob", &[]).invocation(sent.id);
    assert_fails(stranger.attach::<String>().await, FOREIGN);
    assert_fails(stranger.output::<String>().await, FOREIGN);
    assert_withheld(diary(&world, "bob").greet().idempotency_key("k").await);
    assert_eq!(diary(&world, "ada").greet().idempotency_key("k").await.unwrap(), "ada");
    assert_eq!(world.client().invocation(sent.id).attach::<String>().await.unwrap(), "ada");
}

#[abide::test(bind(Diary))]
async fn result_of_handler_that_ignores_its_caller_is_private_too(world: World) {
    assert_eq!(diary(&world, "backend-1").count().idempotency_key("k").await.unwrap(), 1);
    assert_withheld(diary(&world, "backend-2").count().idempotency_key("k").await);
    assert_eq!(world.state::<Diary>("ada").entries, 1);
}

#[abide::test(bind(Diary))]
async fn refusal_by_a_handler_frees_the_key_unless_it_had_effects(world: World) {
    let bob = diary(&world, "bob");
    let ada = diary(&world, "ada");
    assert_fails(bob.write().idempotency_key("k").await, "not yours");
    assert_eq!(ada.write().idempotency_key("k").await.unwrap(), 1);
    assert_fails(bob.write_slowly().idempotency_key("k").await, "not yours");
    assert_eq!(ada.write_slowly().idempotency_key("k").await.unwrap(), 2);

    assert_fails(bob.write_then_refuse().idempotency_key("k").await, "not yours");
    assert_withheld(ada.write_then_refuse().idempotency_key("k").await);
    assert_eq!(world.state::<Diary>("ada").entries, 3);
    world.advance(MINUTE * 60 * 25).await;
    assert_eq!(ada.write().idempotency_key("k").await.unwrap(), 4);
}

#[abide::test(bind(Translator))]
async fn results_of_a_service_stay_with_their_caller(world: World) {
    let translator = |name: &str, claims: &[&str]| world.client_as(name, claims).service::<Translator>();
    assert_refused(translator("bob", &[]).now("x".into()).await);
    assert_refused(translator("bob", &[]).later("x".into()).await);
    assert_refused(translator("bob", &[]).now("x".into()).send().await);

    let cy = translator("cy", &["agent"]);
    let di = translator("di", &["agent"]);
    for _ in 0..2 {
        assert_eq!(cy.now("secret".into()).idempotency_key("k").await.unwrap(), "secret");
        assert_eq!(cy.later("secret".into()).idempotency_key("k").await.unwrap(), "secret");
        assert_withheld(di.now("secret".into()).idempotency_key("k").await);
        assert_withheld(di.later("secret".into()).idempotency_key("k").await);
    }
}

#[abide::test(bind(Ticket))]
async fn expired_state_gives_the_next_owner_no_private_result(world: World) {
    ticket(&world, "ada").open().await.unwrap();
    world.advance(MINUTE * 60 * 23).await;
    // This turn changes nothing, so its result outlives the state.
    ticket(&world, "ada").open().idempotency_key("k").await.unwrap();
    world.advance(MINUTE * 60 * 2).await;
    assert_refused(ticket(&world, "ada").count().await);
    assert_withheld(ticket(&world, "bob").open().idempotency_key("k").await);
    ticket(&world, "bob").open().await.unwrap();
}

#[abide::test(bind(Ticket))]
async fn next_owner_of_a_key_gets_no_result_of_the_earlier_one(world: World) {
    ticket(&world, "ada").open().await.unwrap();
    let id = ticket(&world, "ada").note("x".into()).idempotency_key("k").send().await.unwrap().id;
    assign(&world, "bob").await;
    assert_withheld(ticket(&world, "bob").note("x".into()).idempotency_key("k").await);
    assert_fails(world.client_as("bob", &[]).invocation(id).output::<u64>().await, FOREIGN);
}

#[abide::test(bind(Ticket))]
async fn erased_object_gives_the_next_owner_no_result(world: World) {
    ticket(&world, "ada").open().await.unwrap();
    ticket(&world, "ada").note("x".into()).idempotency_key("k").await.unwrap();
    let mut watch = ticket(&world, "ada").count().watch();
    assert_eq!(watch.next().await.unwrap().unwrap(), 1);
    world.erase::<Ticket>("1").await.unwrap();
    assert_refused(watch.next().await.unwrap());

    ticket(&world, "bob").open().await.unwrap();
    let repeated = ticket(&world, "bob").note("x".into()).idempotency_key("k").await;
    assert!(matches!(repeated, Err(CallError::Rejected { code: 410, .. })), "{repeated:?}");
}

#[abide::test(bind(Export), crash_at_every_commit)]
async fn workflow_refuses_a_stranger_its_key_promises_and_result(world: World) {
    let ada = world.client_as("ada", &[]);
    let bob = world.client_as("bob", &[]);
    assert_refused(bob.workflow::<Export>("ada").run().send().await);
    assert_refused(bob.workflow::<Export>("ada").run().await);
    ada.workflow::<Export>("ada").run().send().await.unwrap();
    assert_refused(bob.workflow::<Export>("ada").provide(1).await);
    ada.workflow::<Export>("ada").provide(2).await.unwrap();
    assert_eq!(ada.workflow_handle::<Export>("ada").attach::<u32>().await.unwrap(), 2);
    assert_refused(bob.workflow_handle::<Export>("ada").attach::<u32>().await);
}
