//! Sizes, cyclic calls and credentials before and after feature level 9.

use abide_model::command::{Body, Command, FlowMessage, Invoke};
use abide_model::limits::{BODY_BYTES_MAX, FAILURE_MESSAGE_BYTES_MAX};
use abide_model::protocol::{Call, Code, Failure, Header, Input, Output, OutputResult};
use abide_model::table::Letters;

use crate::size;
use crate::testing::*;

fn world(version: u8) -> World {
    let mut world = World::new();
    world.machine.set_version(version);
    world
}

fn input_of(world: &World, n: u128) -> Input {
    world.stored_journal(id(n))[0].message().decode().unwrap()
}

fn error_output(text: String) -> FlowMessage {
    let result = Some(OutputResult::Failure(Failure::new(500, text)));
    message(Code::OUTPUT, &Output { name: String::new(), result })
}

#[test]
fn larger_limits_apply_from_format_9() {
    for (version, accepted) in [(LEVEL_8, false), (LEVEL_9, true)] {
        let mut world = world(version);
        let large = Invoke { input: vec![0; BODY_BYTES_MAX].into(), ..invoke(1, plain_flow()) };
        assert!(size::fit(&mut Command::new(invoked(large.clone()))).is_ok());
        world.apply(invoked(large));
        world.apply(invoked(invoke(2, flow_on(&"k".repeat(1_500)))));
        world.apply(invoked(Invoke { idempotency_key: Some("i".repeat(300)), ..invoke(3, plain_flow()) }));
        let writer = world.start_flow(4, flow_on("k"));
        world.append(writer, vec![set_state("a", &"v".repeat(5 << 20))]);
        for n in 1..=4 {
            assert_eq!(world.status(id(n)) == "running", accepted, "invocation {n} in format {version}");
        }
    }
}

#[test]
fn large_argument_is_taken_from_the_journal_entry() {
    let mut world = World::new();
    let caller = world.start_flow(1, plain_flow());
    let call = Call { parameter: vec![7; 12 << 20].into(), result_completion_id: 2, ..Call::default() };
    let callee = Some(Box::new(Invoke { input: "".into(), ..invoke(2, plain_flow()) }));
    world.append(caller, vec![FlowMessage { callee, ..message(Code::CALL, &call) }]);
    assert_eq!(input_of(&world, 2).value.unwrap().content.len(), 12 << 20);
}

#[test]
fn dead_letter_with_largest_input_shortens_its_failure() {
    let mut world = World::new();
    world.apply(invoked(Invoke { input: vec![0; BODY_BYTES_MAX].into(), one_way: true, ..invoke(1, plain_flow()) }));
    world.append(id(1), vec![error_output("x".repeat(2 << 20)), end()]);
    let (_, letter) = world.rows.all::<Letters>().remove(0);
    assert_eq!(letter.failure.unwrap().message.len(), FAILURE_MESSAGE_BYTES_MAX);
}

#[test]
fn self_call_of_a_deployment_queues_from_format_9() {
    for (version, code, queues) in [(LEVEL_9, "dp_1a", true), (LEVEL_8, "dp_1a", false), (LEVEL_9, "2", false)] {
        let mut world = world(version);
        let caller = world.start_flow(1, flow_on("k"));
        let mut body = appended(caller, 1, 1, 1, vec![call(invoke(2, flow_on("k")), 1)]);
        let Body::Append(append) = &mut body else { unreachable!() };
        append.version = code.into();
        world.apply(body);
        assert_eq!(world.status(id(2)) == "pending", queues, "{code} in format {version}");
        if queues {
            world.append(caller, vec![output("timed out"), end()]);
            assert_eq!((world.status(id(2)), world.row(id(2)).chain.len()), ("running", 0));
        }
    }
}

#[test]
fn retained_journal_drops_credentials_after_success() {
    let all = ["authorization", "x-color", "Cookie"];
    for (version, result, kept) in [
        (LEVEL_9, output("done"), &["x-color"][..]),
        (LEVEL_9, error_output("no".into()), &all),
        (LEVEL_8, output("done"), &all),
    ] {
        let mut world = world(version);
        let headers = all.map(|key| Header { key: key.into(), value: "v".into() }).into();
        world.apply(invoked(Invoke { headers, journal_retention_ms: 1_000, ..invoke(1, plain_flow()) }));
        assert_eq!(input_of(&world, 1).headers.len(), 3, "a replay needs them");
        world.append(id(1), vec![result, end()]);
        assert_eq!(input_of(&world, 1).headers.iter().map(|header| &header.key).collect::<Vec<_>>(), kept);
    }
}

#[test]
fn retained_journal_drops_proxy_tokens_from_level_13_on() {
    let headers = |pairs: &[(&str, &str)]| -> Vec<Header> {
        pairs.iter().map(|&(key, value)| Header { key: key.into(), value: value.into() }).collect()
    };
    let sent = headers(&[("x-forwarded-access-token", "a"), ("referer", "/?access_token=b")]);
    let cleaned = headers(&[("referer", "/?access_token=*****")]);
    for (version, kept) in [(LEVEL_12, &sent), (LEVEL_13, &cleaned)] {
        let mut world = world(version);
        world.apply(invoked(Invoke { headers: sent.clone(), journal_retention_ms: 1_000, ..invoke(1, plain_flow()) }));
        world.append(id(1), vec![output("done"), end()]);
        assert_eq!(&input_of(&world, 1).headers, kept);
    }
}

#[test]
fn retained_journal_drops_credentials_of_records_from_level_16_on() {
    let header = |name: &str, value: &str| Header { key: format!("kafka.header.{name}"), value: value.into() };
    let sent = vec![header("authorization", "a"), header("x-api-key.base64", "b"), header("referer", "/?token=c")];
    let cleaned = vec![header("referer", "/?token=*****")];
    for (version, kept) in [(LEVEL_15, &sent), (LEVEL_16, &cleaned)] {
        let mut world = world(version);
        world.apply(invoked(Invoke { headers: sent.clone(), journal_retention_ms: 1_000, ..invoke(1, plain_flow()) }));
        world.append(id(1), vec![output("done"), end()]);
        assert_eq!(&input_of(&world, 1).headers, kept);
    }
}
