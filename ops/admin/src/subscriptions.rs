//! Creates, lists, pauses and deletes Kafka subscriptions.

mod clusters;
mod report;
mod seek;
mod start;

use std::sync::Arc;

use abide_api::{KafkaSubscriptions, SubscriptionBody};
use abide_engine::engine::{BrokerError, Brokers, Engine, SeekTarget};
use abide_model::error::{NO_BROKER, UNSUPPORTED};
use abide_model::subscription::{self, SourceRow, StoredProperties, SubscriptionRow, SubscriptionsRow};
use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, patch};

pub(super) use self::report::problems;
use crate::answer::{self, AdminError};
use crate::request::{self, Parameters};

/// Longest name of a topic or a Kafka cluster, in bytes. Kafka has this limit for topics.
const NAME_BYTES_MAX: usize = 249;

pub(super) fn routes() -> Router<Engine> {
    Router::new()
        .route("/subscriptions", get(list).post(create))
        .route("/subscriptions/{id}", get(describe).delete(delete))
        .route("/subscriptions/{id}/pause", patch(|engine, id| set_paused(engine, id, true)))
        .route("/subscriptions/{id}/resume", patch(|engine, id| set_paused(engine, id, false)))
        .route("/subscriptions/{id}/seek", patch(seek::seek))
        .merge(clusters::routes())
}

async fn list(State(engine): State<Engine>, parameters: Parameters) -> Result<Response, AdminError> {
    let matches = |name, uri: String| parameters.get(name).is_none_or(|wanted| wanted == uri);
    let mut all = engine.sources().definitions().await?.subscriptions;
    all.retain(|_, row| matches("source", row.source_uri()) && matches("sink", row.sink_uri()));
    Ok(answer::json(&KafkaSubscriptions { subscriptions: report::documents(&engine, &all).await }))
}

async fn describe(State(engine): State<Engine>, Path(id): Path<String>) -> Result<Response, AdminError> {
    respond(&engine, engine.sources().definitions().await?, &id, StatusCode::OK).await
}

async fn create(State(engine): State<Engine>, body: Bytes) -> Result<Response, AdminError> {
    let body: SubscriptionBody = request::json(&body)?;
    let mut row = parse(&engine, &body)?;
    let id = body.id.clone().unwrap_or_else(|| subscription::derive_id(&row.source_uri(), &row.sink_uri()));
    let definitions = engine.sources().definitions().await?;
    if let Some(existing) = find_existing(&definitions, &row, body.id.as_deref())? {
        return respond(&engine, definitions, &existing, StatusCode::OK).await;
    }
    // Restate names the consumer group after the subscription, so a given id also takes over its offsets.
    let topic = SubscribedTopic { engine: &engine, definitions: &definitions, subscription: &row };
    row.starts = start::starts(topic, &id, body.id).await?;
    let insert = |definitions: &mut SubscriptionsRow| {
        if find_existing(definitions, &row, Some(&id))?.is_none() {
            definitions.subscriptions.insert(id.clone(), row.clone());
        }
        Ok::<_, AdminError>(())
    };
    respond(&engine, engine.sources().change(insert).await?, &id, StatusCode::CREATED).await
}

/// Returns the definition of a new subscription, without its starts.
fn parse(engine: &Engine, body: &SubscriptionBody) -> Result<SubscriptionRow, AdminError> {
    let source = body.source.strip_prefix("kafka://").and_then(|rest| rest.split_once('/'));
    let (cluster, topic) = source
        .filter(|(cluster, topic)| is_name(cluster) && is_name(topic))
        .ok_or_else(|| AdminError::invalid("`source` must be kafka://CLUSTER/TOPIC"))?;
    let sink = body.sink.strip_prefix("service://").and_then(|rest| rest.split_once('/'));
    let (service, handler) = sink.ok_or_else(|| AdminError::invalid("`sink` must be service://SERVICE/HANDLER"))?;
    let handler = engine.sources().handler(service, handler);
    let handler = handler.map_err(|error| AdminError::invalid(error.to_string()).with_restate_code("META0009"))?;
    if body.id.as_ref().is_some_and(|id| subscription::as_id(id.as_bytes()).is_none()) {
        return Err(AdminError::invalid("`id` must be `sub_` and 21 to 60 letters or digits"));
    }
    Ok(SubscriptionRow {
        cluster: cluster.to_owned(),
        topic: topic.to_owned(),
        service: handler.service().to_owned(),
        handler: handler.name().to_owned(),
        options: StoredProperties { values: body.options.clone().unwrap_or_default() },
        ..SubscriptionRow::default()
    })
}

