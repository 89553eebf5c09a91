//! Orders for single invocations (service protocol §5.3). `reschedule` and `resolve` are specific to Abide.

use std::borrow::Cow;
use std::time::Duration;

use abide_api::{InvocationOrder, NATIVE_DEPLOYMENT, Renewed, RestartBody};
use abide_engine::request::InvokeRequest;
use abide_model::command::Form;
use abide_model::effect::Answer;
use abide_model::error::UNSUPPORTED;
use abide_model::id::{InvocationId, Millis};
use abide_model::protocol::Failure;
use abide_model::protocol::scope::Scope;
use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, patch, post};

use super::answer::{self, AdminError};
use super::idempotency::IdempotencyKey;
use super::invoke;
use super::request::{self, Parameters};
use abide_engine::engine::{Deployment, Engine, Order, SendOptions};

/// The time in which the operator who repeats a call sees its failure, so that it needs no dead letter.
const REPEAT_WAIT: Duration = Duration::from_secs(1);

pub(super) fn routes() -> Router<Engine> {
    Router::new()
        .route("/invocations/{id}", delete(end))
        .route("/invocations/{id}/{order}", patch(control))
        .route("/invocations/{id}/resolve", post(resolve))
}

/// The optional parameters of an order.
#[derive(Default)]
pub(super) struct Details<'a> {
    pub(super) deployment: Option<Cow<'a, str>>,
    pub(super) from: Option<u32>,
    pub(super) at: Option<Cow<'a, str>>,
    pub(super) delay: Option<Cow<'a, str>>,
}

pub(super) fn order(kind: InvocationOrder, details: &Details<'_>, now: Millis) -> Result<Order, AdminError> {
    let deployment = |default| deployment(details.deployment.as_deref(), default);
    Ok(match kind {
        InvocationOrder::Cancel => Order::Cancel,
        InvocationOrder::Kill => Order::Kill,
        InvocationOrder::Pause => Order::Pause,
        InvocationOrder::Purge => Order::Purge,
        InvocationOrder::PurgeJournal => Order::PurgeJournal,
        InvocationOrder::Resume => Order::Resume { deployment: deployment(Deployment::Keep)? },
        InvocationOrder::Restart => {
            Order::Restart { from: details.from.unwrap_or(0), deployment: deployment(Deployment::Latest)? }
        }
        InvocationOrder::Reschedule => {
            Order::Reschedule { at: request::time(details.at.as_deref(), details.delay.as_deref(), now)? }
        }
    })
}

fn deployment(text: Option<&str>, default: Deployment) -> Result<Deployment, AdminError> {
    match text {
        None => Ok(default),
        Some("keep") => Ok(Deployment::Keep),
        Some("latest" | NATIVE_DEPLOYMENT) => Ok(Deployment::Latest),
        // The id of a deployment is the version of its code.
        Some(version) if !version.is_empty() => Ok(Deployment::Version(version.to_owned())),
        Some(_) => Err(AdminError::invalid("`deployment` must be `keep`, `latest`, a deployment id or a code version")),
    }
}

async fn control(
    State(engine): State<Engine>,
    Path((id, name)): Path<(String, String)>,
    parameters: Parameters,
    operator: invoke::Operator,
    key: IdempotencyKey,
    body: Bytes,
) -> Result<Response, AdminError> {
    let order = parse(&name, &parameters, engine.clock())?;
    let id = request::stored_id(&engine, &id).await?;
    let again = parameters.get("again").map(|id| request::id(&id)).transpose()?;
    // Generated clients send an empty document in place of no body.
    let has_body = !matches!(body.trim_ascii(), b"" | b"{}" | b"null");
    let is_input_empty = parameters.parse("empty_input", str::parse::<bool>)?.unwrap_or_default();
    if has_body && is_input_empty {
        return Err(AdminError::invalid("pass either an `input` or `empty_input`, not both"));
    }
    let has_input = has_body || is_input_empty;
    let effect = match order {
        Order::Restart { from: 0, deployment: Deployment::Latest } if has_input => {
            let input = if has_body { invoke::bytes(request::json::<RestartBody>(&body)?.input) } else { Bytes::new() };
            OrderEffect::Created(run_again(&engine, &operator, id, input, key, again).await?)
        }
        Order::Restart { .. } if has_input => {
            return Err(AdminError::invalid(
                "a changed `input` runs from the start on the latest code; omit `from` and `deployment`",
            ));
        }
        order => apply(&engine, id, order, &key, again).await?,
    };
    match effect {
        OrderEffect::Applied => Ok(StatusCode::OK.into_response()),
        OrderEffect::Deferred => Ok(StatusCode::ACCEPTED.into_response()),
        OrderEffect::Created(id) => Ok(answer::json(&Renewed { new_invocation_id: id.to_string() })),
    }
}

