use bytes::Bytes;

use super::*;

const LEADER: SessionId = SessionId { node: 1, random: 10 };
const OTHER: SessionId = SessionId { node: 2, random: 20 };

fn room() -> RoomKey {
    RoomKey { service: "Board".to_owned(), key: "7".to_owned(), handler: "viewers".to_owned() }
}

fn state(id: &str, sequence: u64) -> MemberState {
    MemberState { id: id.to_owned(), info: Bytes::from("null"), value: Bytes::from(sequence.to_string()), sequence }
}

fn update(id: &str, event: MemberEvent) -> MemberUpdate {
    MemberUpdate { room: room(), member: state(id, 0), event: event.into(), ..MemberUpdate::default() }
}

fn report(roster: &mut Roster, session: SessionId, updates: Vec<MemberUpdate>) -> Vec<MemberUpdate> {
    let is_first = roster.session(session).is_err();
    roster.report(MemberReport { session, is_first, updates }).unwrap()
}

fn pass(roster: &mut Roster, span: Duration) {
    (0..span.as_millis() / TICK.as_millis()).for_each(|_| roster.tick());
}

/// Returns a settled roster in which `ada` is on the leader's node and `bob` on the other one.
fn with_two_members() -> Roster {
    let mut roster = Roster::new(LEADER.node);
    pass(&mut roster, GRACE + TICK);
    report(&mut roster, LEADER, vec![update("ada", MemberEvent::Joined)]);
    report(&mut roster, OTHER, vec![update("bob", MemberEvent::Joined)]);
    roster.take_changes(LEADER).unwrap();
    roster
}

fn departures(roster: &mut Roster) -> Vec<String> {
    roster.take_changes(LEADER).unwrap().into_iter().flat_map(|changes| changes.left).collect()
}

#[test]
fn disconnected_member_leaves_only_after_the_grace() {
    let mut roster = with_two_members();
    report(&mut roster, OTHER, vec![update("bob", MemberEvent::Disconnected)]);
    pass(&mut roster, GRACE);
    assert!(departures(&mut roster).is_empty());
    roster.tick();
    assert_eq!(departures(&mut roster), ["bob"]);
}

#[test]
fn member_that_moved_stays_when_its_earlier_node_falls_silent() {
    let mut roster = with_two_members();
    report(&mut roster, LEADER, vec![update("bob", MemberEvent::Joined)]);
    pass(&mut roster, 4 * GRACE);
    assert!(roster.take_changes(LEADER).unwrap().is_empty());
    assert_eq!(roster.renew(OTHER), Err(Refusal::Interrupted));
    assert!(!roster.needs_ticks());
}

#[test]
fn members_of_a_silent_node_leave_a_grace_after_its_last_poll() {
    let mut roster = with_two_members();
    pass(&mut roster, POLL_TIME + GRACE);
    assert!(departures(&mut roster).is_empty());
    roster.tick();
    assert_eq!(departures(&mut roster), ["bob"]);
}

#[test]
fn refused_last_member_empties_the_room_at_once() {
    let mut roster = with_two_members();
    roster.flipped.clear();
    report(&mut roster, OTHER, vec![update("bob", MemberEvent::Refused)]);
    assert!(roster.flipped.is_empty());
    report(&mut roster, LEADER, vec![update("ada", MemberEvent::Refused)]);
    assert!(roster.flipped.contains(&room()) && !roster.is_occupied(&room()));
}

#[test]
fn lease_lasts_only_while_values_are_repeated() {
    let mut roster = with_two_members();
    report(&mut roster, LEADER, vec![MemberUpdate { has_lease: true, ..update("eve", MemberEvent::Joined) }]);
    for _ in 0..3 {
        pass(&mut roster, LEASE);
        assert!(roster.set(&room(), &state("eve", 0)));
    }
    pass(&mut roster, LEASE + TICK);
    assert!(!roster.set(&room(), &state("eve", 0)));
}

#[test]
fn late_value_loses_against_a_newer_one() {
    let mut roster = with_two_members();
    roster.set(&room(), &state("bob", 2));
    roster.set(&room(), &state("bob", 1));
    report(&mut roster, OTHER, vec![update("bob", MemberEvent::Joined)]);
    assert_eq!(roster.take_changes(LEADER).unwrap()[0].members, [state("bob", 2)]);
}

#[test]
fn full_room_refuses_only_new_members() {
    let mut roster = with_two_members();
    let crowd = (2..MEMBERS_MAX).map(|number| update(&number.to_string(), MemberEvent::Joined));
    assert!(report(&mut roster, OTHER, crowd.collect()).is_empty());
    let late = update("late", MemberEvent::Joined);
    assert_eq!(report(&mut roster, OTHER, vec![update("ada", MemberEvent::Joined), late.clone()]), [late]);
}

#[test]
fn new_leader_repeats_each_list_once_it_is_settled() {
    let mut roster = Roster::new(LEADER.node);
    report(&mut roster, LEADER, vec![update("ada", MemberEvent::Joined)]);
    let flags = |roster: &mut Roster| {
        let changes = roster.take_changes(LEADER).unwrap();
        Vec::from_iter(changes.iter().map(|changes| (changes.is_whole, changes.is_settled)))
    };
    assert_eq!(flags(&mut roster), [(true, false)]);
    pass(&mut roster, GRACE + TICK);
    assert_eq!(flags(&mut roster), [(true, true)]);
}