fn is_name(text: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// Returns the id of the subscription that `new` repeats. A second one would run each record twice.
fn find_existing(
    definitions: &SubscriptionsRow,
    new: &SubscriptionRow,
    new_id: Option<&str>,
) -> Result<Option<String>, AdminError> {
    if !definitions.clusters.contains_key(&new.cluster) {
        let text = format!("there is no Kafka cluster `{}`; add it with `abide kafka-clusters create`", new.cluster);
        return Err(AdminError::invalid(text).with_restate_code("META0009"));
    }
    for (id, known) in &definitions.subscriptions {
        let has_same_ends = known.source_uri() == new.source_uri() && known.sink_uri() == new.sink_uri();
        if has_same_ends && known.options == new.options && new_id.is_none_or(|new_id| new_id == id) {
            return Ok(Some(id.clone()));
        }
        if has_same_ends || new_id == Some(id.as_str()) {
            let text = format!("{id} connects {} to {} already; delete it first", known.source_uri(), known.sink_uri());
            return Err(AdminError::conflict(text));
        }
    }
    Ok(None)
}

async fn delete(State(engine): State<Engine>, Path(id): Path<String>) -> Result<StatusCode, AdminError> {
    let remove = |all: &mut SubscriptionsRow| all.subscriptions.remove(&id).map(drop).ok_or_else(|| unknown(&id));
    engine.sources().change(remove).await?;
    Ok(StatusCode::ACCEPTED)
}

async fn set_paused(
    State(engine): State<Engine>,
    Path(id): Path<String>,
    paused: bool,
) -> Result<Response, AdminError> {
    let set = |all: &mut SubscriptionsRow| {
        all.subscriptions.get_mut(&id).map(|row| row.paused = paused).ok_or_else(|| unknown(&id))
    };
    respond(&engine, engine.sources().change(set).await?, &id, StatusCode::OK).await
}

async fn respond(
    engine: &Engine,
    mut definitions: SubscriptionsRow,
    id: &str,
    status: StatusCode,
) -> Result<Response, AdminError> {
    definitions.subscriptions.retain(|known, _| known == id);
    let document = report::documents(engine, &definitions.subscriptions).await.pop().ok_or_else(|| unknown(id))?;
    Ok(answer::json_with(status, &document))
}

fn unknown(id: &str) -> AdminError {
    AdminError::not_found(format!("The requested subscription '{id}' does not exist"))
}

fn brokers(engine: &Engine) -> Result<Arc<dyn Brokers>, AdminError> {
    engine.sources().brokers().ok_or_else(|| {
        AdminError::new(
            StatusCode::UNPROCESSABLE_ENTITY,
            UNSUPPORTED,
            "this node was built without the feature `kafka`",
        )
    })
}

/// The topic of a subscription, with the definitions that name its brokers.
#[derive(Clone, Copy)]
struct SubscribedTopic<'a> {
    engine: &'a Engine,
    definitions: &'a SubscriptionsRow,
    subscription: &'a SubscriptionRow,
}

impl SubscribedTopic<'_> {
    /// Asks Kafka for the offsets of `target`.
    async fn locate(self, target: SeekTarget) -> Result<Vec<SourceRow>, AdminError> {
        let brokers = brokers(self.engine)?;
        let properties = self.definitions.properties_of(self.subscription);
        let topic = self.subscription.topic.clone();
        let located = tokio::task::spawn_blocking(move || brokers.locate(&properties, &topic, &target)).await;
        Ok(located.map_err(|_| BrokerError::Failed("the client has ended".to_owned()))??)
    }
}

impl From<BrokerError> for AdminError {
    fn from(error: BrokerError) -> Self {
        match error {
            BrokerError::Invalid(_) => Self::invalid(error.to_string()),
            BrokerError::GroupInUse(_) => Self::conflict(error.to_string()),
            BrokerError::Failed(_) => Self::new(StatusCode::BAD_GATEWAY, NO_BROKER, error.to_string()),
        }
    }
}
