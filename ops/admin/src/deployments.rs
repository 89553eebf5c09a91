//! The `/deployments` routes.

mod ignored;
mod lambda;
mod removal;
mod removed;
mod replaced;
mod superseded;

use std::collections::BTreeMap;

use abide_api::{
    DeployedService, Deployment, DeploymentChange, DeploymentNotice, Deployments, NATIVE_DEPLOYMENT, Time,
};
use abide_engine::engine::{DeploymentChange as Change, Engine, NewDeployment, Registered};
use abide_model::id::Millis;
use abide_model::protocol::Header;
use abide_model::protocol::credentials::MASK;
use abide_model::table::DeploymentRow;
use abide_remote::function::is_arn;
use abide_remote::{Manifest, PROTOCOL_MAX, PROTOCOL_MIN, ProtocolMode};
use axum::Router;
use axum::extract::{OriginalUri, Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use bytes::Bytes;

use super::answer::{self, AdminError};
use super::metadata::{self, ClientKind, ServiceDefaults};
use super::request;

const CREDENTIALS_NOTICE: &str = "Handlers receive the `authorization` and `cookie` headers, which are stored with each request. \
                                  `abide deployments update ID --credentials false` removes them. With \
                                  `auth.required`, they never receive `authorization`.";

#[derive(Clone)]
struct Registrar {
    engine: Engine,
    defaults: ServiceDefaults,
    /// The start of this node, shown as the creation time of the native deployment.
    started_at: Millis,
}

pub(super) fn router(engine: Engine, defaults: ServiceDefaults) -> Router {
    Router::new()
        .route("/deployments", get(list).post(register))
        .route("/deployments/{id}", get(describe).patch(change).delete(removal::one))
        .route("/deployments/bulk-delete", post(removal::many))
        .with_state(Registrar { started_at: engine.clock(), engine, defaults })
}

async fn list(State(admin): State<Registrar>, client: ClientKind) -> Response {
    let mut deployments = admin.engine.deployed().list();
    deployments.sort_by_key(|(_, row)| std::cmp::Reverse(row.revision));
    let mut deployments: Vec<_> = deployments.iter().map(|(id, row)| admin.document(id, row, client)).collect();
    deployments.extend(admin.native(client));
    let services = deployments.iter_mut().flat_map(|deployment| &mut deployment.services);
    for handler in services.flat_map(|deployed| &mut deployed.service.handlers) {
        handler.input_json_schema = None;
        handler.output_json_schema = None;
    }
    answer::json(&Deployments { deployments, identity: admin.engine.deployed().identity() })
}

async fn describe(
    State(admin): State<Registrar>,
    client: ClientKind,
    Path(id): Path<String>,
) -> Result<Response, AdminError> {
    if id == NATIVE_DEPLOYMENT {
        return Ok(answer::json(&admin.native(client).ok_or_else(|| unknown(&id))?));
    }
    let found = admin.engine.deployed().list().into_iter().find(|(known, _)| *known == id);
    let (id, row) = found.ok_or_else(|| unknown(&id))?;
    Ok(answer::json(&admin.document(&id, &row, client)))
}

async fn register(
    State(admin): State<Registrar>,
    client: ClientKind,
    OriginalUri(uri): OriginalUri,
    body: Bytes,
) -> Result<Response, AdminError> {
    let ignored::RegistrationBody { body, unknown } = request::json(&body)?;
    let is_v2 = uri.path().starts_with("/v2/");
    let address = lambda::address(Some(body.uri).filter(|uri| !uri.is_empty()), body.arn)?;
    let new = NewDeployment {
        uri: address.ok_or_else(|| AdminError::invalid("a deployment needs `uri` or `arn`"))?,
        assume_role_arn: body.assume_role_arn,
        headers: headers(body.additional_headers.unwrap_or_default()),
        http1: body.use_http_11,
        force: body.force.unwrap_or(is_v2),
        breaking: body.breaking,
        credentials: body.credentials,
        metadata: body.metadata.unwrap_or_default(),
        dry_run: body.dry_run,
    };
    let is_forced = new.force;
    let before: Vec<_> = admin.engine.registry().services().collect();
    let rows = admin.engine.deployed().list();
    let Registered { id, row, known } = admin.engine.deployed().register(new).await?;
    if is_v2 && known && !is_forced {
        return Err(AdminError::conflict(format!(
            "{} is already registered as {id}; set `force` to register it again",
            row.uri
        )));
    }
    let mut document = admin.document(&id, &row, client);
    if document.credentials {
        document.info.push(DeploymentNotice { message: CREDENTIALS_NOTICE.to_owned() });
    }
    document.info.extend(ignored::notices(&row, &unknown));
    document.info.extend(lambda::notice(&row));
    if is_forced || !known {
        document.info.extend(removed::notices(&before, &document));
        for notice in replaced::overrides(&rows, &row).into_iter().chain(replaced::protocol(&rows, &id, &row)) {
            // A pipeline may discard the response.
            if !body.dry_run {
                tracing::warn!(deployment = id, "{}", notice.message);
            }
            document.info.push(notice);
        }
    } else {
        document.info.extend(superseded::notices(&admin.engine.deployed().list(), &document));
    }
    // Restate's command reads 200 as "already registered", also in a dry run.
    let status = if known && !is_v2 { StatusCode::OK } else { StatusCode::CREATED };
    let location = [(header::LOCATION, format!("deployments/{id}"))];
    Ok((location, answer::json_with(status, &document)).into_response())
}

fn headers(given: BTreeMap<String, String>) -> Vec<Header> {
    given.into_iter().map(|(key, value)| Header { key, value }).collect()
}

async fn change(
    State(admin): State<Registrar>,
    client: ClientKind,
    Path(id): Path<String>,
    body: Bytes,
) -> Result<Response, AdminError> {
    refuse_native(&id)?;
    let body: DeploymentChange = request::json(&body)?;
    let change = Change {
        uri: lambda::address(body.uri, body.arn)?,
        assume_role_arn: body.assume_role_arn,
        headers: body.additional_headers.map(headers),
        http1: body.use_http_11,
        credentials: body.credentials,
        overwrite: body.overwrite,
        dry_run: body.dry_run,
    };
    let services = admin.engine.registry().services();
    let before: Vec<_> = services.filter(|code| body.activate || code.descriptor().version == id).collect();
    let deployed = admin.engine.deployed();
    let rows = deployed.list();
    let Registered { id, row, .. } =
        if body.activate { deployed.activate(&id, change).await? } else { deployed.change(&id, change).await? };
    let mut document = admin.document(&id, &row, client);
    document.info = removed::notices(&before, &document);
    if body.activate {
        for notice in replaced::overrides(&rows, &row) {
            if !body.dry_run {
                tracing::warn!(deployment = id, "{}", notice.message);
            }
            document.info.push(notice);
        }
    }
    document.info.extend(replaced::protocol(&rows, &id, &row));
    document.info.extend(ignored::notices(&row, &BTreeMap::new()));
    document.info.extend(lambda::notice(&row));
    Ok(answer::json(&document))
}

fn unknown(id: &str) -> AdminError {
    AdminError::not_found(format!("The requested deployment '{id}' does not exist"))
}

fn refuse_native(id: &str) -> Result<(), AdminError> {
    if id == NATIVE_DEPLOYMENT {
        return Err(AdminError::conflict(
            "these services are compiled into the node: start another build to change them",
        ));
    }
    Ok(())
}

impl Registrar {
    /// Describes the services that are compiled into this node, if there are any. Restate's tools look up the
    /// deployment of every service and require the fields of an HTTP deployment.
    fn native(&self, client: ClientKind) -> Option<Deployment> {
        let services = self.engine.registry().bound().map(|service| DeployedService {
            service: metadata::service(service.descriptor(), &self.defaults, client, |_| None),
            current: Some(NATIVE_DEPLOYMENT.to_owned()),
        });
        let services: Vec<_> = services.collect();
        (!services.is_empty()).then(|| Deployment {
            id: NATIVE_DEPLOYMENT.to_owned(),
            kind: "http".to_owned(),
            uri: "abide://native".to_owned(),
            protocol_type: "BidiStream".to_owned(),
            http_version: "HTTP/2.0".to_owned(),
            credentials: self.defaults.credentials,
            created_at: Some(Time(self.started_at)),
            min_protocol_version: PROTOCOL_MIN,
            max_protocol_version: PROTOCOL_MAX,
            sdk_version: Some(concat!("abide/", env!("CARGO_PKG_VERSION")).to_owned()),
            services,
            ..Deployment::default()
        })
    }

    fn document(&self, id: &str, row: &DeploymentRow, client: ClientKind) -> Deployment {
        let manifest = Manifest::parse(&row.manifest).ok().map(|mut manifest| {
            manifest.apply_overrides(&row.overrides);
            manifest
        });
        let found = |manifest: &Manifest| manifest.descriptors(id, row.credentials_choice(), self.defaults.deployments);
        let services = manifest.as_ref().map(found).unwrap_or_default().into_iter().map(|service| DeployedService {
            service: metadata::service(&service, &self.defaults, client, |_| Some(row.revision)),
            current: self.engine.registry().get(&service.name).map(|current| current.descriptor().version.clone()),
        });
        let is_function = is_arn(&row.uri);
        let is_open = !is_function && manifest.as_ref().is_none_or(|it| it.protocol_mode == ProtocolMode::BidiStream);
        let compresses = is_function && manifest.as_ref().is_some_and(Manifest::offers_compression);
        let hidden = |header: &Header| (header.key.clone(), MASK.to_owned());
        Deployment {
            id: id.to_owned(),
            kind: if is_function { "lambda" } else { "http" }.to_owned(),
            uri: row.uri.clone(),
            arn: is_function.then(|| row.uri.clone()),
            assume_role_arn: Some(row.assume_role_arn.clone()).filter(|role| !role.is_empty()),
            compression: compresses.then(|| "Zstd".to_owned()),
            protocol_type: if is_open { "BidiStream" } else { "RequestResponse" }.to_owned(),
            http_version: if row.http1 || is_function { "HTTP/1.1" } else { "HTTP/2.0" }.to_owned(),
            additional_headers: row.headers.iter().map(hidden).collect::<BTreeMap<_, _>>(),
            metadata: row.metadata.clone(),
            credentials: self.defaults.credentials && !row.withholds_credentials,
            info: Vec::new(),
            created_at: (row.created_at != 0).then_some(Time(Millis(row.created_at))),
            min_protocol_version: manifest.as_ref().map_or(0, |manifest| manifest.min_protocol_version),
            max_protocol_version: manifest.as_ref().map_or(0, |manifest| manifest.max_protocol_version),
            sdk_version: Some(row.sdk.clone()).filter(|sdk| !sdk.is_empty()),
            services: services.collect(),
        }
    }
}
