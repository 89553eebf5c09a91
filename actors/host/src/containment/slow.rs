//! Remembers the keys and handlers that have blocked a thread, so that their next calls run on side threads.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use abide_model::hold::{CodePhase, CodeSite, HoldAction, HoldScope, SlowCall};
use parking_lot::RwLock;

/// Time after its last slow call at which code returns to the shared threads.
const ISOLATION_TIME: Duration = Duration::from_secs(600);
/// The number of slow keys or invocations from which their whole handler counts as slow. This bounds the marks.
const SLOW_KEYS_MAX: usize = 2;

#[derive(Default)]
pub(super) struct SlowScopes {
    has_any: AtomicBool,
    marked_at: RwLock<BTreeMap<HoldScope, Instant>>,
}

impl SlowScopes {
    #[inline]
    pub(super) fn covers<'a>(&self, site: impl FnOnce() -> CodeSite<'a>) -> bool {
        self.has_any.load(Ordering::Acquire) && self.search(site())
    }

    #[cold]
    fn search(&self, site: CodeSite<'_>) -> bool {
        self.marked_at.read().keys().any(|scope| scope.covers(site))
    }

    pub(super) fn mark_call(&self, call: &SlowCall) {
        // Flows have their own workers.
        if !matches!(call.phase(), CodePhase::Flow | CodePhase::Step) {
            let mut scope = call.site.clone();
            scope.widen_for(call.phase());
            self.mark(scope);
        }
    }

    fn mark(&self, scope: HoldScope) {
        let mut marked_at = self.marked_at.write();
        let code = scope.for_all_keys();
        let others = marked_at.keys().filter(|known| **known != scope && known.for_all_keys() == code).count();
        let is_known_key = marked_at.contains_key(&scope);
        let scope = if others + 1 >= SLOW_KEYS_MAX && !is_known_key { code } else { scope };
        marked_at.insert(scope, Instant::now());
        self.has_any.store(true, Ordering::Release);
    }

    pub(super) fn remove(&self, removal: &HoldAction) {
        self.marked_at.write().retain(|scope, _| !removal.removes(scope, 0));
    }

    pub(super) fn expire(&self) {
        if self.has_any.load(Ordering::Acquire) {
            let mut marked_at = self.marked_at.write();
            marked_at.retain(|_, at| at.elapsed() < ISOLATION_TIME);
            self.has_any.store(!marked_at.is_empty(), Ordering::Release);
        }
    }
}
