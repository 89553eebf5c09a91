//! The members of one partition that are connected to this node, and the copies of their rooms.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use abide_host::Refusal;
use abide_model::error::{CONFLICT, OVERLOADED};
use abide_model::presence::MEMBERS_MAX;
use abide_model::protocol::Failure;

use super::MembershipEnd;
use super::list::MemberList;
use crate::changes::Changes;
use crate::cluster::wire::{MemberEvent, MemberState, MemberUpdate, RoomChanges, RoomKey};

/// Maximum number of members per report. Each takes up to 2 KiB and its key.
const UPDATES_PER_REPORT_MAX: usize = 256;

/// One connection of a member. A newer one with the same id replaces it.
pub(super) struct Connection {
    pub(super) room: RoomKey,
    pub(super) id: String,
    pub(super) has_lease: bool,
    pub(super) end: OnceLock<MembershipEnd>,
    /// Wakes the task that checks the member's access.
    pub(super) ended: Changes,
}

pub(super) struct LocalRooms {
    rooms: BTreeMap<RoomKey, LocalRoom>,
    /// The latest event of each member that the leader has not received.
    unreported: BTreeMap<(RoomKey, String), MemberEvent>,
    /// Wakes the link when `unreported` grows.
    pub(super) events: Changes,
    /// Whether a task exchanges these members with the leader.
    pub(super) is_linked: bool,
}

/// Exists while the room has a member on this node.
pub(super) struct LocalRoom {
    own: BTreeMap<String, OwnMember>,
    pub(super) list: MemberList,
    /// Whether `list` has been whole once.
    pub(super) has_list: bool,
    /// Whether that list has come from a settled leader, and so lacks no member.
    pub(super) is_complete: bool,
    /// Wakes the readers.
    pub(super) changes: Changes,
    turn: Option<String>,
}

struct OwnMember {
    connection: Arc<Connection>,
    /// Has the newest known value, because a new leader learns it from here.
    state: MemberState,
}

impl LocalRooms {
    pub(super) fn new() -> Self {
        Self { rooms: BTreeMap::new(), unreported: BTreeMap::new(), events: Changes::new(), is_linked: false }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.rooms.is_empty() && self.unreported.is_empty()
    }

    pub(super) fn room(&mut self, key: &RoomKey) -> Option<&mut LocalRoom> {
        self.rooms.get_mut(key)
    }

    pub(super) fn add(&mut self, connection: &Arc<Connection>, mut state: MemberState, turn: Option<String>) {
        let room = self.rooms.entry(connection.room.clone()).or_insert_with(|| LocalRoom {
            own: BTreeMap::new(),
            list: MemberList::default(),
            has_list: false,
            is_complete: false,
            changes: Changes::new(),
            turn,
        });
        if let Some(replaced) = room.own.remove(&connection.id) {
            if replaced.state.sequence > state.sequence {
                state = MemberState { info: state.info, ..replaced.state };
            }
            replaced.connection.close(unavailable("a newer connection has replaced this member").into());
            room.changes.notify();
        }
        room.own.insert(connection.id.clone(), OwnMember { connection: Arc::clone(connection), state });
        self.note(connection, MemberEvent::Joined);
    }

    /// Changes the info or the value of a member, unless its connection has ended.
    pub(super) fn change(&mut self, connection: &Connection, change: impl FnOnce(&mut MemberState)) {
        let member = self.rooms.get_mut(&connection.room).and_then(|room| room.own.get_mut(&connection.id));
        if let Some(member) = member.filter(|_| connection.end.get().is_none()) {
            change(&mut member.state);
            self.note(connection, MemberEvent::Changed);
        }
    }

    /// Ends a connection with `end`, and reports `event` for it. Does nothing if it has ended before.
    pub(super) fn end(&mut self, connection: &Connection, end: MembershipEnd, event: MemberEvent) {
        if !connection.close(end) {
            return;
        }
        if let Some(room) = self.rooms.get_mut(&connection.room) {
            room.own.remove(&connection.id);
            room.changes.notify();
            if room.own.is_empty() {
                self.rooms.remove(&connection.room);
            }
        }
        self.note(connection, event);
    }

