//! Pauses and resumes handlers, and lists the holds and slow calls of all nodes.
//!
//! The meta group stores pauses and quarantines. Other holds belong to one process, which reports them in its status.
//!
//! A restarted node waits for the latest holds for 5 s from its first leadership. If the meta group has no quorum, it
//! then warns and obeys those that it knows.

mod keeper;

use std::sync::Arc;
use std::time::Duration;

use abide_host::Refusal;
use abide_host::containment::Containment;
use abide_macros::boxed;
use abide_model::command::{Body, MetaAction, MetaCommand};
use abide_model::effect::Answer;
use abide_model::error::HANDLER_HELD;
use abide_model::hold::{
    CodeSite, CopyMark, ErasedKeys, Hold, HoldAction, HoldCause, HoldCommand, HoldScope, SlowCall,
};
use abide_model::id::{NodeId, PartitionId};
use abide_model::protocol::Failure;
use abide_model::table;
use abide_model::view::View as _;
use abide_sdk::Registry;
use futures_util::future::join_all;
use tokio::time::Instant;

use super::read::PartitionReader;
use super::route::RequestRouter;
use crate::clock;
use crate::cluster::wire::{NodeStatus, PeerRequest};
use crate::request::EngineError;

/// Time that another node has to confirm a change. A slower one follows through its replica.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// Repeats of a command whose outcome is unknown.
const REPEATS_MAX: usize = 3;
/// Time for a node to report that it has dropped its own holds. It spans several statuses.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
const REPORT_POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone)]
pub struct Holds {
    router: RequestRouter,
    reader: PartitionReader,
    registry: Registry,
}

/// A call of user code that blocks a thread of `node`.
#[derive(Clone, Debug)]
pub struct NodeCall {
    pub node: NodeId,
    pub call: SlowCall,
}

impl Holds {
    pub(super) fn new(router: RequestRouter, reader: PartitionReader, registry: Registry) -> Self {
        let holds = Self { router, reader, registry };
        // Alerts expect the gauges from the start.
        holds.set_gauges();
        holds
    }

    /// Returns the holds of the cluster and of each running node, oldest first. It needs no quorum.
    #[must_use]
    pub fn list(&self) -> Vec<Hold> {
        let mut all = self.router.cluster().wanted().holds.holds.clone();
        let reported = self.peers().into_iter().flat_map(|(_, status)| status.holds.clone());
        for hold in self.containment().holds().own().into_iter().chain(reported) {
            if hold.cause() != HoldCause::Suspected && !all.contains(&hold) {
                all.push(hold);
            }
        }
        all.extend(self.copy_hold(&HoldScope::default()));
        all.sort_by_key(|hold| hold.since);
        all
    }

    /// Returns `None` unless this cluster is a copy for tests.
    #[must_use]
    pub fn copy_mark(&self) -> Option<Arc<CopyMark>> {
        self.containment().holds().copy_mark()
    }

    /// Returns the hold on the restored work within `scope`, if this cluster is a copy that has not released all of it.
    #[must_use]
    pub fn copy_hold(&self, scope: &HoldScope) -> Option<Hold> {
        self.copy_mark()?.hold_on(scope)
    }

    /// Lets a copy run the projection of `service`.
    pub(super) async fn release_projection(&self, service: String) -> Result<(), Refusal> {
        if self.copy_mark().is_none() {
            return Ok(());
        }
        self.change(HoldAction::Project(service), 0).await
    }

    /// Returns a hold of any node that covers `site`.
    #[must_use]
    pub fn covering(&self, site: CodeSite<'_>) -> Option<Hold> {
        self.list().into_iter().filter(|hold| hold.scope.covers(site)).min_by_key(|hold| hold.cause)
    }

    /// Returns the slow calls of all running nodes, oldest first. It needs no quorum.
    #[must_use]
    pub fn slow_calls(&self) -> Vec<NodeCall> {
        let node = self.router.cluster().node();
        let mut all: Vec<_> = self.containment().slow_calls().into_iter().map(|call| NodeCall { node, call }).collect();
        for (node, status) in self.peers() {
            all.extend(status.slow_calls.iter().map(|call| NodeCall { node, call: call.clone() }));
        }
        all.sort_by_key(|slow| slow.call.since);
        all
    }

