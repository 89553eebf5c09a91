//! Generates valid and malformed commands of all kinds. They address few invocations and objects, so they conflict
//! often.

use abide_model::command::{
    Append, Attach, AttemptFailed, Body, Control, Deliver, FieldChange, FireTimers, FlowMessage, Form, Invoke,
    LeaderStart, LetterCommand, MetaAction, MetaCommand, Next, Occupy, OutboxAck, OutboxBody, OutboxMessage, Outcome,
    RaiseFeatures, Response, ScheduleAction, ScheduleCommand, ScheduleDefinition, ScheduleFire, ScheduleNext, Signal,
    Sink, StateEdit, StateVersion, Target, Turn, Verb,
};
use abide_model::id::{AwakeableId, InvocationId, PartitionId, PartitionKey, ScheduleId};
use abide_model::protocol::{
    Code, Failure, InvocationTarget, Output, OutputResult, SendSignal, SignalId, SignalResult, Value,
};
use abide_model::table::{Direction, Invocations, Objects, Schedules, Sequences};
use bytes::Bytes;
use proptest::bool::weighted;
use proptest::option;
use proptest::prelude::*;
use prost::Message;

use crate::testing::*;

/// A command and the time that passes before it.
pub(super) type Timed = (u64, Body);

pub(super) fn commands(most: usize) -> impl Strategy<Value = Vec<Timed>> {
    prop::collection::vec((prop_oneof![3 => Just(0), 1 => 0..300u64], body()), 1..most)
}

/// Replaces [`KNOWN`] with the current numbers, so that most commands are up to date.
pub(super) fn aim(world: &World, mut body: Body) -> Body {
    let row = |id: &Bytes| InvocationId::from_bytes(id).and_then(|id| world.rows.row::<Invocations>(&id));
    let term_and_attempt = |id: &Bytes, term: &mut u64, attempt: &mut u32| {
        if *term == u64::from(KNOWN) {
            *term = world.machine.leader_term();
        }
        if *attempt == KNOWN {
            *attempt = row(id).map_or(0, |row| row.attempt);
        }
    };
    let incarnation = |id: &Bytes, incarnation: &mut u64| {
        if *incarnation == u64::from(KNOWN) {
            *incarnation = row(id).map_or(1, |row| row.incarnation);
        }
    };
    let sink = |sink: &mut Option<Sink>| {
        if let Some(sink) = sink {
            incarnation(&sink.caller, &mut sink.incarnation);
        }
    };
    match &mut body {
        Body::Invoke(it) => sink(&mut it.sink),
        Body::Append(it) => {
            term_and_attempt(&it.id, &mut it.term, &mut it.attempt);
            incarnation(&it.id, &mut it.incarnation);
        }
        Body::AttemptFailed(it) => {
            term_and_attempt(&it.id, &mut it.term, &mut it.attempt);
            incarnation(&it.id, &mut it.incarnation);
        }
        Body::Schedule(it) => {
            let row = ScheduleId::from_bytes(&it.id).and_then(|id| world.rows.row::<Schedules>(&id));
            if let (Some(ScheduleAction::Fire(fire)), Some(row)) = (&mut it.action, row)
                && fire.due == u64::from(KNOWN)
            {
                fire.due = row.due;
            }
        }
        Body::Turn(it) => {
            incarnation(&it.id, &mut it.incarnation);
            let target = match &it.accept {
                Some(invoke) => invoke.target.clone(),
                None => row(&it.id).and_then(|row| row.target),
            };
            if let (Some(base), Some(object)) = (&mut it.base, target.and_then(|target| target.object()))
                && base.version == u64::from(KNOWN)
            {
                *base = world.rows.row::<Objects>(&object).unwrap_or_default().version();
            }
        }
        Body::Deliver(it) if it.first == u64::from(KNOWN) => {
            let taken = (Direction::Taken, it.from_partition());
            it.first = world.rows.row::<Sequences>(&taken).unwrap_or_default().last + 1;
            for message in &mut it.messages {
                match &mut message.body {
                    Some(OutboxBody::Invoke(it)) => sink(&mut it.sink),
                    Some(OutboxBody::Response(it)) => sink(&mut it.sink),
                    Some(OutboxBody::Attach(it) | OutboxBody::Peek(it)) => sink(&mut it.sink),
                    _ => {}
                }
            }
        }
        _ => {}
    }
    body
}

