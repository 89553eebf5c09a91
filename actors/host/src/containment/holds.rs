//! Merges the holds of the meta group, of other nodes and of this node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use abide_model::hold::{CodePhase, CodeSite, CopyMark, Hold, HoldAction, HoldCause};
use abide_model::id::NodeId;
use parking_lot::{Mutex, RwLock};

use crate::port::Refusal;

/// The holds that a node obeys.
#[derive(Default)]
pub struct KnownHolds {
    has_any: AtomicBool,
    revision: AtomicU64,
    /// In the order of their causes, so that a lasting hold hides a transient one.
    effective: RwLock<Vec<Arc<Hold>>>,
    copy: RwLock<Option<Arc<CopyMark>>>,
    sources: Mutex<HoldSources>,
}

#[derive(Default)]
struct HoldSources {
    stored: Vec<Hold>,
    reported: BTreeMap<NodeId, Vec<Hold>>,
    /// Pauses from this node's start, and deaths that the meta group has not stored yet.
    local: Vec<Hold>,
    stuck: Vec<Hold>,
    unconfirmed: Vec<Hold>,
    /// Present until the cluster has accepted the stored types of this build.
    unadmitted: Vec<Hold>,
    /// The binary ids of stuck calls whose hold an operator has ended.
    dismissed: Vec<Vec<u8>>,
    /// By service, the latest revision at which its mailboxes needed a scan. The empty name stands for all services.
    scans: BTreeMap<String, u64>,
}

