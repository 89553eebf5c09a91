//! The deployment that replaces the user's code on Restate. It runs no code.
//!
//! Its manifest makes Restate pause an invocation after one failed attempt. A new invocation therefore *parks*, whether
//! or not the command runs. The import then decides, and resumes it:
//!
//! | decision | response to the next attempt |
//! |---|---|
//! | it has run on Abide | its result |
//! | it must run on Restate | a result for a step that does not exist, and a failure |
//!
//! Restate resumes an invocation on another deployment only once the invocation is pinned, and it pins at the first
//! journal entry. SDKs ignore the stray result in their replay.

use std::collections::HashMap;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use abide_model::command::{Outcome, OutcomeKind};
use abide_model::id::{InvocationId, PartitionKey};
use abide_model::protocol::{
    Code, End, Failure, Output, OutputResult, ProposeRunCompletion, RawMessage, RunResult, Value,
};
use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use serde_json::json;

use super::signals::JOURNAL_RETENTION_MS_MIN;
use super::switch::{Catalog, SourceDeployment, SourceHandler, SourceOptions, SourceService, millis};
use super::{courier, frame};
use crate::error::CliError;
use crate::text::clean;

/// A request has the argument and early signals, but no state.
const REQUEST_BYTES_MAX: usize = 128 << 20;
/// The completion id of the stray result. No journal is long enough to reach it.
const STRAY_COMPLETION: u32 = 2_000_000_000;
const MANIFEST_TYPE: &str = "application/vnd.restate.endpointmanifest.v4+json";

pub(super) enum Decision {
    Finished(Outcome),
    RunsOnRestate,
}

struct StandInState {
    secret: String,
    /// By the id of the replaced deployment.
    manifests: HashMap<String, String>,
    decisions: Mutex<HashMap<InvocationId, Decision>>,
}

pub(super) struct StandIn {
    /// Ends with a random segment, so that only Restate can fetch results.
    base: String,
    state: Arc<StandInState>,
}

impl StandIn {
    /// Serves until the process ends.
    pub(super) fn start(listen: SocketAddr, catalog: &Catalog, advertised: &str) -> Result<Self, CliError> {
        let secret = secret(catalog, advertised)?;
        let manifests = catalog.deployments.iter().map(|it| (it.id.clone(), manifest(it).to_string()));
        let manifests = manifests.chain([(courier::SERVICE.to_owned(), courier::manifest().to_string())]).collect();
        let state = Arc::new(StandInState { secret: secret.clone(), manifests, decisions: Mutex::default() });
        let router = Router::new()
            .route(&format!("/{secret}/{{deployment}}/discover"), get(discover))
            .route(&format!("/{secret}/{{deployment}}/invoke/{{*handler}}"), post(invoke))
            .route(
                &format!("/{secret}/{{deployment}}/invoke/{}/{}", courier::SERVICE, courier::HANDLER),
                post(invoke_courier),
            )
            .layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX))
            .with_state(Arc::clone(&state));
        let serve = || -> std::io::Result<()> {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let listener = TcpListener::bind(listen)?;
            listener.set_nonblocking(true)?;
            let listener = runtime.block_on(async { tokio::net::TcpListener::from_std(listener) })?;
            std::thread::spawn(move || runtime.block_on(async { axum::serve(listener, router).await }));
            Ok(())
        };
        serve()
            .map_err(|error| CliError::Local(format!("cannot listen on {listen}: {error}; is an import running?")))?;
        Ok(Self { base: format!("{advertised}/{secret}"), state })
    }

    pub(super) fn uri(&self, replaced: &str) -> String {
        format!("{}/{replaced}", self.base)
    }

    /// Returns the key of the courier that sends the commands for `receiver` in their order.
    pub(super) fn courier_key(&self, receiver: &str) -> String {
        format!("{}-{:x}", self.state.secret, PartitionKey::of(receiver).0)
    }

    /// Replaces all earlier decisions.
    pub(super) fn decide(&self, decisions: HashMap<InvocationId, Decision>) {
        *self.state.decisions() = decisions;
    }
}

