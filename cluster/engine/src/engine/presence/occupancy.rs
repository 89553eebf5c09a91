//! Proposes the commands that keep the stored occupancy of each room equal to the roster.
//!
//! A room's task compares both again after each change of either. It therefore needs no memory of earlier commands, and
//! also covers a lost proposal, a key that gets its state later, and an object that is deleted and created again.

use std::sync::Arc;
use std::time::Duration;

use abide_host::Refusal;
use abide_host::admission::{HandlerRequest, admit};
use abide_model::command::{Body, Occupy, Target};
use abide_model::id::{InvocationId, ObjectId, PartitionKey};
use abide_model::table::{self, Objects, Occupancies, OccupancyKey, Table as _};
use abide_model::view::{RawView, ReadError, View as _};
use abide_partition::object_hash;
use bytes::Bytes;
use tokio::time::sleep;

use super::Presence;
use super::leader::{LedPartition, TermState};
use crate::changes::{Changes, Watcher};
use crate::cluster::CodeName;
use crate::cluster::wire::RoomKey;
use crate::{clock, random};

/// Number of stored rooms that a new leader reads at a time.
const ROOMS_PER_PAGE: usize = 256;
/// Delay after a read or a command that has failed or changed nothing.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Minimum time between two reads for the commits of a busy object.
const COMMIT_PAUSE: Duration = Duration::from_millis(100);

enum StoredRoom {
    /// With the turn that has received `true`.
    Occupied(String),
    Empty,
    /// The key has no state, so it cannot become occupied.
    Stateless,
}

/// The result of one comparison.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Comparison {
    Equal,
    /// A command was proposed that stores this occupancy.
    Proposed(bool),
    /// The room is empty in both, and is no longer tracked.
    Finished,
}

impl Presence {
    /// Lets the room's task compare it, and starts that task if there is none.
    pub(super) fn track(&self, led: &Arc<LedPartition>, state: &mut TermState, room: RoomKey) {
        if let Some(changes) = state.tracked.get(&room) {
            return changes.notify();
        }
        let changes = Changes::new();
        self.spawn(self.clone().follow_room(Arc::clone(led), room.clone(), changes.watch()));
        state.tracked.insert(room, changes);
    }

    /// Tracks the rooms that earlier leaders have stored as occupied.
    pub(super) async fn track_stored_rooms(self, led: Arc<LedPartition>) {
        let mut from = vec![Occupancies::TAG];
        loop {
            let start = from.clone();
            let read =
                move |view: &dyn RawView| view.key_page::<Occupancies>(&start, &[Occupancies::TAG + 1], ROOMS_PER_PAGE);
            let Ok(keys) = self.0.reader.read_local(led.partition, read).await else {
                sleep(RETRY_PAUSE).await;
                if led.with_state(|_| ()).is_err() {
                    return;
                }
                continue;
            };

            let Some(last) = keys.last() else { return };
            from = [&Occupancies::encode_key(last)[..], &[0]].concat();
            let track_all =
                |state: &mut TermState| keys.into_iter().for_each(|key| self.track(&led, state, key.into()));
            if led.with_state(track_all).is_err() {
                return;
            }
        }
    }

    /// Runs until the room is empty and stored as such, or the term ends.
    async fn follow_room(self, led: Arc<LedPartition>, room: RoomKey, mut members: Watcher) {
        let watched = self.0.router.cluster().watched();
        let hash = object_hash(&room.object());
        let object = self.0.watches.follow(led.partition, hash);
        let mut previous = None;
        while led.with_state(|_| ()).is_ok() {
            let compared_at = watched.tick();
            let comparison = self.compare(&led, &room).await.ok();
            match comparison {
                Some(Comparison::Finished) => break,
                Some(Comparison::Proposed(_)) if comparison != previous => {}
                // A repeated command has no effect while its key is being erased.
                Some(Comparison::Proposed(_)) | None => sleep(RETRY_PAUSE).await,
                Some(Comparison::Equal) => tokio::select! {
                    biased;
                    _ = members.changed() => {}
                    _ = object.signal.changed_after(compared_at) => sleep(COMMIT_PAUSE).await,
                },
            }
            previous = comparison;
        }

        drop(object);
        watched.release(led.partition, hash);
    }

