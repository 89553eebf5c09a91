//! Requests and results that meet a change of the key's owner.

use super::*;

async fn open_for_ada(world: &World) -> TicketClient<abide::client::OutsideCaller> {
    let ada = ticket(world, "ada");
    ada.open().await.unwrap();
    ada.note("of ada".into()).await.unwrap();
    ada
}

#[abide::test(bind(Ticket))]
async fn long_poll_of_a_former_owner_is_withheld(world: World) {
    let ada = open_for_ada(&world).await;
    assert_eq!(ada.open_poll().await.unwrap(), 1);
    let (polled, ()) = tokio::join!(ada.open_poll(), async {
        ada.open_slowly().await.unwrap();
        ada.hand_over("bob".into()).await.unwrap();
        ticket(&world, "bob").note("of bob".into()).await.unwrap();
    });
    assert_withheld(polled);
}

#[abide::test(bind(Ticket))]
async fn long_poll_of_a_free_key_gets_nothing_of_an_owner_in_between(world: World) {
    let poll = || ticket(&world, "eve").open_poll().idempotency_key("k");
    let id = poll().send().await.unwrap().id;
    world.advance(SECOND).await;
    let ada = open_for_ada(&world).await;
    world.advance(MINUTE).await;
    ada.discard().await.unwrap();
    assert_withheld(poll().await);
    assert_refused(world.client_as("eve", &[]).invocation(id).attach::<u64>().await);
}

#[abide::test(bind(Ticket))]
async fn call_that_ends_its_own_access_gets_its_result_and_its_retry_is_not_refused(world: World) {
    let ada = open_for_ada(&world).await;
    let hand_over = || ada.hand_over("bob".into()).idempotency_key("k");
    assert_eq!(hand_over().await.unwrap(), 1);
    assert_withheld(hand_over().await);
    hand_over().send().await.unwrap();
    assert_refused(ada.hand_over("bob".into()).idempotency_key("new").await);

    let discard = |name| ticket(&world, name).discard().idempotency_key("k");
    assert_eq!(discard("bob").await.unwrap(), 1);
    assert_withheld(discard("bob").await);
    assert_refused(discard("eve").await);
    world.erase::<Ticket>("1").await.unwrap();
    assert_eq!(discard("bob").await.unwrap_err().code(), 410);
}

#[abide::test(bind(Ticket))]
async fn trusted_results_end_with_the_state(world: World) {
    let ada = open_for_ada(&world).await;
    let trusted = world.client().object::<Ticket>("1");
    trusted.note("x".into()).idempotency_key("k").await.unwrap();
    trusted.hold().idempotency_key("k").await.unwrap();
    let read = trusted.count().idempotency_key("k").send().await.unwrap().id;
    assert_eq!(world.client_as("ada", &[]).invocation(read).attach::<u64>().await.unwrap(), 2);
    ada.note("later".into()).await.unwrap();
    assert_eq!(ada.note("x".into()).idempotency_key("k").await.unwrap(), 2);
    assert_eq!(ada.hold().idempotency_key("k").await.unwrap(), 2);

    trusted.discard().idempotency_key("k").await.unwrap();
    let bob = ticket(&world, "bob");
    bob.open().await.unwrap();
    assert_withheld(bob.note("x".into()).idempotency_key("k").await);
    assert_withheld(bob.hold().idempotency_key("k").await);
    assert_withheld(bob.discard().idempotency_key("k").await);
    assert_refused(world.client_as("bob", &[]).invocation(read).output::<u64>().await);
    assert_eq!(trusted.hold().idempotency_key("k").await.unwrap(), 2);
}

#[abide::test(bind(Ticket))]
async fn trusted_transaction_result_ends_with_any_of_its_keys(world: World) {
    let note_both = |client: &Client| {
        let note = |key| client.object::<Ticket>(key).note("x".into());
        client.transaction((note("1"), note("2")))
    };
    let ada = world.client_as("ada", &[]);
    for key in ["1", "2"] {
        ada.object::<Ticket>(key).open().await.unwrap();
    }
    for key in ["1", "2"] {
        let counts = note_both(&world.client()).idempotency_key(key).await.unwrap();
        assert_eq!(note_both(&ada).idempotency_key(key).await.unwrap(), counts);
        ada.object::<Ticket>(key).discard().await.unwrap();
        ada.object::<Ticket>(key).open().await.unwrap();
        assert!(note_both(&ada).idempotency_key(key).await.unwrap_err().as_call_error().is_withheld());
    }
}

