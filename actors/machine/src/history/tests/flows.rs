//! Gates of invocations, their journals and their permits.

use abide_model::authorization::ResultOwner;
use abide_model::command::{
    Append, AttemptFailed, Body, Control, FlowMessage, Invoke, Outcome, Receipt, Target, Turn, Verb,
};
use abide_model::effect::{Answer, Effect};
use abide_model::error::HANDLER_HELD;
use abide_model::id::Millis;
use abide_model::limits::{JOURNAL_ENTRIES_MAX, NAME_BYTES_MAX};
use abide_model::permit::{LimitSpec, PermitAction, PermitMessage, PermitRequest};
use abide_model::protocol::{Code, Failure, Header, caller};
use abide_model::table::{InvocationRow, Invocations, Listings, Permits, Receipts};
use abide_model::trace::{SpanId, TraceContext, TraceId};
use abide_model::transaction::{PartAddress, PartLink};

use super::{apply_unchecked, assert_begins_at, world_at};
use crate::testing::*;

/// Returns the headers of a request that has passed the ingress.
fn outside_headers() -> Vec<Header> {
    vec![Header { key: caller::INGRESS_PATH_HEADER.into(), value: "/".into() }]
}

/// Requests a permit of the limit `name`, which is the `index`th limit of its step or `ACQUIRE`.
fn request_permit(code: Code, index: u32, name: &str, max: u32) -> FlowMessage {
    let limit = LimitSpec { name: name.into(), tenant: String::new(), max, per_ms: 0 };
    message(code, &PermitRequest { completion: 1, index, limit, ..PermitRequest::default() })
}

#[test]
fn flow_with_a_full_journal_from_level_8_is_cancelled_instead_of_paused() {
    assert_begins_at(8, |level| {
        let mut world = world_at(level);
        let flow = world.start_flow(1, plain_flow());
        let row = InvocationRow { journal_len: JOURNAL_ENTRIES_MAX, ..world.row(flow) };
        world.rows.put::<Invocations>(&flow, &row);
        apply_unchecked(&mut world, appended(flow, 1, 1, JOURNAL_ENTRIES_MAX, vec![run(1)]));
        world.row(flow).full
    });
}

#[test]
fn turn_from_level_8_cancels_other_invocations() {
    assert_begins_at(8, |level| {
        let mut world = world_at(level);
        let flow = world.start_flow(1, plain_flow());
        world.apply(Body::Turn(Turn { cancels: vec![bytes(flow)], ..direct(2, version(0, 0), Vec::new()) }));
        world.codes(flow).contains(&Code::SIGNAL)
    });
}

#[test]
fn receipt_from_level_11_is_stored() {
    assert_begins_at(11, |level| {
        let mut world = world_at(level);
        let receipt = Some(Box::new(Receipt::new(id(9), id(1))));
        world.apply(Body::Control(Control { receipt, ..Control::default() }));
        !world.rows.all::<Receipts>().is_empty()
    });
}

#[test]
fn sampled_invocation_from_level_11_stores_its_trace() {
    assert_begins_at(11, |level| {
        let mut world = world_at(level);
        let mut request = invoke(1, plain_flow());
        TraceContext::new(TraceId(7), Some(SpanId(1)), 0).attach(&mut request.headers);
        world.apply(invoked(request));
        world.row(id(1)).trace.is_some()
    });
}

#[test]
fn flow_that_replaces_itself_from_level_12_is_listed_anew() {
    assert_begins_at(12, |level| {
        let mut world = world_at(level);
        let flow = world.start_flow(1, plain_flow());
        let messages = vec![one_way(invoke(1, plain_flow()), 1), output("done"), end()];
        apply_unchecked(world.at(2_000), appended(flow, 1, 1, 1, messages));
        assert_eq!(world.row(flow).created_at, 2_000);
        world.rows.all::<Listings>()[0].0.at == Millis(2_000)
    });
}

#[test]
fn request_for_a_permit_from_level_12_makes_a_claim() {
    assert_begins_at(12, |level| {
        let mut world = world_at(level);
        let flow = world.start_flow(1, plain_flow());
        world.append(flow, vec![request_permit(Code::ACQUIRE, 0, "provider", 1)]);
        !world.row(flow).permits.is_empty()
    });
}

#[test]
fn invalid_limit_from_level_13_fails_only_its_request() {
    assert_begins_at(13, |level| {
        let mut world = world_at(level);
        let flow = world.start_flow(1, plain_flow());
        world.append(flow, vec![request_permit(Code::ACQUIRE, 0, &"n".repeat(NAME_BYTES_MAX + 1), 1)]);
        world.status(flow) == "running"
    });
}

#[test]
fn limit_without_permits_from_level_13_is_valid() {
    assert_begins_at(13, |level| {
        let mut world = world_at(level);
        let flow = world.start_flow(1, plain_flow());
        world.append(flow, vec![request_permit(Code::ACQUIRE, 0, "provider", 0)]);
        !world.rows.all::<Permits>().is_empty()
    });
}

#[test]
fn order_to_release_a_permit_from_level_13_is_accepted() {
    assert_begins_at(13, |level| {
        let release =
            Some(Box::new(PermitMessage { action: PermitAction::Release.into(), ..PermitMessage::default() }));
        let effects = world_at(level).apply_request(1, Body::Control(Control { release, ..Control::default() }));
        effects == [answered(1, Answer::Done)]
    });
}

