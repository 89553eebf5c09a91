//! Warns about the handlers that a new or changed deployment takes away.

use std::sync::Arc;

use abide_api::{Deployment, DeploymentNotice};
use abide_sdk::host::Executable;

/// Returns a notice for each service that loses handlers. `before` has the code that served new invocations so far.
pub(super) fn notices(before: &[Arc<dyn Executable>], new: &Deployment) -> Vec<DeploymentNotice> {
    before.iter().filter_map(|code| notice(code.as_ref(), new)).collect()
}

fn notice(code: &dyn Executable, new: &Deployment) -> Option<DeploymentNotice> {
    let old = code.descriptor();
    let remaining = match new.services.iter().find(|deployed| deployed.service.name == old.name) {
        Some(deployed) => deployed.service.handlers.as_slice(),
        None if old.version == new.id => &[],
        // The service stays in its own deployment.
        None => return None,
    };
    let removed = old.handlers.iter().filter(|handler| remaining.iter().all(|kept| kept.name != handler.name));
    let names: Vec<_> = removed.map(|handler| format!("`{}/{}`", old.name, handler.name)).collect();
    (!names.is_empty()).then(|| DeploymentNotice {
        message: format!(
            "Warning: this deployment removes {}. Invocations that still need such a handler wait and hold their keys, \
             until it returns or you kill them. `abide status` reports them.",
            names.join(", ")
        ),
    })
}
