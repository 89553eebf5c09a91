use abide_model::command::{Body, Invoke, Next, StateVersion, Target, Turn, Verb};
use abide_model::effect::Effect;
use abide_model::trace::{OPEN_SPANS_MAX, Span, SpanId, SpanKind, SpanOutcome, SpanPart, TraceContext, TraceId};
use abide_model::transaction::{PartAddress, PartLink};

use crate::testing::*;

fn sampled(mut invoke: Invoke, parent: u64) -> Body {
    TraceContext::new(TraceId(7), Some(SpanId(parent)), 0).attach(&mut invoke.headers);
    invoked(invoke)
}

fn spans(effects: Vec<Effect>) -> Vec<Span> {
    effects
        .into_iter()
        .filter_map(|effect| if let Effect::SpanEnded(span) = effect { Some(*span) } else { None })
        .collect()
}

fn outcomes(effects: Vec<Effect>) -> Vec<SpanOutcome> {
    spans(effects).iter().map(|span| span.outcome).collect()
}

#[test]
fn flow_through_failover_suspension_and_retry_reports_each_span_once() {
    let mut world = World::new();
    let effects = [
        world.at(2000).apply(sampled(invoke(1, plain_flow()), 1)),
        world.at(2100).append(id(1), vec![run(1), ran(1, "r"), sleep(5000, 2)]),
        world.at(3000).apply(lead(9)),
        world.append(id(1), vec![suspend(&[2], &[])]),
        world.at(5000).apply(fire()),
        world.fail(id(1), Next::RetryAfter(1000)),
        world.at(6000).apply(fire()),
        world.append(id(1), vec![output("r"), end()]),
    ];
    let [step, first, second, timer, third, fourth, whole] = spans(effects.concat()).try_into().unwrap();
    assert!(matches!((&step.kind, &timer.kind), (SpanKind::Step { .. }, SpanKind::Sleep { .. })));
    assert_eq!((step.parent, whole.parent), (Some(first.id), Some(SpanId(1))));
    for (span, start_ms, outcome) in [
        (first, 2000, SpanOutcome::Interrupted),
        (second, 3000, SpanOutcome::Suspended),
        (timer, 2100, SpanOutcome::Success),
        (third, 5000, SpanOutcome::Failure(500)),
        (fourth, 6000, SpanOutcome::Success),
    ] {
        assert_eq!((span.parent, span.start_us, span.outcome), (Some(whole.id), start_ms * 1000, outcome));
    }
}

#[test]
fn killed_flow_with_too_many_open_spans_reports_them_all() {
    let mut world = World::new();
    world.apply(sampled(invoke(1, plain_flow()), 1));
    let sleeps = (1..).take(OPEN_SPANS_MAX + 1).map(|completion| sleep(9000, completion)).collect();
    assert_eq!(outcomes(world.append(id(1), sleeps)), [SpanOutcome::Unmeasured]);
    let expected = [vec![SpanOutcome::Interrupted; OPEN_SPANS_MAX], vec![SpanOutcome::Failure(409); 2]];
    assert_eq!(outcomes(world.apply(order(id(1), Verb::Kill))), expected.concat());
}

#[test]
fn known_id_has_a_span_only_for_another_request() {
    let mut world = World::new();
    let request = |parent| sampled(keyed(1, plain_flow()), parent);
    world.apply(request(1));
    for completed in [false, true] {
        if completed {
            world.append(id(1), vec![output("r"), end()]);
        }
        assert_eq!(outcomes(world.apply(request(1))), []);
        assert_eq!(outcomes(world.apply(request(2))), [SpanOutcome::Duplicate]);
    }
}

#[test]
fn row_before_level_11_has_no_trace() {
    let mut world = World::new();
    world.machine.set_version(LEVEL_10);
    world.apply(sampled(invoke(1, plain_flow()), 1));
    assert_eq!(world.row(id(1)).trace, None);
}

#[test]
fn delayed_turn_reports_its_delay() {
    let mut world = World::new();
    world.apply(sampled(Invoke { execute_at: 5000, ..invoke(1, plain_turn()) }, 1));
    let [delay] = spans(world.at(5000).apply(fire())).try_into().unwrap();
    let [whole] = spans(world.apply(order(id(1), Verb::Kill))).try_into().unwrap();
    assert_eq!((delay.kind, delay.parent), (SpanKind::Delay, Some(whole.id)));
}

#[test]
fn parts_of_a_transaction_nest_and_name_their_positions() {
    let later = vec![PartAddress { id: bytes(id(2)), position: 0, ..PartAddress::default() }];
    let part = Some(Box::new(PartLink { position: 1, later, ..PartLink::default() }));
    let first = Invoke { parts: vec![invoke(2, turn_on("b"))], ..invoke(1, Target { part, ..turn_on("a") }) };
    let turn = |n| Body::Turn(Turn { outcome: Some(ok("1")), ..record(id(n), None, StateVersion::default(), vec![]) });
    let mut world = World::of(0, 1);
    world.apply(sampled(first, 5));
    assert_eq!(spans(world.apply(turn(1))), []);

    let [inner, outer] = <[Span; 2]>::try_from(spans(world.apply(turn(2)))).unwrap();
    assert_eq!((inner.trace, inner.parent, outer.parent), (TraceId(7), Some(outer.id), Some(SpanId(5))));
    assert_eq!([inner.part, outer.part], [0, 1].map(|position| Some(SpanPart { transaction: id(1), position })));
}