/// A placeholder for the current number.
const KNOWN: u32 = 77;

fn terms() -> impl Strategy<Value = u64> {
    prop_oneof![9 => Just(u64::from(KNOWN)), 1 => 0..4u64]
}

fn last_incarnation() -> impl Strategy<Value = u64> {
    prop_oneof![9 => Just(u64::from(KNOWN)), 1 => 0..4u64]
}

fn attempts() -> impl Strategy<Value = u32> {
    prop_oneof![9 => Just(KNOWN), 1 => 0..4u32]
}

fn body() -> impl Strategy<Value = Body> {
    let fail =
        (ids(), option::weighted(0.3, invokes()), terms(), attempts(), next(), last_incarnation(), any::<bool>())
            .prop_map(|(id, accept, term, attempt, next, incarnation, uncounted)| {
                let id = accept.as_ref().map_or(id, |invoke| invoke.id.clone());
                let failure = Some(Failure::new(500, "boom"));
                Body::AttemptFailed(AttemptFailed {
                    id,
                    accept: accept.map(Box::new),
                    term,
                    attempt,
                    failure,
                    next,
                    incarnation,
                    uncounted,
                    registered: None,
                    retries: None,
                })
            });
    let done = (prop::collection::vec(messages(), 0..6), weighted(0.2));
    let append = (ids(), terms(), attempts(), done, 0..6u32, last_incarnation(), "v?").prop_map(
        |(id, term, attempt, (mut messages, ends), seen, incarnation, version)| {
            if ends {
                messages.extend([output("y"), end()]);
            }
            Body::Append(Append {
                unique: Vec::new(),
                id,
                term,
                attempt,
                messages,
                seen,
                incarnation,
                version,
                owner: None,
                confirms_start: false,
                ends_unstarted: false,
                is_idle: false,
                early_promise_ms: 500,
            })
        },
    );
    let firsts = prop_oneof![6 => Just(u64::from(KNOWN)), 2 => 0..6u64, 1 => Just(u64::MAX)];
    let deliver = (0..3u32, firsts, prop::collection::vec(outbox_messages(), 0..4))
        .prop_map(|(from, first, messages)| Body::Deliver(Deliver { from, first, messages, cut: 0 }));
    prop_oneof![
        1 => (1..4u64).prop_map(|term| Body::LeaderStart(LeaderStart { term, build: None, started_build: term })),
        6 => invokes().prop_map(|invoke| Body::Invoke(Box::new(invoke))),
        6 => turns().prop_map(Body::Turn),
        12 => append,
        4 => fail,
        3 => signals().prop_map(Body::Signal),
        8 => controls().prop_map(Body::Control),
        2 => letter_commands().prop_map(Body::Letter),
        5 => schedule_commands().prop_map(|order| Body::Schedule(Box::new(order))),
        1 => (0..3u32).prop_map(|level| Body::Meta(MetaCommand::new(MetaAction::RaiseFeatures(RaiseFeatures { level })))),
        4 => Just(Body::FireTimers(FireTimers {})),
        3 => deliver,
        3 => occupancies().prop_map(|command| Body::Occupy(Box::new(command))),
        1 => (0..3u32, prop_oneof![0..4u64, Just(u64::MAX)])
            .prop_map(|(by, up_to)| Body::OutboxAck(OutboxAck { by, up_to, cut: 0 })),
    ]
}

/// Returns a workflow key in the test's partition.
const WORKFLOW: &str = "w2";

#[test]
fn workflow_key_and_occupied_key_are_local() {
    assert_eq!(PartitionId::of(PartitionKey::of("k"), 2), PartitionId(0));
    assert_eq!(PartitionId::of(PartitionKey::of(WORKFLOW), 2), PartitionId(0));
}

