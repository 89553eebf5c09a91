use abide_model::command::{Append, Body, Command, FlowMessage, Next, Verb};
use abide_model::effect::{Answer, Effect};
use abide_model::handover::{AttemptYield, DrainingAttempt, Handover, InterruptReason, LEASE_MS, OpenSteps, Relay};
use abide_model::id::InvocationId;
use abide_model::protocol::Code;
use abide_model::table::Failures;

use crate::testing::*;

/// A flow whose first attempt the leader of term 1 has handed over.
struct DrainingFlow {
    world: World,
    id: InvocationId,
    attempt: DrainingAttempt,
}

impl DrainingFlow {
    fn new() -> Self {
        let mut world = World::new();
        let id = world.start_flow(1, flow_on("k"));
        let attempt = DrainingAttempt { id: bytes(id), attempt: 1, incarnation: world.row(id).incarnation };
        world.apply(Body::Handover(Handover { draining: vec![attempt.clone()], is_withdrawn: false }));
        Self { world, id, attempt }
    }

    fn under_next_leader() -> Self {
        let mut flow = Self::new();
        assert!(!flow.world.apply(lead(2)).contains(&start(flow.id)));
        flow
    }

    fn relay(&mut self, sequence: u32, body: Option<Body>) -> Vec<Effect> {
        let command = body.map(|body| Box::new(Command::new(self.world.with_incarnation(body))));
        let relay = Relay { attempt: self.attempt.clone(), sequence, command };
        self.world.apply_request(7, Body::Relay(Box::new(relay)))
    }

    fn step_result(&self) -> Body {
        appended(self.id, 1, 1, 1, vec![run(1), ran(1, "paid")])
    }

    fn give_way(&self, interrupted: Option<OpenSteps>) -> Body {
        Body::Yield(Box::new(AttemptYield { attempt: self.attempt.clone(), term: 1, interrupted }))
    }
}

fn charge() -> Option<OpenSteps> {
    OpenSteps::of(["charge"].into_iter())
}

fn reasons(effects: &[Effect]) -> Vec<InterruptReason> {
    let reason = |effect: &Effect| match effect {
        Effect::InterruptedSteps(interrupted) => Some(interrupted.reason),
        _ => None,
    };
    effects.iter().filter_map(reason).collect()
}

#[test]
fn repeated_relay_under_later_leaders_commits_once() {
    let mut flow = DrainingFlow::under_next_leader();
    for term in [3, 4] {
        assert!(flow.relay(0, Some(flow.step_result())).contains(&answered(7, Answer::Appended)));
        flow.world.apply(lead(term));
    }
    assert_eq!(flow.world.codes(flow.id), [Code::INPUT, Code::RUN, Code::RUN_DONE]);
    assert_eq!(flow.world.row(flow.id).attempt, 1);
}

#[test]
fn yield_starts_the_next_attempt_without_a_failure() {
    let mut flow = DrainingFlow::under_next_leader();
    assert_eq!(flow.relay(0, Some(flow.give_way(None))), [start(flow.id), answered(7, Answer::NotFound)]);
    assert!(!flow.world.row(flow.id).has_failures);
    assert_eq!(flow.relay(1, Some(flow.step_result())), [answered(7, Answer::NotFound)]);
    assert_eq!(flow.world.codes(flow.id), [Code::INPUT]);
}

#[test]
fn relayed_failure_backs_off() {
    let mut flow = DrainingFlow::under_next_leader();
    flow.relay(0, Some(failed(flow.id, 1, 1, Next::RetryAfter(10))));
    assert_eq!(flow.world.status(flow.id), "backing-off");
}

#[test]
fn lease_expires_only_without_renewals() {
    let mut flow = DrainingFlow::under_next_leader();
    flow.world.at(LEASE_MS);
    flow.relay(0, None);
    assert_eq!(reasons(&flow.world.at(2 * LEASE_MS - 1).apply(fire())), []);

    let effects = flow.world.at(2 * LEASE_MS).apply(fire());
    assert_eq!(reasons(&effects), [InterruptReason::HandoverLost]);
    assert!(effects.contains(&start(flow.id)));
    assert_eq!(flow.relay(0, Some(flow.step_result())), [answered(7, Answer::NotFound)]);
}

#[test]
fn time_without_a_leader_does_not_count_against_the_lease() {
    let mut flow = DrainingFlow::new();
    flow.world.at(10 * LEASE_MS).apply(lead(2));
    assert!(!flow.world.apply(fire()).contains(&start(flow.id)));
}

#[test]
fn relay_without_a_committed_handover_is_refused() {
    let mut world = World::new();
    let id = world.start_flow(1, flow_on("k"));
    let attempt = DrainingAttempt { id: bytes(id), attempt: 1, incarnation: world.row(id).incarnation };
    let mut flow = DrainingFlow { world, id, attempt };
    assert_eq!(flow.relay(0, Some(flow.step_result())), [answered(7, Answer::NotFound)]);
}

