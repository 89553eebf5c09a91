//! Breaks routing rules for the simulator's canaries. `driver::rule` lists the rules.

use std::sync::{Arc, OnceLock};

use super::RequestRouter;
use crate::driver::Rule;
use crate::driver::inspect::Probe;
use crate::engine::Engine;

impl Engine {
    /// Lets `probe` select the broken rules. Only the first call has an effect.
    pub(crate) fn set_probe(&self, probe: Arc<dyn Probe>) {
        let _ = self.0.router.0.broken_rules.0.set(probe);
    }
}

impl RequestRouter {
    pub(in crate::engine) fn has_stale_feeds(&self) -> bool {
        self.0.broken_rules.breaks(Rule::FeedsAreFresh)
    }
}

#[derive(Default)]
pub(super) struct BrokenRules(OnceLock<Arc<dyn Probe>>);

impl BrokenRules {
    /// Hides that an earlier copy of a request may have run.
    pub(super) fn alter_interrupted(&self, interrupted: bool) -> bool {
        interrupted && !self.breaks(Rule::RefusalsAreTrue)
    }

    /// Hides that a request awaits the result of an invocation.
    pub(super) fn alter_waits(&self, waits: bool) -> bool {
        waits && !self.breaks(Rule::WaitsLast)
    }

    fn breaks(&self, rule: Rule) -> bool {
        self.0.get().is_some_and(|probe| !probe.keeps(rule))
    }
}
