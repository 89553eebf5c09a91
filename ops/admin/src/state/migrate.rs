//! Rewrites stored objects into the form of the running code, one page per request.
//!
//! Each object gets an edit that names the version from which it was computed, so a concurrent write is never lost.

use std::sync::Arc;

use abide_api::{Migrated, SkippedObject};
use abide_engine::engine::Engine;
use abide_engine::request::EngineError;
use abide_inspect::{JournaledStates, ObjectState};
use abide_model::command::{OutcomeKind, StateEdit};
use abide_model::hold::CodeSite;
use abide_model::id::{InvocationId, ObjectId};
use abide_model::protocol::Failure;
use abide_sdk::StateError;
use abide_sdk::host::{Executable, LossKind, StateComparison, compare_state};
use abide_sdk::service::{Fields, Kind};
use axum::extract::{Path, State};
use axum::response::Response;
use futures_util::{StreamExt as _, stream};
use tokio::time::timeout;

use super::EDIT_WAIT;
use crate::answer::{self, AdminError};
use crate::request::Parameters;

/// Most objects whose state one request holds in memory.
const OBJECTS_IN_FLIGHT_MAX: usize = 32;

enum ObjectMigration {
    Migrated,
    Current,
}

/// The reason why an object keeps its stored form.
#[derive(Debug, thiserror::Error)]
enum MigrationError {
    #[error("an invocation is using it; repeat the migration after that has ended")]
    Busy,
    #[error("the flow {0} has journaled its earlier form in `cx.until`; repeat the migration after that has ended")]
    Journaled(InvocationId),
    #[error("the code that reads its state panicked")]
    Panicked,
    #[error("{0}")]
    Unreadable(StateError),
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("{}", .0.message)]
    Refused(Failure),
    #[error("the outcome is unknown; repeat the migration")]
    Unknown,
}

pub(super) async fn page(
    State(engine): State<Engine>,
    Path(service): Path<String>,
    parameters: Parameters,
) -> Result<Response, AdminError> {
    let service = super::object(&engine, service, String::new())?.service;
    let Some(code) = engine.registry().get(&service).filter(|code| code.remote().is_none()) else {
        return Err(AdminError::invalid(format!(
            "this node has no Rust type for '{service}', so it cannot migrate it"
        )));
    };
    let keys = engine.inspection().keys(&service, "", parameters.limit()?, parameters.get("after").as_deref()).await?;
    let migrations = keys.items.into_iter().map(|key| {
        let object = ObjectId { service: service.clone(), key: key.clone() };
        let migration = migrate(engine.clone(), Arc::clone(&code), object);
        async move { migration.await.map_err(|error| SkippedObject { key, reason: error.to_string() }) }
    });
    let mut outcomes = stream::iter(migrations.collect::<Vec<_>>()).buffered(OBJECTS_IN_FLIGHT_MAX);
    let mut page = Migrated { next: keys.next, ..Migrated::default() };
    while let Some(outcome) = outcomes.next().await {
        match outcome {
            Ok(ObjectMigration::Migrated) => page.migrated += 1,
            Ok(ObjectMigration::Current) => page.current += 1,
            Err(skipped) => page.skipped.push(skipped),
        }
    }
    Ok(answer::json(&page))
}

async fn migrate(
    engine: Engine,
    code: Arc<dyn Executable>,
    object: ObjectId,
) -> Result<ObjectMigration, MigrationError> {
    let state = engine.inspection().state(object.clone()).await?;
    // The object may have expired since the listing, and a migration must not create it again.
    if state.fields.is_empty() {
        return Ok(ObjectMigration::Current);
    }
    let has_waiters = state.has_waiters;
    let migration = rewrite(&engine, &code, &object, state).await?;

    // The operator deletes the old code once nothing is skipped, and a replay would then read defaults.
    if has_waiters {
        for JournaledStates { flow, states } in engine.inspection().journaled_states(object.clone()).await? {
            let code = Arc::clone(&code);
            let convert = move || is_any_converted(code.as_ref(), &states);
            if run_user_code(&engine, &object, convert).await? {
                return Err(MigrationError::Journaled(flow));
            }
        }
    }
    Ok(migration)
}

/// Returns whether `code` reads one of `states` through `migrate`, `removed` or an alias. A new default needs none of them.
fn is_any_converted(code: &dyn Executable, states: &[Fields]) -> Result<bool, StateError> {
    for fields in states {
        let StateComparison { fit, losses, .. } = compare_state(code, fields)?;
        let is_member_converted = losses.iter().any(|loss| matches!(loss.kind, LossKind::Renamed | LossKind::Changed));
        if is_member_converted || !(fit.migrated.is_empty() && fit.removed.is_empty() && fit.renamed.is_empty()) {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn run_user_code<T: Send + 'static>(
    engine: &Engine,
    object: &ObjectId,
    read: impl FnOnce() -> Result<T, StateError> + Send + 'static,
) -> Result<T, MigrationError> {
    let result = engine.validator().run_user_code(CodeSite::of_object(object), read).await?;
    result.ok_or(MigrationError::Panicked)?.map_err(MigrationError::Unreadable)
}

async fn rewrite(
    engine: &Engine,
    code: &Arc<dyn Executable>,
    object: &ObjectId,
    state: ObjectState,
) -> Result<ObjectMigration, MigrationError> {
    let is_workflow = code.descriptor().kind == Kind::Workflow;
    let code = Arc::clone(code);
    let migration = move || abide_sdk::host::migration(code.as_ref(), &state.fields);
    let changes = run_user_code(engine, object, migration).await?;
    if changes.is_empty() {
        return Ok(ObjectMigration::Current);
    }
    // An edit would wait as long as a flow holds the key. In a workflow it would change the state under the run.
    if state.queued > 0 || is_workflow && is_running(engine, object).await? {
        return Err(MigrationError::Busy);
    }
    let edit = StateEdit { expected: Some(state.version), replace: false, changes };
    let (_, pending) = engine.migrate(object.clone(), &edit)?;
    let Ok(Ok(Ok(completion))) = timeout(EDIT_WAIT, pending).await else { return Err(MigrationError::Unknown) };
    match completion.outcome.kind {
        Some(OutcomeKind::Failure(failure)) => Err(MigrationError::Refused(failure)),
        Some(OutcomeKind::Success(_)) | None => Ok(ObjectMigration::Migrated),
    }
}

async fn is_running(engine: &Engine, workflow: &ObjectId) -> Result<bool, EngineError> {
    let run = engine.inspection().describe(InvocationId::workflow(&workflow.service, &workflow.key)).await?;
    Ok(run.is_some_and(|run| run.status != abide_api::Status::Completed))
}