impl StandInState {
    fn decisions(&self) -> MutexGuard<'_, HashMap<InvocationId, Decision>> {
        self.decisions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the secret of an earlier run, or a new one.
fn secret(catalog: &Catalog, advertised: &str) -> Result<String, CliError> {
    let Some(registered) = catalog.stand_in_uri() else {
        return Ok(format!("{:032x}", crate::restore::random()?));
    };
    let mut segments = registered.trim_end_matches('/').rsplitn(3, '/').skip(1);
    match (segments.next(), segments.next()) {
        (Some(secret), Some(base)) if base == advertised && secret.chars().all(|it| it.is_ascii_hexdigit()) => {
            Ok(secret.to_owned())
        }
        (_, base) => Err(CliError::Usage(format!(
            "Restate expects the import at {}; pass the same --listen and --advertise as in the first run",
            clean(base.unwrap_or(registered))
        ))),
    }
}

/// Private handlers stay private, and results keep their retention. Journals stay long enough for a pass.
fn manifest(deployment: &SourceDeployment) -> serde_json::Value {
    let journal_ms = |options: &SourceOptions| Some(millis(&options.journal_retention)?.max(JOURNAL_RETENTION_MS_MIN));
    let entry = |name: &str, ty: Option<&str>, options: &SourceOptions, workflow: &Option<String>| {
        let fields = [
            ("name", json!(name)),
            ("ty", json!(ty.map(|ty| ty.replace("VirtualObject", "Virtual_Object").to_uppercase()))),
            ("ingressPrivate", json!(!options.public)),
            ("idempotencyRetention", json!(millis(&options.idempotency_retention))),
            ("journalRetention", json!(journal_ms(options))),
            ("workflowCompletionRetention", json!(millis(workflow))),
        ];
        let present = fields.into_iter().filter(|(_, value)| !value.is_null());
        present.map(|(name, value)| (name.to_owned(), value)).collect::<serde_json::Value>()
    };
    let service = |SourceService { name, ty, handlers, options, .. }: &SourceService| {
        let handler = |it: &SourceHandler| {
            let is_run = it.ty.as_deref() == Some("Workflow");
            let retention = if is_run { &options.workflow_completion_retention } else { &None };
            entry(&it.name, it.ty.as_deref(), &it.options, retention)
        };
        let mut service = entry(name, Some(ty.as_str()), options, &None);
        service["handlers"] = handlers.iter().map(handler).collect();
        service["journalRetention"] = journal_ms(options).unwrap_or(JOURNAL_RETENTION_MS_MIN).into();
        service["enableLazyState"] = true.into();
        service["retryPolicyMaxAttempts"] = 1.into();
        service["retryPolicyOnMaxAttempts"] = "PAUSE".into();
        service
    };
    json!({
        "protocolMode": "REQUEST_RESPONSE",
        "minProtocolVersion": deployment.min_protocol_version,
        "maxProtocolVersion": deployment.max_protocol_version,
        "services": deployment.services.iter().map(service).collect::<Vec<_>>(),
    })
}

async fn discover(State(state): State<Arc<StandInState>>, Path(deployment): Path<String>) -> Response {
    match state.manifests.get(&deployment) {
        Some(manifest) => ([(header::CONTENT_TYPE, MANIFEST_TYPE)], manifest.clone()).into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

async fn invoke(State(state): State<Arc<StandInState>>, headers: HeaderMap, _journal: Bytes) -> Response {
    let id = headers.get("x-restate-invocation-id").and_then(|id| id.to_str().ok()?.parse::<InvocationId>().ok());
    let (Some(id), Some(content_type)) = (id, headers.get(header::CONTENT_TYPE)) else {
        return StatusCode::BAD_REQUEST.into_response();
    };
    // An error message begins with the fields of a failure.
    let parks = RawMessage::new(Code::ERROR, &Failure::new(503, "the invocation waits for `abide import restate`"));
    let messages = match state.decisions().get(&id) {
        None => vec![parks],
        Some(Decision::RunsOnRestate) => {
            let stray = ProposeRunCompletion {
                result_completion_id: STRAY_COMPLETION,
                result: Some(RunResult::Value(Bytes::from_static(b"null"))),
                ..ProposeRunCompletion::default()
            };
            vec![RawMessage::new(Code::PROPOSE_RUN_COMPLETION, &stray), parks]
        }
        Some(Decision::Finished(outcome)) => {
            let result = match outcome.kind.clone() {
                Some(OutcomeKind::Failure(failure)) => OutputResult::Failure(failure),
                Some(OutcomeKind::Success(content)) => OutputResult::Value(Value { content }),
                None => OutputResult::Value(Value::default()),
            };
            let output = Output { name: String::new(), result: Some(result) };
            vec![RawMessage::new(Code::OUTPUT, &output), RawMessage::new(Code::END, &End {})]
        }
    };
    ([(header::CONTENT_TYPE, content_type.clone())], frame::join(messages)).into_response()
}

async fn invoke_courier(State(state): State<Arc<StandInState>>, headers: HeaderMap, journal: Bytes) -> Response {
    let Some(content_type) = headers.get(header::CONTENT_TYPE) else { return StatusCode::BAD_REQUEST.into_response() };
    let body = frame::join(courier::respond(journal, &state.secret));
    ([(header::CONTENT_TYPE, content_type.clone())], body).into_response()
}
