//! Routing rules that the simulator can break on purpose. `driver::rule` lists them with the driver's rules.

use super::Engine;
use crate::driver::Rule;
#[cfg(feature = "testing")]
use crate::driver::inspect::Probe;

impl Engine {
    /// Lets `probe` say from now on which rules are kept.
    #[cfg(feature = "testing")]
    pub(crate) fn watch(&self, probe: std::sync::Arc<dyn Probe>) {
        // It is watched from its beginning.
        let _ = self.0.probe.set(probe);
    }

    /// Whether a rule holds: always, but in a simulation that breaks it.
    #[cfg(feature = "testing")]
    pub(super) fn keeps(&self, rule: Rule) -> bool {
        self.0.probe.get().is_none_or(|probe| probe.keeps(rule))
    }

    /// Whether a rule holds: always.
    #[cfg(not(feature = "testing"))]
    #[expect(clippy::unused_self, reason = "as in a simulation")]
    pub(super) fn keeps(&self, _: Rule) -> bool {
        true
    }
}