#[test]
fn step_with_a_changed_limit_from_level_13_updates_its_claim() {
    assert_begins_at(13, |level| {
        let mut world = world_at(level);
        let flow = world.start_flow(1, plain_flow());
        for max in [1, 2] {
            world.append(flow, vec![request_permit(Code::STEP_PERMIT, 0, "provider", max)]);
        }
        world.row(flow).permits[0].request.limit.max == 2
    });
}

#[test]
fn step_that_requests_an_earlier_limit_from_level_14_releases_its_later_ones() {
    assert_begins_at(14, |level| {
        let mut world = world_at(level);
        let flow = world.start_flow(1, plain_flow());
        world.append(flow, vec![request_permit(Code::STEP_PERMIT, 1, "later", 1)]);
        world.append(flow, vec![request_permit(Code::STEP_PERMIT, 0, "earlier", 1)]);
        world.row(flow).permits.len() == 1
    });
}

#[test]
fn kill_of_a_long_journal_from_level_13_reaches_its_callee_in_a_later_command() {
    assert_begins_at(13, |level| {
        let mut world = world_at(level);
        let flow = world.start_flow(1, plain_flow());
        let mut messages = vec![call(invoke(2, plain_flow()), 1)];
        messages.extend((3..4_100).map(run));
        apply_unchecked(&mut world, appended(flow, 1, 1, 1, messages));
        apply_unchecked(&mut world, order(flow, Verb::Kill));
        world.status(id(2)) == "running"
    });
}

#[test]
fn flow_from_level_13_stores_the_owner_of_its_result() {
    assert_begins_at(13, |level| {
        let mut world = world_at(level);
        let flow = world.start_flow(1, plain_flow());
        let owner = ResultOwner::of(&outside_headers()).map(Box::new);
        world.apply(Body::Append(Append { id: bytes(flow), term: 1, attempt: 1, seen: 1, owner, ..Append::default() }));
        world.row(flow).owner.is_some()
    });
}

#[test]
fn request_after_the_refusal_of_another_caller_from_level_13_runs() {
    assert_begins_at(13, |level| {
        let mut world = world_at(level);
        let headers = outside_headers();
        let owner = ResultOwner { has_no_effects: true, ..ResultOwner::of(&headers).unwrap() };
        let refused = Outcome { owner: Some(Box::new(owner)), ..Outcome::failure(Failure::not_authorized("no")) };
        world.apply(invoked(Invoke { headers, ..keyed(1, turn_on("k")) }));
        world.apply(Body::Turn(Turn { outcome: Some(refused), ..from_mailbox(1, version(0, 0), Vec::new()) }));
        assert_eq!(world.status(id(1)), "completed");

        world.apply(invoked(keyed(1, turn_on("k"))));
        world.status(id(1)) != "completed"
    });
}

#[test]
fn trusted_send_that_joins_an_outside_call_from_level_14_is_kept() {
    assert_begins_at(14, |level| {
        let mut world = world_at(level);
        world.apply(invoked(Invoke { headers: outside_headers(), ..keyed(1, turn_on("k")) }));
        world.apply(invoked(Invoke { one_way: true, ..keyed(1, turn_on("k")) }));
        world.row(id(1)).standby.is_some()
    });
}

#[test]
fn unplanned_change_of_the_leader_from_level_15_reports_interrupted_steps() {
    assert_begins_at(15, |level| {
        let mut world = world_at(level);
        world.start_flow(1, plain_flow());
        world.apply(lead(2)).iter().any(|effect| matches!(effect, Effect::InterruptedSteps(_)))
    });
}

#[test]
fn held_later_part_behind_another_turn_from_level_15_ends() {
    assert_begins_at(15, |level| {
        let mut world = world_at(level);
        world.apply(invoked(invoke(3, turn_on("b"))));
        let later = vec![PartAddress { id: bytes(id(2)), position: 0, ..PartAddress::default() }];
        let part = Some(Box::new(PartLink { position: 1, later, ..PartLink::default() }));
        let first = invoke(1, Target { part, ..turn_on("a") });
        world.apply(invoked(Invoke { parts: vec![invoke(2, turn_on("b"))], ..first }));
        world.apply(Body::Turn(Turn { outcome: Some(ok("1")), ..from_mailbox(1, version(0, 0), Vec::new()) }));
        assert_eq!(world.status(id(2)), "pending");

        let failure = Some(Failure::coded(503, HANDLER_HELD, "paused"));
        let report = AttemptFailed { id: bytes(id(2)), term: 1, failure, uncounted: true, ..AttemptFailed::default() };
        world.apply(Body::AttemptFailed(report));
        world.status(id(2)) != "pending"
    });
}

#[test]
fn cancelled_flow_without_a_slot_from_level_16_is_ended_by_its_leader() {
    assert_begins_at(16, |level| {
        let mut world = world_at(level);
        let flow = world.start_flow(1, plain_flow());
        world.apply(order(flow, Verb::Cancel));
        let report = Append { id: bytes(flow), term: 1, attempt: 1, ends_unstarted: true, ..Append::default() };
        world.apply(Body::Append(report));
        world.status(flow) != "running"
    });
}
