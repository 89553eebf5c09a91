//! The members of objects: who is connected, and with which value. Decision 0049 gives the reasons.
//!
//! A *room* is one presence handler of one object. The node with a member's connection runs that handler as a watch, and
//! reports the member to the partition's leader. The leader keeps all members in memory, and each node polls it for the
//! rooms of its own members. Only the change between an empty and an occupied room enters the log.
//!
//! | file | side | contents |
//! |---|---|---|
//! | `membership` | each node | one member's handle, and the task that checks its access |
//! | `rooms`, `list` | each node | its own members, and its copies of their rooms |
//! | `link` | each node | the sessions with one partition's leaders |
//! | `roster` | the leader | all members of a partition, without clocks or tasks |
//! | `leader` | the leader | serves the nodes, and passes time to the roster |
//! | `occupancy` | the leader | keeps the stored occupancy equal to the roster |

mod leader;
mod link;
mod list;
mod membership;
mod occupancy;
mod rooms;
mod roster;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_host::Refusal;
use abide_macros::boxed;
use abide_model::error::{BUILD_TOO_OLD, NOT_FOUND, TOO_LARGE};
use abide_model::id::{PartitionId, PartitionKey};
use abide_model::level;
use abide_model::presence::VALUE_BYTES_MAX;
use abide_model::protocol::Failure;
use abide_sdk::Registry;
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use tokio::sync::mpsc;

use self::leader::LedPartition;
use self::link::Link;
pub use self::list::MemberChanges;
pub use self::membership::{Membership, MembershipEnd, NewMember};
use super::read::PartitionReader;
use super::route::RequestRouter;
use super::watch::Watches;
use crate::cluster::Route;
use crate::cluster::wire::{
    MemberState, MemberUpdate, PeerRequest, PeerResponse, PresenceAction, PresenceReply, PresenceRequest, RoomKey,
};
use crate::request::{EngineError, InvokeRequest, Retention};
use crate::shutdown::Stop;

/// Time for which a member stays after its connection has ended. It covers a reconnection, and a failover.
const GRACE: Duration = Duration::from_secs(5);
/// Time for which a leader holds another node's poll if nothing changes. The polls show that the node is alive.
const POLL_TIME: Duration = Duration::from_secs(1);
/// Time that a request to the leader may take, including [`POLL_TIME`].
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

type Task = BoxFuture<'static, ()>;

/// The members on this node, and those of the partitions that it leads. Clones share them.
#[derive(Clone)]
pub struct Presence(Arc<PresenceInner>);

struct PresenceInner {
    router: RequestRouter,
    reader: PartitionReader,
    watches: Watches,
    registry: Registry,
    retention: Retention,
    /// The tasks for [`Presence::run`]. Each member, room and partition has at most two.
    new_tasks: mpsc::UnboundedSender<Task>,
    unstarted: Mutex<Option<mpsc::UnboundedReceiver<Task>>>,
    links: Mutex<BTreeMap<PartitionId, Arc<Link>>>,
    led: Mutex<BTreeMap<PartitionId, Arc<LedPartition>>>,
}

/// Ends all memberships when the tasks that keep them are dropped.
struct RunningTasks {
    presence: Presence,
    new: mpsc::UnboundedReceiver<Task>,
}

impl Presence {
    pub(super) fn new(
        router: RequestRouter,
        reader: PartitionReader,
        watches: Watches,
        registry: Registry,
        retention: Retention,
    ) -> Self {
        let (new_tasks, receiver) = mpsc::unbounded_channel();
        let unstarted = Mutex::new(Some(receiver));
        let (links, led) = Default::default();
        Self(Arc::new(PresenceInner { router, reader, watches, registry, retention, new_tasks, unstarted, links, led }))
    }

    /// Runs all tasks of presence until `stop`. They share this future, so that a test world can run them on its own
    /// thread, and drop them in a crash.
    ///
    /// # Panics
    /// If it was called before.
    pub fn run(self, stop: Stop) -> Task {
        let new = self.0.unstarted.lock().take().expect("a node runs presence once");
        let mut tasks = RunningTasks { presence: self.clone(), new };
        let mut handlers = self.0.registry.bound().flat_map(|code| &code.descriptor().handlers);
        // Other programs must not pay for the reads of a new leader.
        if handlers.any(|handler| handler.options.presence.is_some()) {
            self.spawn(self.clone().follow_leaderships());
        }

        Box::pin(async move {
            let tasks = &mut tasks;
            let mut running = FuturesUnordered::new();
            loop {
                tokio::select! {
                    biased;
                    () = stop.requested() => return,
                    Some(task) = tasks.new.recv() => running.push(task),
                    Some(()) = running.next() => {}
                }
            }
        })
    }