fn ids() -> impl Strategy<Value = Bytes> {
    prop_oneof![
        12 => (1..7u128).prop_map(|n| bytes(id(n))),
        3 => Just(bytes(run_id(WORKFLOW))),
        2 => (1..3u128).prop_map(|n| bytes(far(n))),
        2 => occupied_ids(),
        1 => prop::collection::vec(any::<u8>(), 0..30).prop_map(Bytes::from),
    ]
}

fn occupied_ids() -> impl Strategy<Value = Bytes> {
    (1..4u128).prop_map(|n| bytes(id_of_key("k", n)))
}

/// Generates reports for two presence handlers, which may share their turn.
fn occupancies() -> impl Strategy<Value = Occupy> {
    let handlers = "[uv]".prop_map(|handler| Some(Target { handler, ..reader() }));
    let rooms = prop_oneof![9 => handlers, 1 => targets()];
    let turn_ids = prop_oneof![9 => occupied_ids(), 1 => ids()];
    (rooms, weighted(0.6), "h|h|g|", turn_ids, option::of(0..400u64)).prop_map(
        |(target, is_occupied, turn, id, state_ttl_ms)| Occupy {
            target,
            is_occupied,
            turn,
            id,
            state_ttl_ms,
            ..Occupy::default()
        },
    )
}

fn targets() -> impl Strategy<Value = Option<Target>> {
    let some = prop::sample::select(vec![
        turn_on("k"),
        turn_on("k"),
        high(turn_on("k")),
        low(turn_on("k")),
        turn_on("q"),
        flow_on("k"),
        high(flow_on("k")),
        low(flow_on("k")),
        flow_on("q"),
        reader(),
        watcher(),
        plain_turn(),
        plain_flow(),
        run_of(WORKFLOW),
        run_of(WORKFLOW),
        beside(WORKFLOW),
        beside(WORKFLOW),
        edit_on("k"),
        edit_on("k"),
        edit_on("q"),
        edit_of(WORKFLOW),
    ]);
    prop_oneof![30 => some.prop_map(Some), 1 => Just(None), 1 => any::<(i32, i32, i32)>()
        .prop_map(|(access, form, priority)| Some(Target { access, form, priority, ..turn_on("k") }))]
}

fn sinks() -> impl Strategy<Value = Sink> {
    let code = prop_oneof![Just(u32::from(Code::CALL_DONE.0)), any::<u32>()];
    let of_invocation = (ids(), 0..5u32, code, 1..9u64).prop_map(|(caller, completion, code, incarnation)| Sink {
        caller,
        completion,
        code,
        incarnation,
    });
    let of_schedule = (schedule_ids(), 1..9u64).prop_map(|(caller, incarnation)| {
        let code = u32::from(Code::SCHEDULED_RUN_DONE.0);
        Sink { caller, completion: 0, code, incarnation }
    });
    prop_oneof![4 => of_invocation, 1 => of_schedule]
}

/// Returns two schedule names. Only the first belongs to this partition.
fn schedule_names() -> impl Strategy<Value = String> {
    let of = |partition| {
        let here = |name: &String| PartitionId::of(ScheduleId::of(name).partition_key(), 2) == partition;
        let name = ('a'..='z').map(String::from).find(here).expect("a one-letter name maps to the partition");
        Just(name)
    };
    prop_oneof![9 => of(PartitionId(0)), 1 => of(PartitionId(1))]
}

/// Generates mostly unused ids.
fn new_ids() -> impl Strategy<Value = Bytes> {
    prop_oneof![9 => (40..60u128).prop_map(|n| bytes(id(n))), 1 => ids()]
}

fn schedule_ids() -> impl Strategy<Value = Bytes> {
    schedule_names().prop_map(|name| Bytes::copy_from_slice(&ScheduleId::of(&name).to_bytes()))
}

