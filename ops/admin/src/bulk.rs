//! Batch orders. A batch selects invocations by id (service protocol §5.3) or by a filter, which allows a dry run.

use std::borrow::Cow;
use std::collections::HashSet;

use abide_api::{Batch, BatchDone, Failed, InvocationOrder, Succeeded};
use abide_inspect::{Cursor, Filter};
use abide_model::id::InvocationId;
use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::post;
use futures_util::StreamExt;

use super::answer::{self, AdminError};
use super::idempotency::IdempotencyKey;
use super::orders::{self, Details, OrderEffect};
use super::request;
use abide_engine::engine::{Engine, Order};

/// The maximum number of invocations per request.
pub(super) const BATCH_MAX: usize = 1_000;
/// The maximum number of matches that a dry run counts.
const COUNT_MAX: usize = 1_000_000;
/// The page size while counting matches.
const COUNT_STEP: usize = 10_000;
/// The maximum number of orders in flight. They share the driver's fsyncs and leave room in its queue for other
/// requests.
const CONCURRENT: usize = 64;
/// The name under which a restart by filter stores its idempotency key.
const RESTART_ALL: &str = "restart-all";

pub(super) fn routes() -> Router<Engine> {
    Router::new().route("/internal/invocations_batch_operations/{order}", post(run))
}

async fn run(
    State(engine): State<Engine>,
    Path(name): Path<String>,
    key: IdempotencyKey,
    body: Bytes,
) -> Result<Response, AdminError> {
    let batch: Batch = request::json(&body)?;
    let details = Details {
        deployment: batch.deployment.as_deref().map(Cow::Borrowed),
        from: batch.from,
        at: batch.at.as_deref().map(Cow::Borrowed),
        delay: batch.delay.as_deref().map(Cow::Borrowed),
    };
    let kind = name.parse::<InvocationOrder>().map_err(|error| AdminError::not_found(error.to_string()))?;
    let order = orders::order(kind, &details, engine.clock())?;
    match (batch.invocation_ids, batch.filter) {
        (Some(ids), None) => {
            if ids.len() > BATCH_MAX {
                return Err(AdminError::invalid(format!("at most {BATCH_MAX} invocations per request")));
            }
            let ids = ids.iter().map(|id| request::id(id)).collect::<Result<Vec<_>, _>>()?;
            if batch.dry_run {
                return Err(AdminError::invalid("`dry_run` needs a `filter` instead of `invocation_ids`"));
            }
            let (succeeded, failed) = apply_all(&engine, ids, &order, &key).await;
            Ok(answer::json(&BatchDone { succeeded, failed, ..BatchDone::default() }))
        }
        (None, Some(text)) => {
            let filter = request::filter(&request::with_stored_names(&engine, &text))?;
            if filter.is_empty() {
                let reason = "an empty filter matches every invocation; add a condition, such as `status=paused`";
                return Err(AdminError::invalid(reason));
            }
            let filter = filter.ordered(kind.is_for_completed());
            let filter = if kind == InvocationOrder::Restart { filter.for_restart() } else { filter };
            let limit = batch.limit.unwrap_or(BATCH_MAX);
            let most = if batch.dry_run { COUNT_MAX } else { BATCH_MAX };
            if !(1..=most).contains(&limit) {
                return Err(AdminError::invalid(format!("`limit` must be between 1 and {most}")));
            }
            let after = batch.after.as_deref().map(request::cursor).transpose()?;
            if batch.dry_run {
                return Ok(answer::json(&dry_run(&engine, &filter, limit, after).await?));
            }
            let (mut ids, next) = find(&engine, &filter, limit, after).await?;
            let subject = format!("{} {text}", batch.after.unwrap_or_default());
            if kind == InvocationOrder::Restart && key.is_used(&engine, RESTART_ALL, &subject).await? {
                ids.clear();
            }
            let matched = Some(ids.len());
            let more = Some(next.is_some());
            let (succeeded, failed) = apply_all(&engine, ids, &order, &key).await;
            if kind == InvocationOrder::Restart && failed.is_empty() {
                key.finish(&engine, RESTART_ALL, &subject).await;
            }
            let next = next.map(|next| next.to_string());
            Ok(answer::json(&BatchDone {
                matched,
                dry_run: Some(false),
                more,
                next,
                succeeded,
                failed,
                ..BatchDone::default()
            }))
        }
        _ => Err(AdminError::invalid("select invocations with either `invocation_ids` or `filter`")),
    }
}

