//! Removes one deployment or many. A deployment that is in use requires `force`.

use std::collections::BTreeSet;

use abide_api::{DeploymentRemoval, DeploymentsRemoved, FailedRemoval};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;

use super::{Registrar, refuse_native, unknown};
use crate::answer::{self, AdminError};
use crate::bulk;
use crate::request::{self, Parameters};

const IDS_PER_REQUEST_MAX: usize = 1_000;

pub(super) async fn one(
    State(admin): State<Registrar>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<StatusCode, AdminError> {
    remove(&admin, &id, parameters.get("force").as_deref() == Some("true")).await?;
    Ok(StatusCode::ACCEPTED)
}

pub(super) async fn many(State(admin): State<Registrar>, body: Bytes) -> Result<Response, AdminError> {
    let DeploymentRemoval { deployment_ids, force } = request::json(&body)?;
    if deployment_ids.len() > IDS_PER_REQUEST_MAX {
        return Err(AdminError::invalid(format!("a request removes at most {IDS_PER_REQUEST_MAX} deployments")));
    }
    if let Some(position) = deployment_ids.iter().position(|id| !id.starts_with("dp_")) {
        return Err(AdminError::invalid(format!("`deployment_ids[{position}]` is not the id of a deployment")));
    }
    let mut report = DeploymentsRemoved::default();
    let mut seen = BTreeSet::new();
    for id in deployment_ids.into_iter().filter(|id| seen.insert(id.clone())) {
        let Err(error) = remove(&admin, &id, force).await else {
            report.succeeded.push(id);
            continue;
        };
        let reason = match error.status {
            StatusCode::NOT_FOUND => "not_found",
            StatusCode::CONFLICT => "in_use",
            _ => return Err(error),
        };
        report.failed.push(FailedRemoval { deployment_id: id, reason: reason.to_owned(), error: error.message });
    }
    Ok(answer::json(&report))
}

async fn remove(Registrar { engine, .. }: &Registrar, id: &str, is_forced: bool) -> Result<(), AdminError> {
    refuse_native(id)?;
    if engine.deployed().list().iter().all(|(known, _)| known != id) {
        return Err(unknown(id));
    }
    if !is_forced {
        let current = engine.registry().services().filter(|code| code.descriptor().version == id);
        let names: Vec<_> = current.map(|code| code.descriptor().name.clone()).collect();
        if !names.is_empty() {
            let text = format!(
                "this deployment receives new invocations of {}: register a replacement, or pass `force=true`",
                names.join(", ")
            );
            return Err(AdminError::conflict(text));
        }
        // The nodes come first, because an attempt can pin its flow and end between the two checks.
        let busy_node = engine.overview().find_attempt_on(id).await?;
        let started = request::filter(&format!("version={id}"))?.ordered(false);
        if let Some(found) = bulk::find(engine, &started, 1, None).await?.0.first() {
            let text = format!("{found} started on this deployment and has not ended: wait, or pass `force=true`");
            return Err(AdminError::conflict(text));
        }
        if let Some(node) = busy_node {
            let text = format!("{node} may have a request to this deployment in flight: wait, or pass `force=true`");
            return Err(AdminError::conflict(text));
        }
    }
    Ok(engine.deployed().unregister(id).await?)
}