    /// Replaces the names in `scope` with the stored ones.
    ///
    /// # Errors
    /// Fails if the scope is malformed, or `registry` lacks its service or handler.
    pub fn resolve(registry: &Registry, mut scope: HoldScope) -> Result<HoldScope, EngineError> {
        if let Some(fault) = scope.fault() {
            return Err(EngineError::invalid(fault));
        }
        if scope.service.is_empty() {
            return Ok(scope);
        }
        let unknown = || EngineError::UnknownService { service: scope.service.clone() };
        let code = registry.get(&scope.service).ok_or_else(unknown)?;
        let service = code.descriptor();
        if !scope.key.is_empty() && !service.kind.is_keyed() {
            return Err(EngineError::invalid(format!("`{}` is a service: it takes no key", scope.service)));
        }
        if !scope.handler.is_empty() {
            let unknown =
                || EngineError::UnknownHandler { service: scope.service.clone(), handler: scope.handler.clone() };
            let index = service.handler_index(&scope.handler).ok_or_else(unknown)?;
            scope.handler.clone_from(&service.handlers[index].name);
        }
        scope.service.clone_from(&service.name);
        Ok(scope)
    }

    /// Pauses `scope`, or changes the reason of its pause. Returns once all nodes that answer obey it.
    ///
    /// # Errors
    /// Fails like [`Holds::resolve`], and without a quorum.
    #[boxed]
    pub async fn pause(&self, scope: HoldScope, reason: String) -> Result<Hold, EngineError> {
        let scope = Self::resolve(&self.registry, scope)?;
        if scope.key == "*" {
            return Err(EngineError::invalid(format!(
                "a key is no pattern; `{}` covers all keys",
                scope.for_all_keys()
            )));
        }
        let hold = Hold { scope, cause: HoldCause::Paused.into(), reason, since: clock::wall().0, ..Hold::default() };
        if let Some(fault) = hold.fault() {
            return Err(EngineError::invalid(fault));
        }
        if !self.can_store() {
            return Err(Refusal::NotLeader.into());
        }
        self.change(HoldAction::Put(hold.clone()), 0).await?;
        Ok(self.list().into_iter().find(|known| known.cause == hold.cause && known.scope == hold.scope).unwrap_or(hold))
    }

    /// Ends all holds within `scope`, on all nodes, and returns them. Wider holds stay.
    ///
    /// # Errors
    /// Fails without a quorum, and for unknown names that no hold has.
    #[boxed]
    pub async fn resume(&self, scope: HoldScope) -> Result<Vec<Hold>, EngineError> {
        let within = |scope: &HoldScope| {
            let mut holds = self.list();
            holds.retain(|hold| scope.includes(&hold.scope));
            holds
        };
        // A hold can outlive its code, or name an index.
        let stored = HoldScope { service: self.registry.stored_name(&scope.service).to_owned(), ..scope.clone() };
        let scope = match Self::resolve(&self.registry, scope) {
            Err(_) if stored.fault().is_none() && !within(&stored).is_empty() => stored,
            resolved => resolved?,
        };
        let mut before = self.list();
        let ended = within(&scope);
        let restored = self.copy_hold(&scope).filter(|hold| !before.contains(hold));
        self.change(HoldAction::Resume(scope.clone()), 0).await?;
        before.extend(restored.filter(|_| self.copy_hold(&scope).is_none()));
        let deadline = Instant::now() + REPORT_TIMEOUT;
        while let Some(left) = self.list().into_iter().find(|hold| ended.contains(hold)) {
            if Instant::now() >= deadline {
                let text = format!("node {} has not confirmed the order; try again", NodeId(left.node));
                return Err(Failure::coded(503, HANDLER_HELD, text).into());
            }
            tokio::time::sleep(REPORT_POLL_INTERVAL).await;
        }
        let after = self.list();
        Ok(before.into_iter().filter(|hold| !after.contains(hold)).collect())
    }

