//! The members of one partition, as its leader keeps them during one term.
//!
//! Time passes in ticks. A leader that was paused has counted none, so it expels nobody for its own silence.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_host::Refusal;
use abide_model::presence::MEMBERS_MAX;

use super::{GRACE, POLL_TIME};
use crate::cluster::wire::{MemberEvent, MemberReport, MemberState, MemberUpdate, RoomChanges, RoomKey, SessionId};

pub(super) const TICK: Duration = Duration::from_millis(250);
/// Time for which a member with a lease stays without a value. Its connection may be dead without any sign.
const LEASE: Duration = Duration::from_secs(30);
/// Size in bytes from which the answer to a poll takes no further room.
const POLL_BYTES_SOFT_MAX: usize = 1 << 20;

pub(super) struct Roster {
    /// The leader's own node. Its session never expires, so it needs no polls.
    node: u32,
    now: u64,
    rooms: BTreeMap<RoomKey, Room>,
    sessions: BTreeMap<u32, Session>,
    /// No member leaves before this tick.
    next_departure: Option<u64>,
    /// The rooms that have become occupied or empty, or have learned their turn.
    pub(super) flipped: BTreeSet<RoomKey>,
    /// Whether a poll has become due.
    pub(super) has_news: bool,
}

#[derive(Default)]
struct Room {
    members: BTreeMap<String, Member>,
    /// The number of connections on each node that has any.
    connections: BTreeMap<u32, usize>,
    turn: Option<String>,
}

struct Member {
    state: MemberState,
    /// The nodes with its connection. An earlier node may not have noticed the end of its own.
    nodes: BTreeSet<u32>,
    grace_end: Option<u64>,
    lease_end: Option<u64>,
}

struct Session {
    random: u64,
    expires_at: u64,
    unsent: BTreeMap<RoomKey, UnsentChanges>,
}

#[derive(Default)]
struct UnsentChanges {
    is_whole: bool,
    members: BTreeSet<String>,
}

impl Member {
    fn departure(&self) -> Option<u64> {
        self.grace_end.into_iter().chain(self.lease_end).min()
    }

    /// Returns whether `state` has a newer value, which this member then takes.
    fn take_value(&mut self, state: &MemberState) -> bool {
        let is_newer = state.sequence > self.state.sequence;
        if is_newer {
            self.state.value = state.value.clone();
            self.state.sequence = state.sequence;
        }
        is_newer
    }
}

impl Room {
    fn disconnect(&mut self, node: u32) {
        let count = self.connections.entry(node).or_default();
        *count = count.saturating_sub(1);
        if *count == 0 {
            self.connections.remove(&node);
        }
    }
}

/// Returns the number of ticks after which `span` has surely passed. The first one may follow at once.
fn ticks(span: Duration) -> u64 {
    (span.as_millis() / TICK.as_millis()) as u64 + 1
}

impl Roster {
    pub(super) fn new(node: u32) -> Self {
        let (rooms, sessions, flipped) = Default::default();
        Self { node, now: 0, rooms, sessions, next_departure: None, flipped, has_news: false }
    }

    /// Returns whether all nodes have had time to report the members from before this term.
    pub(super) fn is_settled(&self) -> bool {
        self.now >= ticks(GRACE)
    }

    pub(super) fn is_occupied(&self, room: &RoomKey) -> bool {
        self.rooms.contains_key(room)
    }

    /// Returns the `occupied` turn that a member of the room has reported.
    pub(super) fn turn(&self, room: &RoomKey) -> Option<&str> {
        self.rooms.get(room)?.turn.as_deref()
    }

    pub(super) fn needs_ticks(&self) -> bool {
        !self.is_settled() || self.next_departure.is_some() || self.sessions.keys().any(|node| *node != self.node)
    }

