use abide_model::command::{Body, OutcomeKind, Verb};
use abide_model::idempotency::ArgumentHashes;
use abide_model::protocol::{Failure, caller};

use super::*;
use crate::testing::*;

fn with_argument(number: u64, invoke: Invoke) -> Invoke {
    let hashes = ArgumentHashes { whole: number << 16, filled: number << 40 };
    Invoke { digest: RequestDigest::of_argument(hashes, 1).0, ..invoke }
}

fn direct_turn(world: &World, invoke: Invoke) -> Body {
    Body::Turn(record(id(1), Some(invoke), world.object().version(), vec![set("a", "1")]))
}

#[test]
fn other_argument_is_refused_in_every_stage_and_on_both_paths() {
    let request = |number| with_argument(number, keyed(1, turn_on("k")));
    for stage in ["scheduled", "queued", "completed"] {
        let mut world = World::new();
        world.apply(match stage {
            "scheduled" => invoked(Invoke { execute_at: 2000, ..request(1) }),
            "queued" => invoked(request(1)),
            _ => direct_turn(&world, request(1)),
        });
        let send = Invoke { one_way: true, ..request(2) };
        for other in [invoked(request(2)), invoked(send), direct_turn(&world, request(2))] {
            assert_eq!(refusal(&world.changes_nothing(5, other)), Some(422), "{stage}");
        }
        // A handler's message has no digest.
        for retry in [request(1), keyed(1, turn_on("k"))] {
            assert_eq!(refusal(&world.changes_nothing(6, invoked(retry))), None, "{stage}");
        }
    }
}

#[test]
fn digest_below_its_level_is_neither_stored_nor_compared_later() {
    let call = keyed(1, turn_on("k"));
    let send = Invoke { one_way: true, ..call.clone() };
    let mut new_node = World::new();
    let mut old_node = World::new();
    new_node.machine.set_version(LEVEL_16);
    old_node.machine.set_version(LEVEL_16);
    for (number, request) in [(1, &call), (2, &send)] {
        let with_digest = with_argument(number, request.clone());
        assert_eq!(new_node.apply(invoked(with_digest)), old_node.apply(invoked(request.clone())));
        assert_eq!(new_node.rows, old_node.rows);
    }

    new_node.machine.set_version(level::REQUEST_DIGESTS);
    assert_eq!(new_node.changes_nothing(5, invoked(with_argument(3, call))), [known(5, id(1))]);
}

#[test]
fn private_result_names_its_caller_however_it_ends() {
    let mut request = Invoke { digest: RequestDigest::default().private().0, ..keyed(1, turn_on("k")) };
    caller::add(&mut request.headers, "ada", Some("https://id.example"));
    let from_mailbox = Body::Turn(from_mailbox(1, version(0, 0), vec![]));
    for commands in [
        vec![direct_turn(&World::new(), request.clone())],
        vec![invoked(request.clone()), from_mailbox],
        vec![invoked(request.clone()), order(id(1), Verb::Cancel)],
    ] {
        let mut world = World::new();
        for command in commands {
            world.apply(command);
        }
        let owner = world.completion(id(1)).outcome.unwrap().owner.unwrap();
        assert!(owner.is_sender_of(&request.headers) && owner.excludes_other(true), "{owner:?}");
    }
}

#[test]
fn retry_of_a_request_that_ended_before_its_start_gets_409() {
    let delayed = |invoke| Invoke { one_way: true, execute_at: 2000, ..invoke };
    for request in [delayed(keyed(1, turn_on("k"))), delayed(keyed(1, plain_flow())), delayed(run_call("w"))] {
        for verb in [Verb::Cancel, Verb::Kill] {
            let id = request.id().unwrap();
            let mut world = World::new();
            world.apply(invoked(request.clone()));
            world.apply(order(id, verb));
            let effects = world.changes_nothing(5, invoked(request.clone()));
            let Effect::Completed { outcome, .. } = &effects[1] else { panic!("{effects:?}") };
            assert!(matches!(outcome.kind, Some(OutcomeKind::Failure(Failure { code: 409, .. }))));

            world.at(6000).apply(fire());
            assert_eq!(world.status(id), "unknown");
        }
    }
}

#[test]
fn cancelled_message_of_a_handler_or_of_the_previous_level_frees_its_key() {
    let request = Invoke { one_way: true, execute_at: 2000, ..keyed(1, turn_on("k")) };
    let message = Invoke { invoked_by: bytes(id(9)), ..request.clone() };
    for (level, request) in [(level::RETAINED_CANCELLATIONS, message), (LEVEL_16, request)] {
        let mut world = World::new();
        world.machine.set_version(level);
        world.apply(invoked(request));
        world.apply(order(id(1), Verb::Cancel));
        assert_eq!(world.status(id(1)), "unknown");
    }
}
