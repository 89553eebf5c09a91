//! Gathers the data that nodes keep in memory: statistics, recent calls and selections from their indexes.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_api::{HandlerHistory, History, InvocationDetails, Series, Status, Time};
use abide_host::Refusal;
use abide_macros::boxed;
use abide_model::id::{InvocationId, Millis, NodeId};
use abide_model::table::NodeState;
use bytes::Bytes;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{ListRequest, Search};
use crate::activity::{HISTORY, NodeHistory, SlotCounts, SlotRange};
use crate::clock;
use crate::cluster::wire::{PeerRequest, PeerResponse};
use crate::request::EngineError;

const GATHER_TIMEOUT: Duration = Duration::from_secs(1);

/// A request for a node's share. It travels as JSON, because the responses consist of documents of the admin API.
#[derive(Serialize, Deserialize)]
pub(super) enum ShareRequest {
    /// The selection from one partition.
    Partition {
        list: ListRequest,
        partition: u32,
    },
    /// The selection from the recent calls.
    Calls {
        list: ListRequest,
    },
    Call {
        id: String,
        retained: bool,
    },
    History {
        range: SlotRange,
        service: Option<String>,
        handler: Option<String>,
    },
}

impl Search {
    /// Like [`Inspection::describe`](crate::engine::Inspection::describe), but also finds a recent call on any node,
    /// and adds its input to a retained result.
    #[boxed]
    pub async fn describe_with_recent(&self, id: InvocationId) -> Result<Option<InvocationDetails>, EngineError> {
        let stored = self.inspection.describe(id).await?;
        // The input of a journal that was purged or has expired must not come back.
        let had_journal = |it: &InvocationDetails| it.journal_size > 0 || it.journal_retention != "PT0S";
        if stored.as_ref().is_some_and(|stored| stored.status != Status::Completed || had_journal(stored)) {
            return Ok(stored);
        }
        let retained = stored.is_some();
        let mut recent = self.recent_call(id, retained);
        if recent.is_none() {
            let shares = self.gather(&ShareRequest::Call { id: id.to_string(), retained }).await;
            recent = shares.into_values().find_map(Option::flatten);
        }
        let Some(mut stored) = stored else { return Ok(recent) };
        // The time distinguishes reuses of the id.
        if let Some(recent) = recent.filter(|it| it.completed_at == stored.completed_at && it.journal_size > 0) {
            stored.summary.journal_size = recent.journal_size;
            stored.summary.remembered = true;
            stored.journal = recent.journal;
        }
        Ok(Some(stored))
    }

    fn recent_call(&self, id: InvocationId, retained: bool) -> Option<InvocationDetails> {
        let calls = self.router.driver().activity().calls();
        let found = calls.iter().filter(|call| call.id == id && call.is_retained() == retained);
        found.map(|call| call.details()).max_by_key(|call| call.completed_at)
    }

    /// Returns the activity of all nodes during `length` before `until`, optionally for one service or handler.
    ///
    /// # Errors
    /// Returns [`EngineError::Invalid`] if the range is empty or longer than the history.
    #[boxed]
    pub async fn history(
        &self,
        length: Duration,
        until: Option<Millis>,
        service: Option<&str>,
        handler: Option<&str>,
    ) -> Result<History, EngineError> {
        if length.is_zero() || length > HISTORY {
            return Err(EngineError::invalid(format!(
                "`range` must be above 0 and at most {}",
                abide_api::span(HISTORY)
            )));
        }
        let now = clock::wall();
        let range = SlotRange::covering(length, until.map_or(now, |until| until.min(now)), now);
        let request =
            ShareRequest::History { range, service: service.map(Into::into), handler: handler.map(Into::into) };
        let mut shares = self.gather::<NodeHistory>(&request).await;
        shares.insert(
            self.router.cluster().node(),
            Some(self.router.driver().activity().history(range, service, handler)),
        );
        let wanted = self.router.cluster().wanted();
        let members = wanted.nodes.iter().filter(|(_, row)| row.state() != NodeState::Removed);
        let missing = members.filter(|(node, _)| !matches!(shares.get(node), Some(Some(_))));
        let missing = missing.map(|(node, _)| node.to_string()).collect();

        let mut all = range.empty_slots();
        let mut handlers = BTreeMap::new();
        let mut since = now - HISTORY;
        for share in shares.into_values().flatten() {
            since = since.max(share.started);
            for (name, slots) in share.handlers {
                for sums in [&mut all, handlers.entry(name).or_insert_with(|| range.empty_slots())] {
                    sums.iter_mut().zip(&slots).for_each(|(sum, slot)| sum.add(slot));
                }
            }
        }
        let handlers = handlers.into_iter().map(|((service, handler), slots)| HandlerHistory {
            service,
            handler,
            series: series(&slots),
        });
        Ok(History {
            from: Time(Millis(range.from)),
            until: Time(now.min(Millis(range.from + range.slots * range.slot_ms))),
            slot_ms: range.slot_ms,
            complete_since: Time(since),
            all: series(&all),
            handlers: handlers.collect(),
            missing,
        })
    }

    /// Sends a request to the other live nodes. A node that does not respond in time has no share.
    pub(super) async fn gather<T: DeserializeOwned>(&self, request: &ShareRequest) -> BTreeMap<NodeId, Option<T>> {
        let now = Instant::now();
        let mut nodes = self.router.cluster().statuses();
        nodes.retain(|node, status| *node != self.router.cluster().node() && status.is_alive(now));
        let shares =
            nodes.into_keys().map(|node| async move { (node, self.share(node, request, GATHER_TIMEOUT).await) });
        join_all(shares).await.into_iter().collect()
    }

    pub(super) async fn share<T: DeserializeOwned>(
        &self,
        node: NodeId,
        request: &ShareRequest,
        timeout: Duration,
    ) -> Option<T> {
        let request = PeerRequest::Share(serde_json::to_vec(request).ok()?.into());
        let PeerResponse::Share(share) = self.router.request(node, request, timeout).await.ok()? else { return None };
        serde_json::from_slice(&share).ok()
    }

    pub(in crate::engine) async fn serve_share(&self, request: &[u8]) -> Result<Bytes, Refusal> {
        let share = async {
            let encoded = match serde_json::from_slice(request).ok()? {
                ShareRequest::Partition { list, partition } => {
                    serde_json::to_vec(&self.select_here(&list.query(self).ok()?, partition).await?)
                }
                ShareRequest::Calls { list } => serde_json::to_vec(&self.select_calls(&list.query(self).ok()?).await?),
                ShareRequest::Call { id, retained } => {
                    serde_json::to_vec(&self.recent_call(id.parse().ok()?, retained))
                }
                ShareRequest::History { range, service, handler } => {
                    let activity = self.router.driver().activity().clone();
                    let read =
                        move || serde_json::to_vec(&activity.history(range, service.as_deref(), handler.as_deref()));
                    crate::tasks::blocking(read).await?
                }
            };
            encoded.ok()
        };
        share.await.map(Bytes::from).ok_or(Refusal::NotFound)
    }
}

fn series(slots: &[SlotCounts]) -> Series {
    Series { total: SlotCounts::sum(slots).document(), slots: slots.iter().map(SlotCounts::document).collect() }
}