fn schedule_commands() -> impl Strategy<Value = ScheduleCommand> {
    let times = || prop_oneof![1 => Just(0), 6 => 900..1800u64, 1 => Just(u64::MAX)];
    let put = (schedule_names(), "h|h|h|", times(), (weighted(0.1), weighted(0.2)), 0..3i32, 0..3i32).prop_map(
        |(name, handler, first_due, (create_only, paused), overlap, catch_up)| {
            let spec = "every 1 from 1".into();
            let service = "S".into();
            ScheduleDefinition {
                name,
                spec,
                service,
                handler,
                first_due,
                create_only,
                paused,
                overlap,
                catch_up,
                ..ScheduleDefinition::default()
            }
        },
    );
    let due = prop_oneof![6 => Just(u64::from(KNOWN)), 1 => 900..1800u64];
    let fire = (due, prop::collection::vec(invokes(), 0..4), times(), 0..3u64, "x?").prop_map(
        |(due, runs, next, skipped, fault)| ScheduleFire { due, runs, next, skipped, fault, ..Default::default() },
    );
    let puts = (put, option::weighted(0.05, ids())).prop_map(|(definition, id)| {
        let id = id.unwrap_or_else(|| Bytes::copy_from_slice(&ScheduleId::of(&definition.name).to_bytes()));
        ScheduleCommand {
            zone_offset: None,
            id,
            action: Some(ScheduleAction::Put(definition)),
            edit: None,
            receipt: None,
        }
    });
    let others = prop_oneof![
        1 => Just(ScheduleAction::Pause(true)),
        1 => times().prop_map(|due| ScheduleAction::Resume(ScheduleNext { due })),
        2 => invokes().prop_map(ScheduleAction::Trigger),
        1 => Just(ScheduleAction::Delete(true)),
        4 => fire.prop_map(ScheduleAction::Fire),
    ];
    let others = (schedule_ids(), others).prop_map(|(id, action)| ScheduleCommand {
        zone_offset: None,
        id,
        action: Some(action),
        edit: None,
        receipt: None,
    });
    prop_oneof![3 => puts, 4 => others]
}

fn letter_commands() -> impl Strategy<Value = LetterCommand> {
    (0..4u64, option::weighted(0.7, new_ids()), tokens()).prop_map(|(seq, redrive_as, awakeable_token)| LetterCommand {
        service: "S".into(),
        seq,
        redrive_as: redrive_as.unwrap_or_default(),
        awakeable_token,
        records_repeat: false,
        receipt: None,
    })
}

/// Boxed, because one strategy uses it often enough to overflow the stack.
fn invokes() -> BoxedStrategy<Invoke> {
    some_invoke().boxed()
}

prop_compose! {
    fn some_invoke()(
        id in ids(),
        target in targets(),
        execute_at in prop_oneof![4 => Just(0), 1 => 0..2000u64, 1 => Just(u64::MAX)],
        retention_ms in prop_oneof![2 => Just(0), 2 => 1..500u64, 1 => Just(u64::MAX)],
        journal_retention_ms in prop_oneof![1 => Just(0), 2 => 1..500u64, 1 => Just(u64::MAX)],
        state_ttl_ms in prop_oneof![2 => Just(0), 2 => 1..400u64, 1 => Just(u64::MAX)],
        (keyed, one_way) in any::<(bool, bool)>(),
        state_edit in edits(),
        sink in option::weighted(0.3, sinks()),
        awakeable_token in tokens(),
    ) -> Invoke {
        let idempotency_key = keyed.then(|| "ik".to_owned());
        let is_run = target.as_ref().is_some_and(|target| target.run_object().is_some());
        let is_edit = target.as_ref().is_some_and(|target| target.form() == Form::Edit);
        Invoke {
            id: if is_run && keyed { bytes(run_id(WORKFLOW)) } else { id },
            target,
            input: if is_edit { state_edit } else { Bytes::new() },
            execute_at,
            retention_ms,
            idempotency_key,
            sink,
            journal_retention_ms,
            state_ttl_ms,
            one_way,
            awakeable_token,
            ..Invoke::default()
        }
    }
}