    pub(super) fn end_all(&mut self, refusal: &Refusal) {
        self.end_where(|_| true, refusal);
    }

    /// Ends the members whose clients can move to another node, and forgets the events that no leader needs any more.
    pub(super) fn give_up_leader(&mut self) {
        self.end_where(|connection| connection.has_lease, &Refusal::NotLeader);
        self.unreported.clear();
    }

    /// Marks all members as unknown to the leader.
    pub(super) fn restart(&mut self) {
        for (key, room) in &self.rooms {
            self.unreported.extend(room.own.keys().map(|id| ((key.clone(), id.clone()), MemberEvent::Joined)));
        }
    }

    pub(super) fn take_updates(&mut self) -> Vec<MemberUpdate> {
        let mut updates = Vec::new();
        while updates.len() < UPDATES_PER_REPORT_MAX
            && let Some(((key, id), event)) = self.unreported.pop_first()
        {
            let mut update = MemberUpdate { event: event.into(), ..MemberUpdate::default() };
            match self.rooms.get(&key).and_then(|room| Some((room, room.own.get(&id)?))) {
                Some((room, member)) => {
                    update.member = member.state.clone();
                    update.has_lease = member.connection.has_lease;
                    update.needs_list = !room.has_list;
                    update.turn.clone_from(&room.turn);
                }
                None => update.member.id = id,
            }
            updates.push(MemberUpdate { room: key, ..update });
        }
        updates
    }

    /// Ends a member for which the leader has no place.
    pub(super) fn refuse(&mut self, update: &MemberUpdate) {
        if let Some(connection) = self.connection(&update.room, &update.member.id) {
            let text = format!("the room already has {MEMBERS_MAX} members, which is the limit");
            let refusal = Refusal::Invalid(Failure::coded(429, OVERLOADED, text));
            self.end(&connection, refusal.into(), MemberEvent::Disconnected);
        }
    }

    pub(super) fn apply(&mut self, changes: &RoomChanges) {
        let Some(room) = self.rooms.get_mut(&changes.room) else { return };
        room.list.apply(changes);
        room.has_list |= changes.is_whole;
        room.is_complete |= changes.is_whole && changes.is_settled;
        room.changes.notify();
        for newer in &changes.members {
            if let Some(member) = room.own.get_mut(&newer.id).filter(|own| own.state.sequence < newer.sequence) {
                member.state = MemberState { info: member.state.info.clone(), ..newer.clone() };
            }
        }

        // The leader has dropped a member that is still connected here.
        for id in &changes.left {
            let Some(connection) = self.connection(&changes.room, id) else { continue };
            if connection.has_lease {
                let refusal = unavailable("the member has left, because it sent no value in time");
                self.end(&connection, refusal.into(), MemberEvent::Disconnected);
            } else {
                self.note(&connection, MemberEvent::Joined);
            }
        }
    }

    fn connection(&self, room: &RoomKey, id: &str) -> Option<Arc<Connection>> {
        Some(Arc::clone(&self.rooms.get(room)?.own.get(id)?.connection))
    }

    fn end_where(&mut self, is_selected: impl Fn(&Connection) -> bool, refusal: &Refusal) {
        let all = self.rooms.values().flat_map(|room| room.own.values()).map(|member| &member.connection);
        for connection in Vec::from_iter(all.filter(|connection| is_selected(connection)).cloned()) {
            self.end(&connection, refusal.clone().into(), MemberEvent::Disconnected);
        }
    }

    fn note(&mut self, connection: &Connection, event: MemberEvent) {
        let unreported = self.unreported.entry((connection.room.clone(), connection.id.clone())).or_insert(event);
        // A change must not hide the join before it.
        if event != MemberEvent::Changed {
            *unreported = event;
        }
        self.events.notify();
    }
}

impl Connection {
    /// Returns whether the connection was open.
    fn close(&self, end: MembershipEnd) -> bool {
        let was_open = self.end.set(end).is_ok();
        self.ended.notify();
        was_open
    }
}

/// Returns a refusal after which a client joins again.
fn unavailable(reason: &str) -> Refusal {
    Refusal::Invalid(Failure::coded(503, CONFLICT, format!("{reason}; join again")))
}
