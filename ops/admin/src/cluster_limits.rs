//! Cluster-wide limits: their use, their holders and queues, and the release of permits.

use abide_api::{LimitReport, LimitUsages, PermitsReleased};
use abide_engine::engine::Engine;
use axum::Router;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::{delete, get};

use super::answer::{self, AdminError};
use super::request::{self, Parameters};

pub(super) fn routes() -> Router<Engine> {
    Router::new()
        .route("/limits", get(list))
        .route("/limits/{name}", get(describe))
        .route("/limits/{name}/holders/{id}", delete(release))
}

async fn list(State(engine): State<Engine>, parameters: Parameters) -> Result<Response, AdminError> {
    let name = parameters.get("name");
    let after = parameters.get("after");
    let page = engine.limits().list(name.as_deref(), parameters.limit()?, after.as_deref()).await?;
    Ok(answer::json(&LimitUsages { limits: page.items, next: page.next }))
}

pub(super) async fn describe(
    State(engine): State<Engine>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Response, AdminError> {
    let tenant = parameters.get("tenant").unwrap_or_default();
    let limits = engine.limits().details(&name, &tenant, parameters.limit()?).await?;
    if limits.is_empty() {
        let subject = subject(&name, &tenant);
        return Err(AdminError::not_found(format!("{subject} is not in use; `GET /limits` lists names and tenants")));
    }
    Ok(answer::json(&LimitReport { limits }))
}

async fn release(
    State(engine): State<Engine>,
    Path((name, id)): Path<(String, String)>,
    parameters: Parameters,
) -> Result<Response, AdminError> {
    let id = request::stored_id(&engine, &id).await?;
    let tenant = parameters.get("tenant").unwrap_or_default();
    match engine.limits().release_permits(&name, &tenant, id).await? {
        0 => Err(AdminError::not_found(format!("{id} holds no permit of {}", subject(&name, &tenant)))),
        released => Ok(answer::json(&PermitsReleased { released })),
    }
}

fn subject(name: &str, tenant: &str) -> String {
    match tenant {
        "" => format!("limit `{name}` without a tenant"),
        tenant => format!("limit `{name}` for tenant `{tenant}`"),
    }
}