    /// Removes erased keys from the holds, reports and crash files of all running nodes.
    #[boxed]
    pub async fn erase(&self, erased: ErasedKeys) -> Result<(), EngineError> {
        Ok(self.change(HoldAction::Erase(erased), 0).await?)
    }

    /// Stores a change, and waits until the running nodes obey it.
    async fn change(&self, action: HoldAction, widen_at: u32) -> Result<(), Refusal> {
        let command = Box::new(HoldCommand { action: Some(action), widen_at });
        if self.can_store() {
            self.store(&command).await?;
        }
        let peers = self.peers().into_iter();
        let requests = peers
            .map(|(node, _)| self.router.request(node, PeerRequest::HoldsChanged(command.clone()), CONFIRM_TIMEOUT));
        join_all(requests).await;
        self.follow(&command).await.map_err(Refusal::after_write)
    }

    async fn store(&self, command: &HoldCommand) -> Result<(), Refusal> {
        let body = Body::Meta(MetaCommand::new(MetaAction::Hold(Box::new(command.clone()))));
        for repeats in 0..=REPEATS_MAX {
            match self.router.route_control(PartitionId::META, body.clone()).await {
                Ok(Answer::Refused(failure)) => return Err(Refusal::Invalid(failure)),
                Ok(_) => return Ok(()),
                Err(Refusal::OutcomeUnknown) => {}
                Err(refusal) if repeats == 0 => return Err(refusal),
                Err(_) => break,
            }
        }
        Err(Refusal::OutcomeUnknown)
    }

    /// Applies a stored command to this node's own holds, and waits until its handler threads see the stored ones.
    pub(super) async fn follow(&self, command: &HoldCommand) -> Result<(), Refusal> {
        if let Some(removal) = command.action.as_ref().filter(|action| !matches!(action, HoldAction::Put(_))) {
            self.containment().remove_local(removal);
        }
        if !self.can_store() {
            return Ok(());
        }
        self.confirm().await
    }

    /// Waits until this node obeys all holds that are stored now. A node that has just started then begins its work.
    ///
    /// # Errors
    /// Fails without a quorum.
    #[boxed]
    pub async fn confirm(&self) -> Result<(), Refusal> {
        let read = self.reader.read_local(PartitionId::META, |view| view.get::<table::Holds>(&()));
        let version = read.await?.map_or(0, |row| row.version);
        // The driver publishes the tables later in the pass that answered the read.
        let mut changes = self.router.cluster().changes();
        while self.router.cluster().wanted().holds.version < version {
            changes.changed().await.map_err(|_| Refusal::ShuttingDown)?;
        }
        self.containment().holds().confirm();
        Ok(())
    }

    /// Ends the wait of this node's handlers for the comparison of its stored types.
    pub(crate) fn admit_build(&self) {
        self.containment().holds().admit_build();
    }

    /// Returns whether this node's handlers wait for the comparison of its stored types.
    #[must_use]
    pub fn awaits_admission(&self) -> bool {
        self.containment().holds().awaits_admission()
    }

    pub(super) fn is_paused_after_crashes(&self) -> bool {
        self.containment().holds().own().iter().any(Hold::is_crash_pause)
    }

    fn can_store(&self) -> bool {
        self.router.cluster().has_meta_tables()
    }

    /// Identifies this node's program, unless its file could not be read.
    pub(crate) fn fingerprint(&self) -> Option<u64> {
        self.containment().crashes().facts().map(|facts| facts.build).filter(|build| *build != 0)
    }

    /// Returns whether a running node has another program than this one.
    pub(crate) fn has_other_builds(&self) -> bool {
        self.fingerprint().is_some_and(|own| self.peers().iter().any(|(_, status)| status.build != own))
    }

    fn containment(&self) -> &Containment {
        self.router.host().containment()
    }

    /// Returns the statuses of the other running nodes.
    fn peers(&self) -> Vec<(NodeId, Arc<NodeStatus>)> {
        let cluster = self.router.cluster();
        let now = Instant::now();
        let running =
            cluster.statuses().into_iter().filter(|(node, last)| *node != cluster.node() && last.is_alive(now));
        running.map(|(node, last)| (node, last.status)).collect()
    }
}
