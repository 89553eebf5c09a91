//! Keeps a service private when another deployment takes it over. Other overrides end with their deployment.

use std::collections::BTreeMap;

use abide_model::table::{DeploymentRow, ServiceOverrides};
use abide_remote::Manifest;

/// Copies the override `public = false` to `row`, for each of its services that has it in `deployments` today.
pub(super) fn inherit(row: &mut DeploymentRow, deployments: &BTreeMap<String, DeploymentRow>) {
    for service in service_names(row) {
        if is_private(&service, deployments) {
            overrides_of(row, &service).public = Some(false);
        }
    }
}

/// Returns the deployments that take a private service over when `id` is removed, with their new overrides.
pub(super) fn successors(id: &str, deployments: &BTreeMap<String, DeploymentRow>) -> BTreeMap<String, DeploymentRow> {
    let mut remaining = deployments.clone();
    let Some(removed) = remaining.remove(id) else { return BTreeMap::new() };

    let mut changed = BTreeMap::new();
    for service in service_names(&removed) {
        if is_private(&service, deployments)
            && !is_private(&service, &remaining)
            && let Some((id, row)) = current(&service, &remaining)
        {
            let row = changed.entry(id.clone()).or_insert_with(|| row.clone());
            overrides_of(row, &service).public = Some(false);
        }
    }
    changed
}

/// Returns the overrides of `service` in `row`, which gets empty ones if necessary.
pub(super) fn overrides_of<'a>(row: &'a mut DeploymentRow, service: &str) -> &'a mut ServiceOverrides {
    let index = row.overrides.iter().position(|known| known.service == service).unwrap_or_else(|| {
        row.overrides.push(ServiceOverrides { service: service.to_owned(), ..ServiceOverrides::default() });
        row.overrides.len() - 1
    });
    &mut row.overrides[index]
}

fn is_private(service: &str, deployments: &BTreeMap<String, DeploymentRow>) -> bool {
    let hides =
        |row: &DeploymentRow| row.overrides.iter().any(|set| set.service == service && set.public == Some(false));
    // The first test usually avoids the parsing of all manifests.
    deployments.values().any(hides) && current(service, deployments).is_some_and(|(_, row)| hides(row))
}

/// Returns the deployment that receives the new invocations of `service`.
fn current<'a>(
    service: &str,
    deployments: &'a BTreeMap<String, DeploymentRow>,
) -> Option<(&'a String, &'a DeploymentRow)> {
    let offers = deployments.iter().filter(|(_, row)| service_names(row).iter().any(|name| name == service));
    offers.max_by_key(|(_, row)| row.revision)
}

fn service_names(row: &DeploymentRow) -> Vec<String> {
    let Ok(manifest) = Manifest::parse(&row.manifest) else { return Vec::new() };
    manifest.services().map(|(name, ..)| name.to_owned()).collect()
}
