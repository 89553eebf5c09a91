//! Describes subscriptions with their progress, and lists their problems.

use std::collections::BTreeMap;

use abide_api::{
    KafkaSubscription, Millis, ProblemKind, ProblemRow, Severity, SubscriptionStatus, Time, TopicPartition,
};
use abide_engine::engine::{Engine, StoredSources};
use abide_model::subscription::{
    ClientProperties, SECRET_PROPERTIES, SourceRow, SourceStatus, StoredProperties, SubscriptionRow,
};

/// Replaces a secret, as in Restate's responses.
pub(super) const MASK: &str = "***";
/// More unread records are a problem.
const LAG_MAX: u64 = 10_000;

pub(super) fn masked(properties: &StoredProperties) -> ClientProperties {
    let mut values = properties.values.clone();
    for name in SECRET_PROPERTIES {
        values.entry(name.to_owned()).and_modify(|value| MASK.clone_into(value));
    }
    values
}

pub(super) async fn documents(engine: &Engine, all: &BTreeMap<String, SubscriptionRow>) -> Vec<KafkaSubscription> {
    let sources: Vec<_> = all.iter().flat_map(|(id, row)| row.sources(id)).map(|(source, _)| source).collect();
    let stored = engine.sources().stored(sources.iter()).await;
    all.iter().map(|(id, row)| document(id, row, &stored)).collect()
}

fn document(id: &str, subscription: &SubscriptionRow, stored: &StoredSources) -> KafkaSubscription {
    let partitions: Vec<_> = subscription
        .sources(id)
        .map(|(source, start)| {
            let known = stored.get(&source).map(|row| progress(subscription, &start.current(row)));
            TopicPartition { partition: source.partition, ..known.unwrap_or_default() }
        })
        .collect();
    let worst = partitions.iter().max_by_key(|partition| (partition.status, partition.last_error_at));
    let worst = worst.cloned().unwrap_or_default();
    KafkaSubscription {
        id: id.to_owned(),
        source: subscription.source_uri(),
        sink: subscription.sink_uri(),
        options: masked(&subscription.options),
        paused: subscription.paused,
        status: worst.status,
        lag: partitions.iter().map(|partition| partition.lag).sum(),
        last_error: worst.last_error,
        last_error_at: worst.last_error_at,
        partitions,
    }
}

fn progress(subscription: &SubscriptionRow, row: &SourceRow) -> TopicPartition {
    let has_error = !row.error.is_empty();
    TopicPartition {
        status: match row.status() {
            SourceStatus::Stopped => SubscriptionStatus::Stopped,
            _ if subscription.paused => SubscriptionStatus::Paused,
            SourceStatus::Reading => SubscriptionStatus::Reading,
            SourceStatus::Waiting => SubscriptionStatus::Waiting,
            SourceStatus::Failing => SubscriptionStatus::Failing,
        },
        offset: Some(row.position.offset),
        lag: row.lag(),
        last_error: has_error.then(|| row.error.clone()),
        last_error_at: has_error.then_some(Time(Millis(row.error_at))),
        ..TopicPartition::default()
    }
}

/// Returns the rows for `/now`. It needs no quorum of the meta group.
pub(crate) async fn problems(engine: &Engine) -> Vec<ProblemRow> {
    let wanted = engine.cluster().wanted();
    let all = &wanted.subscriptions.subscriptions;
    let documents = documents(engine, all).await;
    documents.into_iter().zip(all.values()).filter_map(|(document, row)| problem(document, row)).collect()
}

fn problem(subscription: KafkaSubscription, row: &SubscriptionRow) -> Option<ProblemRow> {
    let KafkaSubscription { id, source, status, lag, last_error, last_error_at, .. } = subscription;
    let error = last_error.unwrap_or_default();
    let lag_severity = if lag > LAG_MAX { Severity::Warning } else { Severity::Note };
    let (severity, detail, state, verb) = match status {
        SubscriptionStatus::Stopped => (Severity::Bad, "halted", format!("has stopped: {error}"), "describe"),
        SubscriptionStatus::Failing => (Severity::Bad, "halted", format!("fails: {error}"), "describe"),
        SubscriptionStatus::Waiting => (Severity::Warning, "behind", format!("waits: {error}"), "describe"),
        SubscriptionStatus::Paused => (lag_severity, "behind", "is paused".to_owned(), "resume"),
        SubscriptionStatus::Reading if lag > LAG_MAX => (lag_severity, "behind", "is behind".to_owned(), "describe"),
        // Other rows report a partition that does not respond.
        SubscriptionStatus::Reading | SubscriptionStatus::Unknown => return None,
    };
    Some(ProblemRow {
        kind: ProblemKind::Subscription,
        severity,
        detail: Some(detail.to_owned()),
        subject: Some(id.clone()),
        name: format!("{}/{}", row.service, row.handler),
        cause: format!("the subscription to {source} {state}"),
        count: lag,
        since: last_error_at.filter(|_| status >= SubscriptionStatus::Waiting),
        action: Some(format!("abide subscriptions {verb} {id}")),
        service: Some(row.service.clone()),
        handler: Some(row.handler.clone()),
        ..ProblemRow::default()
    })
}
