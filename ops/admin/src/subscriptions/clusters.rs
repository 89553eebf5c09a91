//! Adds, lists, changes and deletes Kafka clusters.

use abide_api::{KafkaCluster, KafkaClusterBody, KafkaClusterChange, KafkaClusters, Millis, Time};
use abide_engine::engine::Engine;
use abide_model::subscription::{KafkaClusterRow, StoredProperties, SubscriptionsRow};
use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;

use super::report::{self, MASK};
use super::{NAME_BYTES_MAX, brokers, is_name};
use crate::answer::{self, AdminError};
use crate::request::{self, Parameters};

pub(super) fn routes() -> Router<Engine> {
    Router::new()
        .route("/kafka-clusters", get(list).post(create))
        .route("/kafka-clusters/{name}", get(describe).patch(update).delete(delete))
}

async fn list(State(engine): State<Engine>) -> Result<Response, AdminError> {
    let all = engine.sources().definitions().await?;
    let clusters = all.clusters.keys().map(|name| document(&all, name)).collect::<Result<_, _>>()?;
    Ok(answer::json(&KafkaClusters { clusters }))
}

async fn describe(
    State(engine): State<Engine>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Response, AdminError> {
    let mut all = engine.sources().definitions().await?;
    let mut cluster = document(&all, &name)?;
    if is_set(&parameters, "include_subscriptions")? {
        all.subscriptions.retain(|_, subscription| subscription.cluster == name);
        cluster.subscriptions = report::documents(&engine, &all.subscriptions).await;
    }
    Ok(answer::json(&cluster))
}

async fn create(State(engine): State<Engine>, body: Bytes) -> Result<Response, AdminError> {
    let KafkaClusterBody { name, properties } = request::json(&body)?;
    if !is_name(&name) {
        return Err(AdminError::invalid(format!(
            "`name` must be 1 to {NAME_BYTES_MAX} letters, digits, `.`, `_` or `-`"
        )));
    }
    brokers(&engine)?.check(&properties)?;
    let row = KafkaClusterRow { properties: StoredProperties { values: properties }, created_at: engine.clock().0 };
    let insert = |all: &mut SubscriptionsRow| match all.clusters.insert(name.clone(), row.clone()) {
        None => Ok(()),
        Some(_) => Err(AdminError::conflict(format!("the Kafka cluster `{name}` exists already"))),
    };
    let all = engine.sources().change(insert).await?;
    Ok(answer::json_with(StatusCode::CREATED, &document(&all, &name)?))
}

async fn update(State(engine): State<Engine>, Path(name): Path<String>, body: Bytes) -> Result<Response, AdminError> {
    let KafkaClusterChange { properties } = request::json(&body)?;
    let brokers = brokers(&engine)?;
    let replace = |all: &mut SubscriptionsRow| {
        let stored = &mut all.clusters.get_mut(&name).ok_or_else(|| unknown(&name))?.properties.values;
        let mut values = properties.clone();
        // Commands that edit one property send the others back as they have received them.
        for (property, value) in values.iter_mut().filter(|(_, value)| *value == MASK) {
            let kept = stored.get(property);
            value.clone_from(kept.ok_or_else(|| AdminError::invalid(format!("`{property}` has no stored value")))?);
        }
        brokers.check(&values)?;
        *stored = values;
        Ok::<_, AdminError>(())
    };
    let all = engine.sources().change(replace).await?;
    Ok(answer::json(&document(&all, &name)?))
}

async fn delete(
    State(engine): State<Engine>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<StatusCode, AdminError> {
    let is_forced = is_set(&parameters, "force")?;
    let remove = |all: &mut SubscriptionsRow| {
        all.clusters.remove(&name).ok_or_else(|| unknown(&name))?;
        if !is_forced && all.subscriptions.values().any(|subscription| subscription.cluster == name) {
            return Err(AdminError::conflict(format!("`{name}` has subscriptions; `force` deletes them too")));
        }
        all.subscriptions.retain(|_, subscription| subscription.cluster != name);
        Ok(())
    };
    engine.sources().change(remove).await?;
    Ok(StatusCode::ACCEPTED)
}

fn is_set(parameters: &Parameters, name: &str) -> Result<bool, AdminError> {
    Ok(parameters.parse(name, str::parse::<bool>)?.unwrap_or(false))
}

fn document(all: &SubscriptionsRow, name: &str) -> Result<KafkaCluster, AdminError> {
    let row = all.clusters.get(name).ok_or_else(|| unknown(name))?;
    Ok(KafkaCluster {
        name: name.to_owned(),
        properties: report::masked(&row.properties),
        created_at: Time(Millis(row.created_at)),
        subscriptions: Vec::new(),
    })
}

fn unknown(name: &str) -> AdminError {
    AdminError::not_found(format!("The requested Kafka cluster '{name}' does not exist"))
}
