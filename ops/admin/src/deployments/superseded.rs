//! Reports the services of a registered deployment whose new calls go elsewhere.

use std::collections::BTreeMap;

use abide_api::{Deployment, DeploymentNotice};
use abide_model::table::DeploymentRow;

/// Returns a notice for each receiver of such calls, with the way back to `known`.
pub(super) fn notices(rows: &[(String, DeploymentRow)], known: &Deployment) -> Vec<DeploymentNotice> {
    let id = known.id.as_str();
    let mut by_receiver: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for deployed in &known.services {
        if let Some(current) = deployed.current.as_deref().filter(|current| *current != id) {
            by_receiver.entry(current).or_default().push(format!("`{}`", deployed.service.name));
        }
    }
    let mut notices = Vec::new();
    for (current, names) in by_receiver {
        let names = names.join(", ");
        // `register --force` also switches back, but it drops the stored headers, role, metadata and overrides.
        let message = match rows.iter().find(|(other, _)| other == current) {
            Some((_, DeploymentRow { uri, .. })) => format!(
                "Warning: new calls of {names} still go to {current} at {uri}. To switch back, run \
                 `abide deployments update {id} --activate`."
            ),
            None => format!(
                "Warning: new calls of {names} still go to native code. To switch back, start a build without that code."
            ),
        };
        notices.push(DeploymentNotice { message });
    }
    notices
}
