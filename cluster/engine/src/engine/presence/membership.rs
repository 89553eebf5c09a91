//! One member on this node: its admission, its handle, and the task that checks its access after each commit.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use abide_host::Refusal;
use abide_macros::boxed;
use abide_model::command::{Invoke, Outcome, OutcomeKind};
use abide_model::id::PartitionId;
use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::link::Link;
use super::rooms::{Connection, LocalRoom};
use super::{GRACE, MemberChanges, Presence, checked_json};
use crate::changes::Changes;
use crate::cluster::wire::{MemberEvent, MemberState, RoomKey};
use crate::engine::Subscription;
use crate::request::{EngineError, TokenStatus};

/// Time that an admitted member waits for its first list.
const LIST_TIMEOUT: Duration = GRACE;
/// Delay before the handler of a member runs again after an outage.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

pub struct NewMember {
    /// See [`abide_model::presence::member_id`].
    pub id: String,
    pub value: Bytes,
    pub sequence: u64,
    /// Whether a remote client must keep the member with [`Presence::set`], and joins again after an outage. Other
    /// members outlast an outage.
    pub has_lease: bool,
    /// Ends a member of a program's route together with its token. The ingress ends its own responses.
    pub token: Option<watch::Receiver<TokenStatus>>,
}

/// The reason why a member is not, or no longer, in its room.
#[derive(Clone, Debug)]
pub enum MembershipEnd {
    /// The handler has failed. The outcome may contain a cause that its caller must not see.
    Failed(Outcome),
    Refused(EngineError),
}

/// A member's place in its room. Dropping it begins the grace.
pub struct Membership {
    link: Arc<Link>,
    connection: Arc<Connection>,
    /// The version of the list at the last result of [`Membership::next`].
    seen: Option<u64>,
    has_whole_list: bool,
}

impl<T: Into<EngineError>> From<T> for MembershipEnd {
    fn from(error: T) -> Self {
        Self::Refused(error.into())
    }
}

impl Presence {
    /// Admits a member with the read `invoke`, and returns once its room lists it.
    #[boxed]
    pub(in crate::engine) async fn join(
        &self,
        partition: PartitionId,
        invoke: Invoke,
        member: NewMember,
    ) -> Result<Membership, MembershipEnd> {
        self.check_level()?;
        let value = checked_json("value", &member.value)?;
        let mut subscription = self.0.watches.subscribe(partition, invoke.clone())?;
        let info = info_of(subscription.next().await?)?;

        let target = invoke.target.clone().unwrap_or_default();
        let room = RoomKey { service: target.service, key: target.key.unwrap_or_default(), handler: target.handler };
        let turn = self.declared_turn(&room);
        let NewMember { id, sequence, has_lease, token, .. } = member;
        let state = MemberState { id: id.clone(), info, value, sequence };
        let connection = Arc::new(Connection { room, id, has_lease, end: OnceLock::new(), ended: Changes::new() });
        let link = self.link(partition);
        let membership = Membership {
            link: Arc::clone(&link),
            connection: Arc::clone(&connection),
            seen: None,
            has_whole_list: false,
        };
        {
            let mut rooms = link.rooms.lock();
            rooms.add(&connection, state, turn);
            if !std::mem::replace(&mut rooms.is_linked, true) {
                self.spawn(self.clone().keep_link(Arc::clone(&link)));
            }
        }
        if self.is_stopped() {
            return Err(Refusal::ShuttingDown.into());
        }

        // The argument may be a slice of a connection's buffer.
        let invoke = Invoke { input: Bytes::copy_from_slice(&invoke.input), ..invoke };
        let check = AccessCheck { presence: self.clone(), link, connection, partition, invoke };
        self.spawn(check.run(subscription, token));
        let listed = async move {
            let first = timeout(LIST_TIMEOUT, read_room(&membership.link, &membership.connection, |_| Some(()))).await;
            first.map_err(|_| Refusal::NotLeader)??;
            Ok(membership)
        };
        self.0.router.on_runtime(listed).await
    }
}

impl Membership {
    #[must_use]
    pub fn id(&self) -> &str {
        &self.connection.id
    }

    /// Returns all members at first, and then waits for changes. Dropping the future loses none.
    ///
    /// A new leader may not know all members yet. Its first list then only adds to the one that a reconnecting client
    /// has, and a whole one follows.
    ///
    /// # Errors
    /// The end of the membership, on every call from then on.
    pub async fn next(&mut self) -> Result<Arc<MemberChanges>, MembershipEnd> {
        let Self { link, connection, seen, has_whole_list } = self;
        let read = |room: &mut LocalRoom| {
            let needs_whole_list = room.is_complete && !*has_whole_list;
            let previous = seen.replace(room.list.version());
            if !needs_whole_list && previous == *seen {
                return None;
            }
            *has_whole_list = room.is_complete;
            Some(room.list.changes_since((!needs_whole_list).then_some(previous.unwrap_or(0))))
        };
        read_room(link, connection, read).await
    }

