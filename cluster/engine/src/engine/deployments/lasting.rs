//! Passes on the overrides that protect data when another deployment takes a service over: `public = false`, and the
//! retentions of results. Other overrides end with their deployment.

use std::collections::BTreeMap;

use abide_model::table::{DeploymentRow, ServiceOverrides};
use abide_remote::Manifest;

/// Copies the lasting overrides to `row`, for each of its services that has some in `deployments` today.
pub(super) fn inherit(row: &mut DeploymentRow, deployments: &BTreeMap<String, DeploymentRow>) {
    for service in service_names(row) {
        if let Some(in_effect) = in_effect(&service, deployments) {
            pass_on(in_effect, row);
        }
    }
}

/// Returns the deployments that inherit an override when `id` is removed, with their new overrides.
pub(super) fn successors(id: &str, deployments: &BTreeMap<String, DeploymentRow>) -> BTreeMap<String, DeploymentRow> {
    let mut remaining = deployments.clone();
    let Some(removed) = remaining.remove(id) else { return BTreeMap::new() };

    let mut changed = BTreeMap::new();
    for service in service_names(&removed) {
        if let Some(in_effect) = in_effect(&service, deployments)
            && let Some((id, row)) = current(&service, &remaining)
        {
            pass_on(in_effect, changed.entry(id.clone()).or_insert_with(|| row.clone()));
        }
    }
    changed.retain(|id, row| *row != remaining[id]);
    changed
}

/// A retention that the code of `row` declares replaces the operator's.
fn pass_on(from: &ServiceOverrides, row: &mut DeploymentRow) {
    let Ok(manifest) = Manifest::parse(&row.manifest) else { return };
    let service = &from.service;
    if from.public == Some(false) {
        overrides_of(row, service).public = from.public;
    }
    if from.idempotency_retention.is_some() && !manifest.declares_idempotency_retention(service) {
        overrides_of(row, service).idempotency_retention = from.idempotency_retention;
    }
    if from.workflow_completion_retention.is_some() && !manifest.declares_workflow_retention(service) {
        overrides_of(row, service).workflow_completion_retention = from.workflow_completion_retention;
    }
}

/// Returns the overrides of `service` in `row`, which gets empty ones if necessary.
pub(super) fn overrides_of<'a>(row: &'a mut DeploymentRow, service: &str) -> &'a mut ServiceOverrides {
    let index = row.overrides.iter().position(|known| known.service == service).unwrap_or_else(|| {
        row.overrides.push(ServiceOverrides { service: service.to_owned(), ..ServiceOverrides::default() });
        row.overrides.len() - 1
    });
    &mut row.overrides[index]
}

/// Returns the overrides that apply to the new invocations of `service`.
fn in_effect<'a>(service: &str, deployments: &'a BTreeMap<String, DeploymentRow>) -> Option<&'a ServiceOverrides> {
    let find = |row: &'a DeploymentRow| row.overrides.iter().find(|set| set.service == service);
    // This usually avoids the parsing of all manifests.
    deployments.values().find_map(find)?;
    find(current(service, deployments)?.1)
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