    /// Returns the updates that find their rooms full.
    pub(super) fn report(&mut self, report: MemberReport) -> Result<Vec<MemberUpdate>, Refusal> {
        let node = report.session.node;
        if report.is_first {
            self.end_session(node, self.now + ticks(GRACE));
            let session = Session { random: report.session.random, expires_at: 0, unsent: BTreeMap::new() };
            self.sessions.insert(node, session);
        }
        self.renew(report.session)?;

        let mut surplus = Vec::new();
        for update in report.updates {
            match update.event() {
                MemberEvent::Disconnected => {
                    self.disconnect(node, &update.room, &update.member.id, self.now + ticks(GRACE));
                }
                MemberEvent::Refused => self.remove(&update.room, &update.member.id),
                _ if self.lacks_place_for(&update) => surplus.push(update),
                _ => self.connect(node, update),
            }
        }
        Ok(surplus)
    }

    /// Returns whether the room has the member.
    pub(super) fn set(&mut self, room: &RoomKey, state: &MemberState) -> bool {
        let Some(member) = self.rooms.get_mut(room).and_then(|room| room.members.get_mut(&state.id)) else {
            return false;
        };
        member.lease_end = member.lease_end.map(|_| self.now + ticks(LEASE));
        if member.take_value(state) {
            self.announce(room, &state.id);
        }
        true
    }

    /// Keeps a session from expiring. Fails for one that has ended, whose node must then report all its members again.
    pub(super) fn renew(&mut self, id: SessionId) -> Result<(), Refusal> {
        // The node may stop at the end of a poll, and its members then still get the whole grace.
        let expires_at = self.now + ticks(POLL_TIME + GRACE);
        self.session(id)?.expires_at = expires_at;
        Ok(())
    }

    /// Returns the changes that the session has not received.
    pub(super) fn take_changes(&mut self, id: SessionId) -> Result<Vec<RoomChanges>, Refusal> {
        let is_settled = self.is_settled();
        let mut all = Vec::new();
        let mut bytes = 0;
        while bytes < POLL_BYTES_SOFT_MAX
            && let Some((room, unsent)) = self.session(id)?.unsent.pop_first()
        {
            let no_members = BTreeMap::new();
            let members = self.rooms.get(&room).map_or(&no_members, |room| &room.members);
            let (changed, left): (Vec<_>, Vec<_>) = unsent.members.into_iter().partition(|id| members.contains_key(id));
            let states = if unsent.is_whole {
                members.values().map(|member| member.state.clone()).collect()
            } else {
                changed.iter().map(|id| members[id].state.clone()).collect()
            };

            let changes = RoomChanges { room, members: states, left, is_whole: unsent.is_whole, is_settled };
            bytes += prost::Message::encoded_len(&changes);
            all.push(changes);
        }
        Ok(all)
    }

    pub(super) fn tick(&mut self) {
        self.now += 1;
        let is_expired = |(node, session): &(&u32, &Session)| **node != self.node && session.expires_at <= self.now;
        let expired: Vec<u32> = self.sessions.iter().filter(is_expired).map(|(node, _)| *node).collect();
        for node in expired {
            self.end_session(node, self.now);
        }
        if self.next_departure.is_some_and(|departure| departure <= self.now) {
            self.remove_departed();
        }

        // The nodes now drop the members that only the previous leader knew.
        if self.now == ticks(GRACE) {
            for (key, room) in &self.rooms {
                for node in room.connections.keys() {
                    unsent(&mut self.sessions, *node, key).is_whole = true;
                    self.has_news = true;
                }
            }
        }
    }

    fn session(&mut self, id: SessionId) -> Result<&mut Session, Refusal> {
        self.sessions.get_mut(&id.node).filter(|session| session.random == id.random).ok_or(Refusal::Interrupted)
    }

    fn end_session(&mut self, node: u32, grace_end: u64) {
        let mut connected = Vec::new();
        for (key, room) in self.rooms.iter().filter(|(_, room)| room.connections.contains_key(&node)) {
            let members = room.members.iter().filter(|(_, member)| member.nodes.contains(&node));
            connected.extend(members.map(|(id, _)| (key.clone(), id.clone())));
        }
        for (room, id) in connected {
            self.disconnect(node, &room, &id, grace_end);
        }
        self.sessions.remove(&node);
    }