/// Returns the first `limit` matches after the cursor, and the next cursor if there are more. The scan ends before any
/// order is sent.
pub(super) async fn find(
    engine: &Engine,
    filter: &Filter,
    limit: usize,
    mut after: Option<Cursor>,
) -> Result<(Vec<InvocationId>, Option<Cursor>), AdminError> {
    let mut ids = Vec::new();
    loop {
        let page = engine.inspection().ids(filter.clone(), limit - ids.len(), after).await?;
        ids.extend(page.items);
        after = page.next;
        if after.is_none() {
            return Ok((ids, None));
        }
        if ids.len() >= limit {
            // A cursor does not guarantee further matches, so check for one.
            let more = engine.inspection().ids(filter.clone(), 1, after.clone()).await?;
            let none = more.items.is_empty() && more.next.is_none();
            return Ok((ids, after.filter(|_| !none)));
        }
    }
}

/// Counts the matches and returns the first `limit` ids.
async fn dry_run(
    engine: &Engine,
    filter: &Filter,
    limit: usize,
    mut after: Option<Cursor>,
) -> Result<BatchDone, AdminError> {
    // The index saves a read of every result. A real order cannot page through it, because a restart that fails again
    // would appear ahead of its cursor.
    let uses_index = after.is_none() && filter.selects_only_failures();
    let mut matches = Vec::new();
    let mut seen = HashSet::new();
    loop {
        let page = if uses_index {
            engine.inspection().indexed_ids(filter.clone(), COUNT_STEP, after).await?
        } else {
            engine.inspection().ids(filter.clone(), COUNT_STEP, after).await?
        };
        // An invocation whose status changes during the scan can be on two pages.
        matches.extend(page.items.into_iter().filter(|id| seen.insert(*id)));
        after = page.next;
        if after.is_none() || matches.len() >= COUNT_MAX {
            break;
        }
    }

    if uses_index {
        // A real order takes the lowest ids.
        matches.sort_unstable();
    }
    Ok(BatchDone {
        matched: Some(matches.len()),
        dry_run: Some(true),
        more: Some(matches.len() > limit),
        invocation_ids: Some(matches.iter().take(limit).map(ToString::to_string).collect()),
        ..BatchDone::default()
    })
}

/// Sends the order to each invocation. Returns the successes, and the failures with their reasons.
async fn apply_all(
    engine: &Engine,
    ids: Vec<InvocationId>,
    order: &Order,
    key: &IdempotencyKey,
) -> (Vec<Succeeded>, Vec<Failed>) {
    let orders = ids.into_iter().map(|id| async move {
        let effect =
            async { orders::apply(engine, engine.imports().stored_id(id).await?, order.clone(), key, None).await };
        (id, effect.await)
    });
    let mut answers = futures_util::stream::iter(orders).buffered(CONCURRENT);
    let mut succeeded = Vec::new();
    let mut failed = Vec::new();
    while let Some((id, effect)) = answers.next().await {
        let id = id.to_string();
        match effect {
            Ok(OrderEffect::Applied | OrderEffect::Deferred) => succeeded.push(Succeeded::Invocation(id)),
            Ok(OrderEffect::Created(new)) => {
                succeeded.push(Succeeded::Restarted { old_invocation_id: id, new_invocation_id: new.to_string() });
            }
            Err(error) => {
                let abide_code = Some(error.code.to_string());
                failed.push(Failed { invocation_id: id, error: error.message, abide_code });
            }
        }
    }
    (succeeded, failed)
}