fn tokens() -> impl Strategy<Value = Bytes> {
    prop::sample::select(vec![Bytes::new(), Bytes::from_static(&[1; 16]), Bytes::from_static(&[2; 16])])
}

fn edits() -> impl Strategy<Value = Bytes> {
    let expected = option::weighted(0.3, (0..4u64, Just(0)));
    let edit = (expected, any::<bool>(), prop::collection::vec(("[ab]", option::of(0..9u8)), 0..3)).prop_map(
        |(expected, replace, changes)| {
            let expected = expected.map(|(version, writer)| StateVersion { version, writer });
            StateEdit { expected, replace, changes: changes.into_iter().map(change).collect() }.encode_to_vec().into()
        },
    );
    prop_oneof![20 => edit, 1 => prop::collection::vec(any::<u8>(), 0..12).prop_map(Bytes::from)]
}

fn change((field, value): (String, Option<u8>)) -> FieldChange {
    FieldChange { field, value: value.map(|byte| Bytes::from(vec![byte])) }
}

fn next() -> impl Strategy<Value = Option<Next>> {
    prop_oneof![
        3 => prop_oneof![0..300u64, Just(u64::MAX)].prop_map(|ms| Some(Next::RetryAfter(ms))),
        1 => Just(Some(Next::Pause(true))),
        1 => Just(Some(Next::Fail(true))),
        1 => Just(None),
    ]
}

prop_compose! {
    fn turns()(
        (id, accept) in (ids(), option::weighted(0.5, invokes())),
        activation in 9..11u64,
        base in option::weighted(0.9, (prop_oneof![4 => Just(u64::from(KNOWN)), 1 => 0..4u64], 0..11u64)),
        changes in prop::collection::vec(("[ab]", option::of(0..9u8)), 0..3),
        sends in prop::collection::vec(invokes(), 0..3),
        outcome in option::of(prop_oneof![2 => Just(ok("ok")), 1 => Just(failure(500, "no"))]),
        incarnation in last_incarnation(),
        cancels in prop::collection::vec(ids(), 0..2),
    ) -> Turn {
        let id = accept.as_ref().map_or(id, |invoke| invoke.id.clone());
        let base = base.map(|(version, writer)| StateVersion { version, writer: if version == 0 { 0 } else { writer } });
        let changes = changes.into_iter().map(change).collect();
        Turn { id, accept: accept.map(Box::new), activation, base, changes, sends, outcome, incarnation, cancels, awakeables: Vec::new(), removal: None, unique: Vec::new(), collections: Vec::new(), still_waiting: Vec::new() }
    }
}

fn signal_ids() -> impl Strategy<Value = Option<SignalId>> {
    prop_oneof![
        4 => prop::sample::select(vec![1u32, 17]).prop_map(|index| Some(SignalId::Index(index))),
        1 => Just(Some(SignalId::Name("s".into()))),
        1 => Just(None),
    ]
}

fn signals() -> impl Strategy<Value = Signal> {
    (ids(), signal_ids(), option::of(Just(SignalResult::Value(Value::default()))), option::of(tokens()))
        .prop_map(|(target, signal, result, awakeable_token)| Signal { target, signal, result, awakeable_token })
}

fn controls() -> impl Strategy<Value = Control> {
    let times = prop_oneof![Just(0), 900..1800u64, Just(u64::MAX)];
    // Favours restarts, because most of them are refused.
    let verbs = prop_oneof![3 => 0..8i32, 1 => Just(Verb::Restart as i32)];
    (ids(), verbs, new_ids(), 0..8u32, option::of("v?"), times).prop_map(
        |(target, verb, new_id, keep, version, execute_at)| Control {
            target,
            verb,
            new_id,
            keep,
            version,
            execute_at,
            receipt: None,
            release: None,
            creator: None,
            repeat: None,
        },
    )
}