    fn lacks_place_for(&self, update: &MemberUpdate) -> bool {
        let members = self.rooms.get(&update.room).map(|room| &room.members);
        members.is_some_and(|members| members.len() >= MEMBERS_MAX && !members.contains_key(&update.member.id))
    }

    fn connect(&mut self, node: u32, update: MemberUpdate) {
        let is_join = update.event() == MemberEvent::Joined;
        let MemberUpdate { room: key, member: state, has_lease, needs_list, turn, .. } = update;
        let room = self.rooms.entry(key.clone()).or_default();
        if room.members.is_empty() || room.turn.is_none() && turn.is_some() {
            room.turn = turn;
            self.flipped.insert(key.clone());
        }

        let is_new = !room.members.contains_key(&state.id);
        let new_member = || Member { state: state.clone(), nodes: BTreeSet::new(), grace_end: None, lease_end: None };
        let member = room.members.entry(state.id.clone()).or_insert_with(new_member);
        let has_new_value = member.take_value(&state);
        let has_new_info = std::mem::replace(&mut member.state.info, state.info.clone()) != state.info;
        member.grace_end = None;
        if has_lease && (is_join || is_new) {
            member.lease_end = Some(self.now + ticks(LEASE));
            self.next_departure = self.next_departure.into_iter().chain(member.lease_end).min();
        }

        // A node misses the changes of a room while it has no connection there.
        if needs_list || !room.connections.contains_key(&node) {
            unsent(&mut self.sessions, node, &key).is_whole = true;
            self.has_news = true;
        }
        if member.nodes.insert(node) {
            *room.connections.entry(node).or_default() += 1;
        }
        if is_new || has_new_value || has_new_info {
            self.announce(&key, &state.id);
        }
    }

    fn disconnect(&mut self, node: u32, room: &RoomKey, id: &str, grace_end: u64) {
        let Some(room) = self.rooms.get_mut(room) else { return };
        let Some(member) = room.members.get_mut(id) else { return };
        if !member.nodes.remove(&node) {
            return;
        }
        if member.nodes.is_empty() {
            member.grace_end = Some(grace_end);
            self.next_departure = self.next_departure.into_iter().chain(member.grace_end).min();
        }
        room.disconnect(node);
    }

    fn remove_departed(&mut self) {
        let mut departed = Vec::new();
        self.next_departure = None;
        for (key, room) in &self.rooms {
            for (id, member) in &room.members {
                match member.departure() {
                    Some(departure) if departure <= self.now => departed.push((key.clone(), id.clone())),
                    later => self.next_departure = self.next_departure.into_iter().chain(later).min(),
                }
            }
        }
        for (room, id) in departed {
            self.remove(&room, &id);
        }
    }

    fn remove(&mut self, key: &RoomKey, id: &str) {
        // This comes first, so that the member's own nodes learn of it too.
        self.announce(key, id);
        let Some(room) = self.rooms.get_mut(key) else { return };
        let Some(member) = room.members.remove(id) else { return };
        for node in member.nodes {
            room.disconnect(node);
        }
        if room.members.is_empty() {
            self.rooms.remove(key);
            self.flipped.insert(key.clone());
        }
    }

    /// Queues a member's change or departure for the nodes with a connection to its room.
    fn announce(&mut self, key: &RoomKey, id: &str) {
        for node in self.rooms.get(key).into_iter().flat_map(|room| room.connections.keys()) {
            unsent(&mut self.sessions, *node, key).members.insert(id.to_owned());
            self.has_news = true;
        }
    }
}

fn unsent<'a>(sessions: &'a mut BTreeMap<u32, Session>, node: u32, room: &RoomKey) -> &'a mut UnsentChanges {
    let session = sessions.get_mut(&node).expect("the connections of a node end with its session");
    session.unsent.entry(room.clone()).or_default()
}

#[cfg(test)]
mod tests;