#[abide::test(bind(Ticket))]
async fn waiting_send_of_a_former_owner_swallows_no_request(world: World) {
    let note = |name, text: &str| ticket(&world, name).note(text.into()).idempotency_key("k");
    open_for_ada(&world).await.invite("bob".into()).await.unwrap();
    note("ada", "same").send_after(MINUTE).await.unwrap();
    note("bob", "same").send().await.unwrap();
    assert_eq!(note("bob", "other").send().await.unwrap_err().code(), 422);

    assign(&world, "bob").await;
    assert_eq!(note("bob", "same").send().await.unwrap_err().code(), 409);
    let (retried, joined) = tokio::join!(note("ada", "same"), note("bob", "same"));
    assert_refused(retried);
    assert!(matches!(joined, Err(CallError::Rejected { code: 409, .. })), "{joined:?}");
    assert_refused(note("ada", "same").send().await);
    assert_eq!(note("bob", "other").await.unwrap(), 2);
}

#[abide::test(bind(Ticket), crash_at_every_commit)]
async fn trusted_send_that_joins_a_waiting_request_runs_only_if_that_is_refused(world: World) {
    let ada = open_for_ada(&world).await;
    let trusted = world.client().object::<Ticket>("1");
    for (owner, notes) in [("ada", 2), ("bob", 3)] {
        ada.note("same".into()).idempotency_key(owner).send_after(MINUTE).await.unwrap();
        ada.hand_over("ada".into()).idempotency_key(owner).send_after(MINUTE).await.unwrap();
        trusted.note("same".into()).idempotency_key(owner).send().await.unwrap();
        trusted.hand_over("ada".into()).idempotency_key(owner).send().await.unwrap();
        assign(&world, owner).await;
        world.advance(MINUTE * 2).await;
        assert_eq!(ada.count().await.unwrap(), notes);
    }
}

#[abide::test(bind(Ticket))]
async fn send_does_not_join_a_waiting_call_of_another_caller(world: World) {
    let note = |name| ticket(&world, name).note("same".into()).idempotency_key("k");
    let ada = open_for_ada(&world).await;
    ada.invite("bob".into()).await.unwrap();
    ada.hold().send().await.unwrap();
    let (called, sent) = tokio::join!(note("ada"), async {
        world.advance(SECOND).await;
        note("bob").send().await
    });
    assert_eq!(called.unwrap(), 2);
    assert_eq!(sent.unwrap_err().code(), 409);
}

#[abide::test(bind(Ticket))]
async fn trusted_shared_flow_without_a_journal_keeps_the_life_of_its_start(world: World) {
    let ada = open_for_ada(&world).await;
    let trusted = world.client();
    let mut ids = Vec::new();
    // Only the first flow finds a life without a number.
    for key in ["first", "second"] {
        ids.push(trusted.object::<Ticket>("1").wait().idempotency_key(key).send().await.unwrap().id);
        world.settle().await;
    }
    let result = async |caller, id| {
        trusted.invocation(id).signal("go", &7).await.unwrap();
        world.client_as(caller, &[]).invocation(id).attach::<u64>().await
    };
    ada.discard().await.unwrap();
    ticket(&world, "bob").open().await.unwrap();
    for id in ids {
        assert_refused(result("bob", id).await);
    }
    let later = trusted.object::<Ticket>("1").wait().idempotency_key("later").send().await.unwrap().id;
    assert_eq!(result("bob", later).await.unwrap(), 7);
}

#[abide::test(bind(Ticket))]
async fn trusted_shared_flow_from_a_free_key_keeps_the_first_life_that_it_loads(world: World) {
    let trusted = world.client();
    let id = trusted.object::<Ticket>("1").relay().idempotency_key("early").send().await.unwrap().id;
    world.advance(MINUTE * 5).await;
    let ada = open_for_ada(&world).await;
    trusted.invocation(id).signal("value", &7).await.unwrap();
    world.settle().await;
    ada.discard().await.unwrap();
    ticket(&world, "bob").open().await.unwrap();
    trusted.invocation(id).signal("go", &0).await.unwrap();
    assert_refused(world.client_as("bob", &[]).invocation(id).attach::<u64>().await);
    assert_eq!(trusted.invocation(id).attach::<u64>().await.unwrap(), 7);
}

#[abide::test(bind(Ticket))]
async fn trusted_call_that_joins_a_refused_request_runs(world: World) {
    let ada = open_for_ada(&world).await;
    ada.note("same".into()).idempotency_key("k").send_after(MINUTE).await.unwrap();
    assign(&world, "bob").await;
    let trusted = world.client().object::<Ticket>("1");
    assert_eq!(trusted.note("same".into()).idempotency_key("k").await.unwrap(), 2);
}