async fn resolve(
    State(engine): State<Engine>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<StatusCode, AdminError> {
    let id = request::stored_id(&engine, &id).await?;
    let decision = parameters.get("decision").unwrap_or_default().parse::<abide_api::PreparedDecision>();
    let decision = decision.map_err(|error| AdminError::invalid(error.to_string()))?;
    effect_of(id, engine.resolve(id, decision).await?).map(|_| StatusCode::OK)
}

/// Invokes the target of an invocation or a recent call with another input.
async fn run_again(
    engine: &Engine,
    operator: &invoke::Operator,
    id: InvocationId,
    input: Bytes,
    key: IdempotencyKey,
    again: Option<InvocationId>,
) -> Result<InvocationId, AdminError> {
    let old =
        engine.search().describe_with_recent(id).await?.ok_or_else(|| AdminError::unknown_invocation(id))?.summary;
    if old.transaction.is_some() {
        let reason = "a part of a transaction must not run alone; submit the transaction again";
        return Err(AdminError::refused(&Failure::new(409, reason)));
    }
    let is_edit = engine.inspection().target(id).await?.is_some_and(|target| target.form() == Form::Edit);
    if is_edit || invoke::is_workflow_run(engine, &old.target_service_name, &old.target_handler_name) {
        let reason = if is_edit {
            "a state edit cannot run again; submit a new edit"
        } else {
            "a workflow runs once per key; start another key"
        };
        return Err(AdminError::refused(&Failure::new(u32::from(UNSUPPORTED.0), reason)));
    }
    if old.completed_at.is_none() {
        let reason = format!("invocation {id} has not ended: wait for its end, or cancel or kill it first");
        return Err(AdminError::conflict(reason));
    }
    let options = SendOptions {
        awaited: if old.one_way { Duration::ZERO } else { REPEAT_WAIT },
        repeat: engine.plan_repeat(id, again).await?,
        ..SendOptions::default()
    };
    let scope = old.target_service_key.as_deref().or(old.idempotency_key.as_deref()).and_then(Scope::split);
    // With the header, admission would take a key such as `⟦eu⟧` for the empty key.
    let scope = scope.filter(|(_, plain)| !plain.is_empty() || old.target_service_key.is_none());
    let request = InvokeRequest {
        headers: scope.map(|(scope, _)| scope.header()).into_iter().collect(),
        service: old.target_service_name,
        handler: old.target_handler_name,
        key: old.target_service_key,
        input,
        // The prefix keeps the key apart from that of the original call.
        idempotency_key: key.0.map(|key| format!("{id}/{key}")),
        ..InvokeRequest::default()
    };
    invoke::start(engine, operator, request, options).await
}

pub(super) fn parse(name: &str, parameters: &Parameters, now: Millis) -> Result<Order, AdminError> {
    let details = Details {
        deployment: parameters.get("deployment"),
        from: parameters.number("from")?,
        at: parameters.get("at"),
        delay: parameters.get("delay"),
    };
    let kind = name.parse::<InvocationOrder>().map_err(|error| AdminError::not_found(error.to_string()))?;
    order(kind, &details, now)
}

/// Restate's `DELETE` route for cancel, kill and purge. It also responds with 202 for a completed invocation.
async fn end(
    State(engine): State<Engine>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<StatusCode, AdminError> {
    let id = request::stored_id(&engine, &id).await?;
    let mode = parameters.get("mode").unwrap_or(InvocationOrder::Cancel.word().into());
    let order = match mode.parse() {
        Ok(InvocationOrder::Cancel) => Order::Cancel,
        Ok(InvocationOrder::Kill) => Order::Kill,
        Ok(InvocationOrder::Purge) => Order::Purge,
        _ => {
            let text = format!("unknown mode '{mode}'; expected cancel, kill or purge");
            return Err(AdminError::invalid(text));
        }
    };
    match engine.control(id, order).await? {
        Answer::AlreadyCompleted => Ok(StatusCode::ACCEPTED),
        answer => effect_of(id, answer).map(|_| StatusCode::ACCEPTED),
    }
}

pub(super) enum OrderEffect {
    /// The order took effect immediately.
    Applied,
    /// The invocation will receive the order later.
    Deferred,
    /// The order created this invocation.
    Created(InvocationId),
}

pub(super) async fn apply(
    engine: &Engine,
    id: InvocationId,
    order: Order,
    key: &IdempotencyKey,
    again: Option<InvocationId>,
) -> Result<OrderEffect, AdminError> {
    effect_of(id, engine.control_once(id, order, key.of("restart", &id.to_string()), again).await?)
}

pub(super) fn effect_of(id: InvocationId, answer: Answer) -> Result<OrderEffect, AdminError> {
    match answer {
        Answer::Done | Answer::Node(_) => Ok(OrderEffect::Applied),
        Answer::Appended => Ok(OrderEffect::Deferred),
        Answer::Created(new) => Ok(OrderEffect::Created(new)),
        Answer::NotFound => Err(AdminError::unknown_invocation(id)),
        Answer::AlreadyCompleted => Err(AdminError::already_completed(id)),
        Answer::Refused(failure) => Err(AdminError::refused(&failure)),
    }
}
