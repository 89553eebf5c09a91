//! Moves a subscription to other offsets.

use abide_api::{SeekBody, input};
use abide_engine::engine::{Engine, SeekTarget};
use abide_model::subscription::{SourceId, SourceRow, SourceStart, SubscriptionsRow};
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;

use super::{SubscribedTopic, respond, unknown};
use crate::answer::AdminError;
use crate::request;

pub(super) async fn seek(
    State(engine): State<Engine>,
    Path(id): Path<String>,
    body: Bytes,
) -> Result<Response, AdminError> {
    let body: SeekBody = request::json(&body)?;
    let definitions = engine.sources().definitions().await?;
    let subscription = definitions.subscriptions.get(&id).ok_or_else(|| unknown(&id))?;
    let mut rows = targets(SubscribedTopic { engine: &engine, definitions: &definitions, subscription }, &body).await?;
    if let Some(partition) = body.partition {
        rows.retain(|row| row.0 == partition);
    }
    let source = |partition| SourceId { subscription: id.clone(), topic: subscription.topic.clone(), partition };
    let sources: Vec<_> = rows.iter().map(|(partition, _)| source(*partition)).collect();
    let stored = engine.sources().stored(sources.iter()).await;
    let now = engine.clock();
    let change = |all: &mut SubscriptionsRow| {
        let current = all.subscriptions.get_mut(&id).filter(|current| current.topic == subscription.topic);
        let starts = &mut current.ok_or_else(|| unknown(&id))?.starts;
        let last_epoch = starts.iter().map(|start| start.row.position.epoch).max().unwrap_or_default();
        // A topic that was created again may have fewer partitions.
        if body.partition.is_none() {
            starts.resize(rows.len(), SourceStart::default());
        }
        for (source, (_, row)) in sources.iter().zip(&rows) {
            let replaces = stored.get(source)?.map(|row| row.position);
            let mut row = row.clone();
            row.position.epoch = now.0.max(last_epoch.max(replaces.unwrap_or_default().epoch) + 1);
            let start = starts.get_mut(source.partition as usize).ok_or_else(no_partition)?;
            *start = SourceStart { row, replaces };
        }
        Ok::<_, AdminError>(())
    };
    respond(&engine, engine.sources().change(change).await?, &id, StatusCode::OK).await
}

/// Returns the new row of each partition of the topic, by its number.
async fn targets(
    topic: SubscribedTopic<'_>,
    SeekBody { to, partition }: &SeekBody,
) -> Result<Vec<(u32, SourceRow)>, AdminError> {
    let offset = to.parse::<u64>().ok();
    let target = match to.as_str() {
        _ if offset.is_some() && partition.is_none() => return Err(AdminError::invalid("an offset needs `partition`")),
        _ if offset.is_some() => SeekTarget::Earliest,
        "earliest" => SeekTarget::Earliest,
        "latest" => SeekTarget::Latest,
        time => SeekTarget::Time(input::time(time).map_err(|error| {
            AdminError::invalid(format!("`to` must be `earliest`, `latest`, an offset or a time: {error}"))
        })?),
    };
    if matches!(target, SeekTarget::Time(time) if time > topic.engine.clock()) {
        return Err(AdminError::invalid("the time is in the future; `latest` skips all unread records"));
    }
    let mut rows = topic.locate(target).await?;
    if let Some(partition) = partition {
        let SourceRow { position, end, .. } = rows.get_mut(*partition as usize).ok_or_else(no_partition)?;
        if offset.is_some_and(|offset| !(position.offset..=*end).contains(&offset)) {
            return Err(AdminError::invalid(format!("the offset must be between {} and {end}", position.offset)));
        }
        position.offset = offset.unwrap_or(position.offset);
    }
    Ok((0..).zip(rows).collect())
}

fn no_partition() -> AdminError {
    AdminError::invalid("the subscription has no such partition")
}