    async fn compare(&self, led: &LedPartition, room: &RoomKey) -> Result<Comparison, Refusal> {
        let _permit = led.occupancy_updates.acquire().await;
        let key = room.occupancy();
        let stored = self.0.reader.read_local(led.partition, move |view| read_room(view, &key)).await?;

        let decide = |state: &mut TermState| match (state.roster.is_occupied(room), stored) {
            (true, StoredRoom::Empty) => {
                match self.declared_turn(room).or(state.roster.turn(room).map(str::to_owned)) {
                    Some(turn) => (Comparison::Proposed(true), turn),
                    None => (Comparison::Equal, String::new()),
                }
            }
            (false, StoredRoom::Occupied(turn)) if state.roster.is_settled() => {
                (Comparison::Proposed(false), self.declared_turn(room).unwrap_or_else(|| self.if_defined(room, turn)))
            }
            (false, StoredRoom::Empty | StoredRoom::Stateless) => {
                state.tracked.remove(room);
                (Comparison::Finished, String::new())
            }
            _ => (Comparison::Equal, String::new()),
        };
        let (comparison, turn) = led.with_state(decide)?;

        if let Comparison::Proposed(is_occupied) = comparison {
            // Another leader has its own roster, so the command must not be forwarded.
            let command = Body::Occupy(Box::new(self.command(room, is_occupied, turn)));
            self.0.router.control_here(led.partition, command).await?;
        }
        Ok(comparison)
    }

    /// Returns the commands that send `false` to `turns`, for the restore of an object in which they had received `true`.
    /// A turn that no presence handler of this node's build names gets none.
    #[must_use]
    pub fn departures(&self, object: &ObjectId, turns: &[String]) -> Vec<Occupy> {
        let Some(code) = self.0.registry.get(&object.service) else { return Vec::new() };
        let mut commands = Vec::new();
        for handler in &code.descriptor().handlers {
            let ObjectId { service, key } = object.clone();
            let room = RoomKey { service, key, handler: handler.name.clone() };
            if let Some(turn) = self.declared_turn(&room).filter(|turn| turns.contains(turn)) {
                commands.push(self.command(&room, false, turn));
            }
        }
        commands
    }

    /// Returns the room's `occupied` turn in this node's build.
    pub(super) fn declared_turn(&self, room: &RoomKey) -> Option<String> {
        let (code, index) = self.0.registry.handler(&room.service, &room.handler).ok()?;
        code.descriptor().handlers[index].options.presence.as_ref()?.occupied.clone()
    }

    /// Returns no turn for one that a deploy has removed, because its message would block the key.
    fn if_defined(&self, room: &RoomKey, turn: String) -> String {
        let name = CodeName::Handler { service: &room.service, handler: &turn };
        let cluster = self.0.router.cluster();
        let is_defined = cluster.own_names().contains(name) || cluster.is_defined_elsewhere(name.hash());
        if is_defined { turn } else { String::new() }
    }

    fn command(&self, room: &RoomKey, is_occupied: bool, turn: String) -> Occupy {
        let RoomKey { service, key, handler } = room.clone();
        let id = InvocationId::fresh(PartitionKey::of(&key), clock::now(), random::u128());
        let mut command = Occupy {
            id: Bytes::copy_from_slice(&id.to_bytes()),
            is_occupied,
            random_secret: random::u64(),
            ..Occupy::default()
        };

        if let Ok((code, index)) = self.0.registry.handler(&service, &turn) {
            let request = HandlerRequest { key: Some(key.clone()), one_way: true, ..HandlerRequest::default() };
            let options = code.descriptor().options_of(index);
            let admitted = admit(&*code, index, &options, request, self.0.retention, clock::now(), random::u128);
            if let Ok((_, run)) = admitted {
                command.state_ttl_ms = Some(run.state_ttl_ms);
                command.journal_retention_ms = run.journal_retention_ms;
            }
        }
        Occupy { target: Some(Target { service, handler, key: Some(key), ..Target::default() }), turn, ..command }
    }
}

fn read_room(view: &dyn RawView, key: &OccupancyKey) -> Result<StoredRoom, ReadError> {
    if let Some(row) = view.get::<Occupancies>(key)? {
        return Ok(StoredRoom::Occupied(row.turn));
    }
    let row = view.get::<Objects>(&key.object)?.unwrap_or_default();
    Ok(if table::has_fields(view, &key.object, &row)? { StoredRoom::Empty } else { StoredRoom::Stateless })
}