#[abide::test(bind(Ticket))]
async fn trusted_shared_flow_from_a_free_key_keeps_the_life_of_its_first_signal(world: World) {
    let trusted = world.client();
    let id = trusted.object::<Ticket>("1").relay().idempotency_key("early").send().await.unwrap().id;
    world.advance(MINUTE * 5).await;
    let ada = open_for_ada(&world).await;
    // The flow does not await this signal yet, so no attempt loads the state.
    trusted.invocation(id).signal("go", &7).await.unwrap();
    ada.discard().await.unwrap();
    ticket(&world, "bob").open().await.unwrap();
    trusted.invocation(id).signal("value", &0).await.unwrap();
    assert_refused(world.client_as("bob", &[]).invocation(id).attach::<u64>().await);
    assert_eq!(trusted.invocation(id).attach::<u64>().await.unwrap(), 7);
}

#[abide::test(bind(Ticket))]
async fn signal_before_the_first_append_stays_with_its_owner(world: World) {
    let trusted = world.client();
    for delay in [Duration::ZERO, MINUTE] {
        let start = async || trusted.object::<Ticket>("1").add_signals().send_after(delay).await.unwrap().id;
        let finish = async |caller, id| {
            trusted.invocation(id).signal("value", &0).await.unwrap();
            world.client_as(caller, &[]).invocation(id).attach::<u64>().await
        };
        for (caller, expected) in [("ada", Ok(7)), ("bob", Err(403))] {
            let id = start().await;
            world.settle().await;
            let ada = open_for_ada(&world).await;
            world.client_as("ada", &[]).invocation(id).signal("go", &7).await.unwrap();
            if caller == "bob" {
                ada.discard().await.unwrap();
                ticket(&world, caller).open().await.unwrap();
            }
            assert_eq!(finish(caller, id).await.map_err(|error| error.code()), expected, "{delay:?}");
            ticket(&world, caller).discard().await.unwrap();
        }
    }
}

#[abide::test(bind(Ticket))]
async fn trusted_batch_and_attach_that_join_refused_requests_get_their_own_results(world: World) {
    let ada = open_for_ada(&world).await;
    ada.note("same".into()).idempotency_key("call").send_after(MINUTE).await.unwrap();
    ada.note("same".into()).idempotency_key("send").send_after(MINUTE * 5).await.unwrap();
    assign(&world, "bob").await;
    let trusted = world.client();
    let note = |key| trusted.object::<Ticket>("1").note("same".into()).idempotency_key(key);
    let called = trusted.batch(vec![note("call"), note("next")]).await;
    let sent = note("send").send().await.unwrap().id;
    let attached = trusted.invocation(sent).attach::<u64>().await;
    assert_eq!((called, attached.ok()), (vec![Ok(2), Ok(3)], Some(4)));
}

#[abide::test(bind(Ticket))]
async fn stored_panic_shows_the_next_owner_no_text(world: World) {
    let crash = |client: Client| client.object::<Ticket>("1").crash().idempotency_key("k");
    let ada = open_for_ada(&world).await;
    assert_fails(ada.crash().idempotency_key("k").await, "handler panicked");
    ada.discard().await.unwrap();
    ticket(&world, "bob").open().await.unwrap();
    // The role would let him read the cause of his own failures.
    let bob = world.client_as("bob", &["operate"]);
    let stored = bob.invocation(crash(world.client()).send().await.unwrap().id);
    assert_fails(stored.attach::<()>().await, "operators can read the cause");
    assert_fails(stored.output::<()>().await, "operators can read the cause");
    assert_fails(crash(bob).await, "operators can read the cause");
    assert_fails(crash(world.client()).await, "a secret");
}

#[object(authorize = is_agent)]
struct Badge {}

#[handlers]
impl Badge {
    #[handler(retry(max_attempts = 1, exhausted = "fail"))]
    async fn issue(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("print", || async { Err(std::io::Error::other("a secret").into()) }).await
    }
}

#[abide::test(bind(Badge))]
async fn failure_without_an_owner_shows_its_text_only_to_its_sender(world: World) {
    let issue = |name| world.client_as(name, &["operate", "agent"]).object::<Badge>("1").issue().idempotency_key("k");
    let own = issue("ada").await.unwrap_err();
    assert!(own.to_string().contains("a secret"), "{own}");
    let foreign = issue("bob").await.unwrap_err();
    assert!(foreign.code() == own.code() && !foreign.to_string().contains("a secret"), "{foreign}");
}