    /// Like [`Self::next`], but always returns all known members.
    pub(crate) async fn next_list(&mut self) -> Result<Arc<MemberChanges>, MembershipEnd> {
        let Self { link, connection, seen, .. } = self;
        let read = |room: &mut LocalRoom| {
            let previous = seen.replace(room.list.version());
            (previous != *seen).then(|| room.list.changes_since(None))
        };
        read_room(link, connection, read).await
    }

    /// Returns a function that replaces the member's value. It ignores one that is too large or no JSON.
    pub(crate) fn setter(&self) -> impl Fn(Bytes) + Send + Sync + use<> {
        let (link, connection) = (Arc::clone(&self.link), Arc::clone(&self.connection));
        move |value| {
            let Ok(value) = checked_json("value", &value) else { return };
            link.rooms.lock().change(&connection, |state| {
                state.value = value;
                state.sequence += 1;
            });
        }
    }
}

/// Waits until the room lists the member and `read` finds something in it.
async fn read_room<T>(
    link: &Link,
    connection: &Connection,
    mut read: impl FnMut(&mut LocalRoom) -> Option<T>,
) -> Result<T, MembershipEnd> {
    loop {
        let mut changes = {
            let mut rooms = link.rooms.lock();
            if let Some(end) = connection.end.get() {
                return Err(end.clone());
            }
            let room = rooms.room(&connection.room).expect("a room outlasts its open connections");
            if room.has_list
                && room.list.contains(&connection.id)
                && let Some(found) = read(room)
            {
                return Ok(found);
            }
            room.changes.watch()
        };
        // The room goes only after its connections have ended.
        let _ = changes.changed().await;
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.link.rooms.lock().end(&self.connection, Refusal::Interrupted.into(), MemberEvent::Disconnected);
    }
}

/// Follows the handler of a member. It is a task, because the member's owner need not read the lists.
struct AccessCheck {
    presence: Presence,
    link: Arc<Link>,
    connection: Arc<Connection>,
    partition: PartitionId,
    invoke: Invoke,
}

impl AccessCheck {
    async fn run(self, subscription: Subscription, mut token: Option<watch::Receiver<TokenStatus>>) {
        let mut ended = self.connection.ended.watch();
        if self.connection.end.get().is_some() {
            return;
        }

        let (end, has_grace) = tokio::select! {
            biased;
            _ = ended.changed() => return,
            // A token may merely have expired, and its owner then returns with the next one.
            refusal = TokenStatus::next_refusal(token.as_mut()) => (refusal.into(), true),
            end = self.follow(subscription) => {
                let has_grace = is_outage(&end);
                (end, has_grace)
            }
        };
        let event = if has_grace { MemberEvent::Disconnected } else { MemberEvent::Refused };
        self.link.rooms.lock().end(&self.connection, end, event);
    }

    async fn follow(&self, mut subscription: Subscription) -> MembershipEnd {
        loop {
            let outcome = subscription.next().await;
            match outcome.map_err(MembershipEnd::from).and_then(info_of) {
                Ok(info) => self.link.rooms.lock().change(&self.connection, |state| state.info = info),
                Err(end) if self.connection.has_lease || !is_outage(&end) => return end,
                Err(_) => {
                    sleep(RETRY_PAUSE).await;
                    // A watch keeps its error.
                    match self.presence.0.watches.subscribe(self.partition, self.invoke.clone()) {
                        Ok(new) => subscription = new,
                        Err(error) => return error.into(),
                    }
                }
            }
        }
    }
}

fn info_of(outcome: Outcome) -> Result<Bytes, MembershipEnd> {
    match &outcome.kind {
        Some(OutcomeKind::Failure(_)) => Err(MembershipEnd::Failed(outcome)),
        Some(OutcomeKind::Success(info)) => Ok(checked_json("info", info)?),
        None => Ok(checked_json("info", b"")?),
    }
}

/// Returns whether `end` says nothing about the member's access.
fn is_outage(end: &MembershipEnd) -> bool {
    match end {
        MembershipEnd::Refused(EngineError::Refused(Refusal::Invalid(failure))) => matches!(failure.code, 429 | 503),
        MembershipEnd::Refused(EngineError::Refused(refusal)) => *refusal != Refusal::NotFound,
        MembershipEnd::Refused(_) | MembershipEnd::Failed(_) => false,
    }
}