    /// Replaces the value of the member `id` in the room that `request` names, and renews its lease.
    ///
    /// # Errors
    /// A refusal with the status 404 if the room has no such member.
    #[boxed]
    pub async fn set(
        &self,
        request: InvokeRequest,
        id: String,
        sequence: u64,
        value: Bytes,
    ) -> Result<(), EngineError> {
        self.check_level()?;
        let value = checked_json("value", &value)?;
        let room = RoomKey { service: request.service, key: request.key.unwrap_or_default(), handler: request.handler };
        let partition = self.0.router.partition_of(PartitionKey::of(&room.key));
        let member = MemberState { id, info: Bytes::new(), value, sequence };
        let action = PresenceAction::Set(MemberUpdate { room, member, ..MemberUpdate::default() });

        let ask = |route| -> BoxFuture<'static, _> {
            let (presence, action) = (self.clone(), action.clone());
            Box::pin(async move { presence.ask(partition, route, action).await })
        };
        self.0.router.route_read(partition, ask).await?;
        Ok(())
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // A stopped node needs no further task.
        let _ = self.0.new_tasks.send(Box::pin(task));
    }

    fn is_stopped(&self) -> bool {
        self.0.new_tasks.is_closed()
    }

    fn check_level(&self) -> Result<(), Refusal> {
        // A test world has no meta group, and so no level.
        if self.0.router.peers().is_none() || self.0.router.cluster().level().has(level::PRESENCE) {
            return Ok(());
        }
        let text = "presence starts once all nodes run this version, and the cluster's feature level has risen";
        Err(Refusal::Invalid(Failure::coded(503, BUILD_TOO_OLD, text.to_owned())))
    }

    /// Sends one request to the leader that `route` names.
    async fn ask(
        &self,
        partition: PartitionId,
        route: Route,
        action: PresenceAction,
    ) -> Result<PresenceReply, Refusal> {
        let request = PresenceRequest { partition: partition.0, action: Some(action) };
        let node = match route {
            Route::Here => return self.serve(request).await,
            Route::There(node) => node,
            Route::NoLeader => return Err(Refusal::NotLeader),
        };

        let request = PeerRequest::Presence(Box::new(request));
        match self.0.router.request_leader(partition, node, request, REQUEST_TIMEOUT).await? {
            PeerResponse::Presence(reply) => Ok(reply),
            _ => Err(Refusal::Interrupted),
        }
    }
}

impl Drop for RunningTasks {
    fn drop(&mut self) {
        // A join that adds its member after the loop below then finds the node stopped.
        self.new.close();
        for link in self.presence.0.links.lock().values() {
            link.rooms.lock().end_all(&Refusal::ShuttingDown);
        }
        for led in self.presence.0.led.lock().values() {
            led.end();
        }
    }
}

/// Returns a copy of a member's `part`, because a slice would keep the buffer of its request in memory.
fn checked_json(part: &str, json: &[u8]) -> Result<Bytes, Refusal> {
    if json.len() > VALUE_BYTES_MAX {
        let text = format!("a member's {part} has at most {VALUE_BYTES_MAX} bytes of JSON, not {}", json.len());
        return Err(Refusal::Invalid(Failure::coded(413, TOO_LARGE, text)));
    }
    // The SDK encodes `()` as no bytes.
    let json = if json.is_empty() { b"null" } else { json };
    if str::from_utf8(json).is_ok_and(|json| serde_json::from_str::<IgnoredAny>(json).is_ok()) {
        Ok(Bytes::copy_from_slice(json))
    } else {
        Err(Refusal::Invalid(Failure::new(400, format!("a member's {part} must be JSON"))))
    }
}

fn unknown_member() -> Refusal {
    Refusal::Invalid(Failure::coded(404, NOT_FOUND, "the member has left, or has not joined; join again".to_owned()))
}
