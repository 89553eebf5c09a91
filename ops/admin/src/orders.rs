//! Orders for single invocations (service protocol §5.3). `reschedule` is specific to Abide.

use std::borrow::Cow;
use std::sync::Arc;

use abide_api::{NATIVE_DEPLOYMENT, Renewed};
use abide_model::effect::Answer as Verdict;
use abide_model::id::{InvocationId, Millis};
use axum::extract::{Path, RawQuery, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};

use super::answer::{self, AdminError};
use super::request::{self, Parameters};
use super::{AdminState, Shared};
use crate::backend::Backend;
use abide_engine::engine::{Deployment, Order};

/// The optional parameters of an order.
#[derive(Default)]
pub(super) struct Details<'a> {
    pub(super) deployment: Option<Cow<'a, str>>,
    pub(super) from: Option<u32>,
    pub(super) at: Option<Cow<'a, str>>,
    pub(super) delay: Option<Cow<'a, str>>,
}

pub(super) fn order(name: &str, details: &Details<'_>, now: Millis) -> Result<Order, AdminError> {
    let deployment = |default| deployment(details.deployment.as_deref(), default);
    Ok(match name {
        "cancel" => Order::Cancel,
        "kill" => Order::Kill,
        "pause" => Order::Pause,
        "purge" => Order::Purge,
        "purge-journal" => Order::PurgeJournal,
        "resume" => Order::Resume { deployment: deployment(Deployment::Keep)? },
        "restart-as-new" => {
            Order::Restart { from: details.from.unwrap_or(0), deployment: deployment(Deployment::Latest)? }
        }
        "reschedule" => Order::Reschedule { at: request::time(details.at.as_deref(), details.delay.as_deref(), now)? },
        _ => {
            return Err(AdminError::not_found(format!(
                "'{name}' is not an order for invocations; there are cancel, kill, pause, resume, purge, purge-journal, \
                 restart-as-new and reschedule"
            )));
        }
    })
}

fn deployment(text: Option<&str>, default: Deployment) -> Result<Deployment, AdminError> {
    match text {
        None => Ok(default),
        Some("keep") => Ok(Deployment::Keep),
        // Earlier releases showed `dp_native` as the id.
        Some("latest" | "dp_native" | NATIVE_DEPLOYMENT) => Ok(Deployment::Latest),
        // The id of a deployment is the version of its code.
        Some(version) if !version.is_empty() => Ok(Deployment::Version(version.to_owned())),
        Some(_) => Err(AdminError::invalid("`deployment` must be `keep`, `latest`, a deployment id or a code version")),
    }
}

pub(super) async fn control<E: Backend>(
    State(admin): Shared<E>,
    Path((id, name)): Path<(String, String)>,
    RawQuery(query): RawQuery,
) -> Result<Response, AdminError> {
    let parameters = Parameters(query);
    let details = Details {
        deployment: parameters.get("deployment"),
        from: parameters.number("from")?,
        at: parameters.get("at"),
        delay: parameters.get("delay"),
    };
    let order = order(&name, &details, admin.engine.clock())?;
    match carry_out(&admin, request::id(&id)?, order).await? {
        Carried::Out => Ok(StatusCode::OK.into_response()),
        Carried::Later => Ok(StatusCode::ACCEPTED.into_response()),
        Carried::As(id) => Ok(answer::json(&Renewed { new_invocation_id: id.to_string() })),
    }
}

/// The older route for cancel, kill and purge. It also responds with 202 for an invocation that has already completed.
pub(super) async fn end<E: Backend>(
    State(admin): Shared<E>,
    Path(id): Path<String>,
    RawQuery(query): RawQuery,
) -> Result<Response, AdminError> {
    let id = request::id(&id)?;
    let parameters = Parameters(query);
    let order = match parameters.get("mode").as_deref().unwrap_or("cancel") {
        "cancel" => Order::Cancel,
        "kill" => Order::Kill,
        "purge" => Order::Purge,
        mode => {
            let text = format!("unknown mode '{mode}'; expected cancel, kill or purge");
            return Err(AdminError::invalid(text));
        }
    };
    match admin.engine.control(id, order).await? {
        Verdict::Done | Verdict::Appended | Verdict::Created(_) | Verdict::Node(_) | Verdict::AlreadyCompleted => {
            Ok(StatusCode::ACCEPTED.into_response())
        }
        Verdict::NotFound => Err(AdminError::unknown_invocation(id)),
        Verdict::Refused(failure) => Err(AdminError::refused(&failure)),
    }
}

/// How an order was carried out.
pub(super) enum Carried {
    /// The order took effect immediately.
    Out,
    /// The invocation will receive the order later.
    Later,
    /// The order created this invocation.
    As(InvocationId),
}

pub(super) async fn carry_out<E: Backend>(
    admin: &Arc<AdminState<E>>,
    id: InvocationId,
    order: Order,
) -> Result<Carried, AdminError> {
    match admin.engine.control(id, order).await? {
        Verdict::Done | Verdict::Node(_) => Ok(Carried::Out),
        Verdict::Appended => Ok(Carried::Later),
        Verdict::Created(new) => Ok(Carried::As(new)),
        Verdict::NotFound => Err(AdminError::unknown_invocation(id)),
        Verdict::AlreadyCompleted => Err(AdminError::already_completed(id)),
        Verdict::Refused(failure) => Err(AdminError::refused(&failure)),
    }
}