impl KnownHolds {
    /// Returns a hold that covers the site. Without holds, this costs one atomic load.
    #[inline]
    pub fn find<'a>(&self, site: impl FnOnce() -> CodeSite<'a>) -> Option<Arc<Hold>> {
        if self.has_any.load(Ordering::Acquire) { self.search(site(), |_| true) } else { None }
    }

    /// Returns whether a stored invocation must wait. Without holds, this costs one atomic load.
    #[inline]
    pub fn stops_stored<'a>(&self, site: impl FnOnce() -> CodeSite<'a>, incarnation: impl FnOnce() -> u64) -> bool {
        self.has_any.load(Ordering::Acquire) && self.search_stored(site(), incarnation())
    }

    #[cold]
    fn search_stored(&self, site: CodeSite<'_>, incarnation: u64) -> bool {
        self.search(site, |_| true).is_some()
            || self.copy.read().as_ref().is_some_and(|copy| copy.holds_invocation(site, incarnation))
    }

    pub fn copy_mark(&self) -> Option<Arc<CopyMark>> {
        self.copy.read().clone()
    }

    pub fn set_copy_mark(&self, mark: &CopyMark) {
        let mut sources = self.sources.lock();
        if self.copy_mark().as_deref() != Some(mark) {
            *self.copy.write() = Some(Arc::new(mark.clone()));
            self.publish(&mut sources);
            self.add_scan(&mut sources, "");
        }
    }

    /// Like [`Self::find`], but ignores transient holds.
    #[inline]
    pub fn find_lasting<'a>(&self, site: impl FnOnce() -> CodeSite<'a>) -> Option<Arc<Hold>> {
        self.find(site).filter(|hold| !hold.cause().is_transient())
    }

    /// Refuses a new call of held code. A pause from this node's start is left to its handler threads, because another
    /// node may lead the key.
    #[inline]
    pub fn admit<'a>(&self, site: impl FnOnce() -> CodeSite<'a>) -> Result<(), Refusal> {
        if !self.has_any.load(Ordering::Acquire) {
            return Ok(());
        }
        let hold =
            self.search(site(), |cause| matches!(cause, HoldCause::Paused | HoldCause::Quarantined | HoldCause::Stuck));
        hold.map_or(Ok(()), |hold| Err(Refusal::Invalid(hold.failure())))
    }

    pub(crate) fn for_check(&self, site: CodeSite<'_>, phase: CodePhase) -> Option<Arc<Hold>> {
        self.find(|| site)?;
        self.search(site, |cause| match cause {
            HoldCause::Paused | HoldCause::Startup => phase != CodePhase::Check,
            HoldCause::Quarantined | HoldCause::Stuck | HoldCause::Suspected => true,
            HoldCause::Unconfirmed | HoldCause::Restored => false,
        })
    }

    #[cold]
    fn search(&self, site: CodeSite<'_>, counts: impl Fn(HoldCause) -> bool) -> Option<Arc<Hold>> {
        self.effective.read().iter().find(|hold| hold.scope.covers(site) && counts(hold.cause())).cloned()
    }

    /// Returns a number that grows whenever held work may have been released.
    #[inline]
    pub fn revision(&self) -> u64 {
        self.revision.load(Ordering::Acquire)
    }

    /// Returns the services whose mailboxes must be offered again, for changes after `revision`. The empty name stands
    /// for all services.
    pub fn scans_after(&self, revision: u64) -> Vec<String> {
        let sources = self.sources.lock();
        sources.scans.iter().filter(|(_, at)| **at > revision).map(|(service, _)| service.clone()).collect()
    }

    /// Returns the holds that only this node has.
    pub fn own(&self) -> Vec<Hold> {
        let sources = self.sources.lock();
        sources.local.iter().chain(&sources.stuck).cloned().collect()
    }

    pub fn set_stored(&self, holds: &[Hold]) {
        self.replace(holds, |sources| &mut sources.stored);
    }

    /// Replaces the holds that another node has reported as its own.
    pub fn set_reported(&self, node: NodeId, holds: &[Hold]) {
        let shared: Vec<_> = holds.iter().filter(|hold| hold.cause() != HoldCause::Startup).cloned().collect();
        self.replace(&shared, |sources| sources.reported.entry(node).or_default());
    }

    pub fn add_local(&self, hold: Hold) {
        let mut sources = self.sources.lock();
        if !sources.local.contains(&hold) {
            sources.local.push(hold);
            self.publish(&mut sources);
        }
    }

    /// Holds all stored work and calls until [`Self::confirm`].
    pub fn await_confirmation(&self) {
        let hold = Hold { cause: HoldCause::Unconfirmed.into(), ..Hold::default() };
        self.replace(&[hold], |sources| &mut sources.unconfirmed);
    }

    pub fn confirm(&self) {
        self.replace(&[], |sources| &mut sources.unconfirmed);
    }

    /// Holds all stored work, calls and reads until [`Self::admit_build`].
    pub fn await_admission(&self) {
        let hold = Hold { cause: HoldCause::Unconfirmed.into(), ..Hold::default() };
        self.replace(&[hold], |sources| &mut sources.unadmitted);
    }

    pub fn admit_build(&self) {
        self.replace(&[], |sources| &mut sources.unadmitted);
    }

    pub fn awaits_admission(&self) -> bool {
        !self.sources.lock().unadmitted.is_empty()
    }

    /// Returns whether an operator has ended the hold of the stuck call with this binary id.
    pub(crate) fn is_dismissed(&self, id: &[u8]) -> bool {
        !id.is_empty() && self.sources.lock().dismissed.iter().any(|dismissed| dismissed == id)
    }

    pub(crate) fn request_scan(&self, service: &str) {
        self.add_scan(&mut self.sources.lock(), service);
    }

    pub(super) fn set_stuck(&self, holds: &[Hold], dismissed: Vec<Vec<u8>>) {
        self.sources.lock().dismissed = dismissed;
        self.replace(holds, |sources| &mut sources.stuck);
    }

    /// Also removes the copies of other nodes' holds. A node that still has one reports it again.
    pub fn remove_local(&self, removal: &HoldAction) {
        let mut sources = self.sources.lock();
        let HoldSources { local, reported, .. } = &mut *sources;
        for holds in reported.values_mut().chain([local]) {
            holds.retain(|hold| !removal.removes(&hold.scope, hold.since));
        }
        self.publish(&mut sources);
    }

    /// Drops the reported holds that `is_valid` rejects.
    pub fn retain_reported(&self, is_valid: impl Fn(NodeId, &Hold) -> bool) {
        let mut sources = self.sources.lock();
        if sources.reported.values().any(|holds| !holds.is_empty()) {
            sources.reported.iter_mut().for_each(|(node, holds)| holds.retain(|hold| is_valid(*node, hold)));
            self.publish(&mut sources);
        }
    }

    fn replace(&self, holds: &[Hold], source: impl FnOnce(&mut HoldSources) -> &mut Vec<Hold>) {
        let mut sources = self.sources.lock();
        let source = source(&mut sources);
        if source != holds {
            *source = holds.to_vec();
            self.publish(&mut sources);
        }
    }

    fn publish(&self, sources: &mut HoldSources) {
        let all = [&sources.stored, &sources.local, &sources.stuck, &sources.unconfirmed, &sources.unadmitted]
            .into_iter()
            .chain(sources.reported.values());
        let mut holds: Vec<_> = all.flatten().cloned().map(Arc::new).collect();
        holds.sort_by_key(|hold| hold.cause);
        let before = std::mem::replace(&mut *self.effective.write(), holds.clone());
        let holds_restored = self.copy_mark().is_some_and(|copy| !copy.is_released(CodeSite::default()));
        self.has_any.store(!holds.is_empty() || holds_restored, Ordering::Release);
        // The scans come last, so that the work which they offer finds no hold.
        for ended in before.iter().filter(|old| !holds.iter().any(|hold| hold.scope.includes(&old.scope))) {
            self.add_scan(sources, &ended.scope.service);
        }
    }

    fn add_scan(&self, sources: &mut HoldSources, service: &str) {
        let revision = self.revision.fetch_add(1, Ordering::AcqRel) + 1;
        sources.scans.insert(service.to_owned(), revision);
    }
}