fn outbox_messages() -> impl Strategy<Value = OutboxMessage> {
    let attach = || (ids(), option::weighted(0.9, sinks())).prop_map(|(target, sink)| Attach { target, sink });
    let outcome = option::of(prop_oneof![Just(Outcome::default()), Just(failure(500, "no"))]);
    prop_oneof![
        invokes().prop_map(|invoke| OutboxBody::Invoke(Box::new(invoke))),
        (option::weighted(0.9, sinks()), outcome, ids())
            .prop_map(|(sink, outcome, callee)| OutboxBody::Response(Response { sink, outcome, callee })),
        signals().prop_map(OutboxBody::Signal),
        controls().prop_map(OutboxBody::Control),
        attach().prop_map(OutboxBody::Attach),
        attach().prop_map(OutboxBody::Peek),
    ]
    .prop_map(OutboxMessage::new)
}

pub(super) fn messages() -> BoxedStrategy<FlowMessage> {
    let about = |code: Code| {
        (1..7u128, 0..5u32).prop_map(move |(n, completion)| {
            let invocation_id = id(n).to_string();
            message(code, &InvocationTarget { invocation_id, result_completion_id: completion, ..Default::default() })
        })
    };
    let send_signal = (1..7u128, signal_ids()).prop_map(|(n, signal_id)| {
        let target_invocation_id = id(n).to_string();
        message(Code::SEND_SIGNAL, &SendSignal { target_invocation_id, signal_id, ..SendSignal::default() })
    });
    let awakeable =
        (1..7u128, tokens(), option::weighted(0.2, Just([1; 16]))).prop_map(|(n, awakeable_token, token)| {
            let awakeable_id = AwakeableId { invocation: id(n), token, signal: 17 }.to_string();
            let command =
                abide_model::protocol::CompleteAwakeable { awakeable_id, awakeable_token, ..Default::default() };
            message(Code::COMPLETE_AWAKEABLE, &command)
        });
    let wild = (prop_oneof![0..0x0420u32, 0x8000..0x8014u32, any::<u32>()], prop::collection::vec(any::<u8>(), 0..12))
        .prop_map(|(code, payload)| FlowMessage { code, payload: payload.into(), callee: None });
    prop_oneof![
        3 => Just(output("x")),
        1 => Just(message(Code::OUTPUT, &Output {
            result: Some(OutputResult::Failure(Failure::new(409, "no"))),
            ..Output::default()
        })),
        1 => Just(end()),
        4 => (0..5u32).prop_map(run),
        4 => (0..5u32).prop_map(|completion| ran(completion, "r")),
        4 => (prop::sample::select(vec![900u64, 1200, 1500]), 0..5u32).prop_map(|(until, completion)| sleep(until, completion)),
        4 => "[ab]".prop_map(|field| set_state(&field, "f")),
        1 => Just(message(Code::CLEAR_ALL_STATE, &abide_model::protocol::PlainCommand::default())),
        1 => Just(message(Code::GET_LAZY_STATE_KEYS, &abide_model::protocol::PlainCommand::default())),
        4 => (invokes(), 0..5u32).prop_map(|(callee, first)| call(callee, first)),
        2 => (invokes(), 0..5u32).prop_map(|(callee, first)| one_way(callee, first)),
        2 => (prop::collection::vec(0..5u32, 0..3), prop::collection::vec(prop::sample::select(vec![1u32, 17]), 0..2))
            .prop_map(|(completions, signals)| suspend(&completions, &signals)),
        3 => ("[pq]", 0..5u32).prop_map(|(name, completion)| get_promise(&name, completion)),
        1 => ("[pq]", 0..5u32).prop_map(|(name, completion)| peek_promise(&name, completion)),
        2 => ("[pq]", 0..5u32).prop_map(|(name, completion)| complete_promise(&name, "v", completion)),
        1 => about(Code::ATTACH_INVOCATION),
        1 => about(Code::GET_INVOCATION_OUTPUT),
        1 => send_signal,
        1 => awakeable,
        1 => wild,
    ]
    .boxed()
}