#[test]
fn operator_ends_the_lease_with_the_attempt() {
    for verb in [Verb::Pause, Verb::Kill] {
        let mut flow = DrainingFlow::under_next_leader();
        flow.world.apply(order(flow.id, verb));
        assert_eq!(flow.relay(0, Some(flow.step_result())), [answered(7, Answer::NotFound)], "{verb:?}");
        assert_eq!(reasons(&flow.world.at(2 * LEASE_MS).apply(fire())), [], "{verb:?}");
    }
}

#[test]
fn cut_step_enters_the_history_with_its_name() {
    let mut flow = DrainingFlow::under_next_leader();
    assert_eq!(reasons(&flow.relay(0, Some(flow.give_way(charge())))), [InterruptReason::Stopped]);
    let history = flow.world.rows.row::<Failures>(&flow.id).unwrap();
    let message = &history.attempts[0].failure.as_ref().unwrap().message;
    assert_eq!(message, "step `charge` was cut off, because a stopping node ended its wait");
}

#[test]
fn step_cut_under_a_leaving_leader_is_reported_by_the_next() {
    let mut flow = DrainingFlow::new();
    assert_eq!(reasons(&flow.world.apply(flow.give_way(charge()))), []);
    let effects = flow.world.apply(lead(2));
    assert_eq!(reasons(&effects), [InterruptReason::Stopped]);
    assert!(effects.contains(&start(flow.id)));
}

#[test]
fn attempt_without_lease_counts_as_interrupted_only_after_an_unannounced_end() {
    let announce = |is_withdrawn| Body::Handover(Handover { draining: Vec::new(), is_withdrawn });
    for (records, expected) in [
        (vec![], vec![InterruptReason::LeaderLost]),
        (vec![announce(false)], vec![]),
        (vec![announce(false), fire()], vec![]),
        (vec![announce(false), announce(true)], vec![InterruptReason::LeaderLost]),
    ] {
        let mut world = World::new();
        world.start_flow(1, flow_on("k"));
        for record in records {
            world.apply(record);
        }
        assert_eq!(reasons(&world.apply(lead(2))), expected);
    }
}

fn append_with(world: &mut World, messages: Vec<FlowMessage>, marks: Append) {
    let row = world.row(id(1));
    let term = world.machine.leader_term();
    let append = Append { id: bytes(id(1)), term, attempt: row.attempt, seen: row.journal_len, messages, ..marks };
    world.apply(Body::Append(append));
}

#[test]
fn idle_flow_counts_as_interrupted_only_after_its_next_result() {
    let mut world = World::new();
    world.start_flow(1, plain_flow());
    append_with(
        &mut world,
        vec![run(1), ran(1, "paid"), sleep(2_000, 2)],
        Append { is_idle: true, ..Append::default() },
    );
    for term in [2, 3] {
        assert_eq!(reasons(&world.apply(lead(term))), []);
    }
    world.at(2_000).apply(fire());
    assert_eq!(reasons(&world.apply(lead(4))), [InterruptReason::LeaderLost]);
}

#[test]
fn open_step_of_a_deployment_is_counted_after_a_crash() {
    let mut world = World::new();
    world.start_flow(1, plain_flow());
    append_with(
        &mut world,
        vec![run(1), ran(1, "paid"), run(2)],
        Append { version: "dp_1".into(), ..Append::default() },
    );
    let effects = world.apply(lead(2));
    let Effect::InterruptedSteps(interrupted) = &effects[0] else { panic!("{effects:?}") };
    assert_eq!(interrupted.steps.as_ref().unwrap().count, 1);
}

#[test]
fn flow_ends_as_unstarted_only_if_no_earlier_leader_may_have_run_it() {
    let planned = || Body::Handover(Handover { draining: Vec::new(), is_withdrawn: false });
    for (records, expected) in [
        (vec![], "completed"),
        (vec![planned(), lead(2), planned(), lead(3)], "completed"),
        (vec![lead(2)], "running"),
        (vec![lead(2), planned(), lead(3)], "running"),
    ] {
        let mut world = World::new();
        world.apply(invoked(keyed(1, plain_flow())));
        for record in records {
            world.apply(record);
        }
        world.apply(order(id(1), Verb::Cancel));
        append_with(&mut world, Vec::new(), Append { ends_unstarted: true, ..Append::default() });
        assert_eq!(world.status(id(1)), expected);
    }
}

#[test]
fn handover_during_the_takeover_from_a_lost_leader_hides_no_attempt() {
    // More than one chunk.
    const FLOWS: usize = 300;
    let mut world = World::new();
    for number in (1..).take(FLOWS) {
        world.start_flow(number, plain_flow());
    }
    let first_chunk = reasons(&world.apply(lead(2))).len();
    world.apply(Body::Handover(Handover { draining: Vec::new(), is_withdrawn: false }));
    world.apply(lead(3));
    assert_eq!(reasons(&world.apply(fire())).len(), FLOWS - first_chunk);
}
