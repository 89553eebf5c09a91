//! Marks a cluster as a copy for tests, whose restored work waits for an operator.
//!
//! Each partition numbers its invocations ([`crate::table::InvocationRow::incarnation`]). The restore lets all
//! partitions continue from one number, so a comparison separates restored work from new calls.

use prost::Message;

use super::{CodeSite, HOLDS_MAX, Hold, HoldCause, HoldScope, TooManyHolds};

/// The start of a copy's cluster id. Nodes and stores know the id before they can read the meta group.
pub const COPY_ID_PREFIX: &str = "cl_copy_";

#[must_use]
pub fn is_copy_id(cluster_id: &str) -> bool {
    cluster_id.starts_with(COPY_ID_PREFIX)
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct CopyMark {
    /// The id of the cluster whose backup was restored.
    #[prost(string, tag = "1")]
    pub source: String,
    /// The log time of the restored data, in ms since the Unix epoch.
    #[prost(uint64, tag = "2")]
    pub as_of: u64,
    /// Invocations up to this incarnation were restored.
    #[prost(uint64, tag = "3")]
    pub last_incarnation: u64,
    /// The services and handlers whose restored work and schedules run. They have no keys, so erasures ignore them.
    #[prost(message, repeated, tag = "4")]
    pub released: Vec<HoldScope>,
    /// The services whose projections run.
    #[prost(string, repeated, tag = "5")]
    pub projected: Vec<String>,
}

impl CopyMark {
    /// Returns the mark that a node of a copy obeys until it has read the stored one. It holds all stored work.
    #[must_use]
    pub fn unread() -> Self {
        Self { last_incarnation: u64::MAX, ..Self::default() }
    }

    #[must_use]
    pub fn is_released(&self, site: CodeSite<'_>) -> bool {
        self.released.iter().any(|scope| scope.covers(site))
    }

    #[must_use]
    pub fn holds_invocation(&self, site: CodeSite<'_>, incarnation: u64) -> bool {
        incarnation <= self.last_incarnation && !self.is_released(site)
    }

    /// Describes the wait of the restored work within `scope` for operators, unless all of it is released.
    #[must_use]
    pub fn hold_on(&self, scope: &HoldScope) -> Option<Hold> {
        (!self.is_released(scope.as_site())).then(|| Hold {
            scope: scope.clone(),
            cause: HoldCause::Restored.into(),
            reason: "this cluster is a copy for tests".to_owned(),
            since: self.as_of,
            ..Hold::default()
        })
    }

    /// Ignores the scope of a key or an invocation.
    pub(super) fn release(&mut self, scope: &HoldScope) -> Result<(), TooManyHolds> {
        if *scope != scope.for_all_keys() || self.is_released(scope.as_site()) {
            return Ok(());
        }
        self.released.retain(|known| !scope.includes(known));
        add_once(&mut self.released, scope)
    }

    pub(super) fn project(&mut self, service: &String) -> Result<(), TooManyHolds> {
        add_once(&mut self.projected, service)
    }
}

fn add_once<T: Clone + PartialEq>(list: &mut Vec<T>, item: &T) -> Result<(), TooManyHolds> {
    if list.contains(item) {
        return Ok(());
    }
    if list.len() >= HOLDS_MAX {
        return Err(TooManyHolds);
    }
    list.push(item.clone());
    Ok(())
}
