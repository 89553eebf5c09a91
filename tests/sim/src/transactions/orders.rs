//! An operator's orders for transactions in flight. The model checks their effects, so answers are ignored.

use std::time::Duration;

use abide::testing::cluster::now;
use abide_engine::request::InvokeRequest;
use abide_model::command::{Body, Control, Form, Invoke, StateEdit, Target, Verb};
use abide_model::erasure::{Erasure, ErasureCommand, ErasureId, KeySelection};
use abide_model::id::{InvocationId, ObjectId, PartitionId, PartitionKey};
use abide_model::transaction::{PartAddress, PartLink};
use bytes::Bytes;
use tokio::time::sleep;

use super::WalletClients;
use crate::app::scripts::any_key;
use crate::canary::Canary;
use crate::rng::Rng;

const POLL_INTERVAL: Duration = Duration::from_millis(5);
const POLLS_MAX: usize = 10;

impl WalletClients<'_> {
    pub(super) async fn interrupt(&self, rng: &mut Rng) {
        let verb = match rng.pick(&[Verb::Cancel, Verb::Cancel, Verb::Kill, Verb::Kill, Verb::Pause, Verb::Resume]) {
            Verb::Kill if self.scenario.has(Canary::KillPrepared) => Verb::Abort,
            verb => verb,
        };
        // A restored cluster has no operator who would resume a flow.
        let ends_others = matches!(verb, Verb::Cancel | Verb::Kill);
        let fits = |target: &Target| {
            let is_other = target.service == "Member" || (target.service == "Wallet" && target.handler == "arrange");
            target.part.is_some() || (ends_others && is_other)
        };
        if let Some((id, _)) = self.await_invocation(fits, rng).await {
            self.propose(id.partition_key, Body::Control(Control::new(id, verb)), rng).await;
        }
    }

    /// Erases or clears a member, if possible a busy one.
    pub(super) async fn erase(&self, rng: &mut Rng) {
        let busy = self.await_invocation(|target| target.service == "Member", rng).await;
        let key = busy.and_then(|(_, target)| target.key).unwrap_or_else(|| any_key(rng));
        if rng.chance(2_000) {
            let object = ObjectId { service: "Member".into(), key };
            let edit = StateEdit { replace: true, ..StateEdit::default() };
            let place = rng.index(self.cluster.len());
            let _ = self
                .cluster
                .with_engine(place, |engine| async move { engine.edit(object, &edit).ok()?.1.await.ok() })
                .await;
        } else {
            // The engine's own method reads other nodes on a blocked thread, which stops virtual time.
            let id = ErasureId::new(now(), rng.next().into()).to_bytes();
            let start = Some(Erasure { id, keys: KeySelection::key("Member", &key), started_by: Bytes::new() });
            let command = ErasureCommand { start, ..ErasureCommand::default() };
            self.propose(PartitionKey::of(&key), Body::Erasure(Box::new(command)), rng).await;
        }
    }

    /// Proposes a transaction whose parts keep the caller's order, for [`Canary::UnsortedParts`].
    pub(super) async fn send_unsorted(&self, requests: Vec<InvokeRequest>, rng: &mut Rng) {
        let mut addresses = Vec::new();
        let mut parts = Vec::new();
        for (position, InvokeRequest { service, key, handler, input, .. }) in (0..).zip(requests) {
            let key = key.unwrap_or_default();
            let id = InvocationId::fresh(PartitionKey::of(&key), now(), rng.next().into());
            let address = PartAddress { id: Bytes::copy_from_slice(&id.to_bytes()), position, service, key, handler };
            let target = Some(Target { form: Form::Turn.into(), ..address.target() });
            parts.push(Invoke { id: address.id.clone(), target, input, ..Invoke::default() });
            addresses.push(address);
        }
        let mut first = parts.remove(0);
        let link = PartLink { later: addresses.split_off(1), ..PartLink::default() };
        first.target.get_or_insert_default().part = Some(Box::new(link));
        first.parts = parts;
        let proposal = self.propose(PartitionKey::of(&addresses[0].key), Body::Invoke(Box::new(first)), rng);
        // An accepted invocation gets no answer of the kind that an order awaits.
        let _ = tokio::time::timeout(POLL_INTERVAL, proposal).await;
    }

    /// Waits briefly for an unfinished invocation whose target `fits`.
    pub(super) async fn await_invocation(
        &self,
        fits: impl Fn(&Target) -> bool,
        rng: &mut Rng,
    ) -> Option<(InvocationId, Target)> {
        for _ in 0..POLLS_MAX {
            sleep(POLL_INTERVAL).await;
            let seen = self.monitor.lock();
            let unfinished = seen.history.model.parts.iter().flat_map(|part| &part.invocations);
            let candidates: Vec<_> = unfinished.filter(|(_, invocation)| fits(&invocation.target)).collect();
            if !candidates.is_empty() {
                let (id, invocation) = rng.pick(&candidates);
                return Some((*id, invocation.target.clone()));
            }
        }
        None
    }

    async fn propose(&self, key: PartitionKey, body: Body, rng: &mut Rng) {
        let partition = PartitionId::of(key, self.scenario.partition_count);
        let place = rng.index(self.cluster.len());
        let _ = self.cluster.with_engine(place, |engine| async move { engine.propose_in(partition, body).await }).await;
    }
}
