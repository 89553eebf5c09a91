//! Finds the offsets at which a new subscription starts.
//!
//! The offsets of a deleted subscription with the same id take precedence over these starts.

use abide_engine::engine::{Engine, SeekTarget};
use abide_model::subscription::{SourceId, SourceRow, SourceStart, SubscriptionRow, SubscriptionsRow};

use super::SubscribedTopic;
use crate::answer::AdminError;

const RESET: &str = "auto.offset.reset";

/// Returns a start for each partition of the topic. `default_group` applies without the property `group.id`.
pub(super) async fn starts(
    topic: SubscribedTopic<'_>,
    id: &str,
    default_group: Option<String>,
) -> Result<Vec<SourceStart>, AdminError> {
    let SubscribedTopic { engine, definitions, subscription } = topic;
    let named_group = definitions.properties_of(subscription).remove("group.id");
    let group = named_group.or(default_group);
    if let Some(group) = &group {
        check_unshared(definitions, subscription, group)?;
    }
    let mut rows = topic.locate(SeekTarget::Initial { group: group.clone() }).await?;
    let mut earlier = earlier_offsets(engine, id, subscription, &rows).await?;
    if let Some(last_known) = earlier.iter().rposition(Option::is_some) {
        // These partitions were added after the earlier subscription's last check, so all of their records are new.
        for (row, earlier) in rows.iter_mut().zip(&mut earlier).skip(last_known + 1) {
            row.position.offset = 0;
            *earlier = Some(0);
        }
        if let Some(group) = group {
            check_group(topic, &group, &earlier).await?;
        }
    } else if let Some(group) = group.filter(|_| !subscription.options.values.contains_key(RESET)) {
        check_coverage(topic, &group).await?;
    }
    Ok(rows.into_iter().map(|row| SourceStart { row, replaces: None }).collect())
}

/// The offsets of a shared group would be those of the other handler.
fn check_unshared(definitions: &SubscriptionsRow, new: &SubscriptionRow, group: &str) -> Result<(), AdminError> {
    for (id, other) in definitions.subscriptions.iter().filter(|(_, other)| other.source_uri() == new.source_uri()) {
        if definitions.properties_of(other).get("group.id").unwrap_or(id) == group {
            return Err(AdminError::conflict(format!(
                "{id} already reports its offsets of this topic to the consumer group `{group}`; give another `group.id`"
            )));
        }
    }
    Ok(())
}

/// Returns the offset that an earlier subscription has reached in each partition of the same topic.
async fn earlier_offsets(
    engine: &Engine,
    id: &str,
    subscription: &SubscriptionRow,
    rows: &[SourceRow],
) -> Result<Vec<Option<u64>>, AdminError> {
    let source = |partition| SourceId { subscription: id.to_owned(), topic: subscription.topic.clone(), partition };
    let sources: Vec<_> = (0..).take(rows.len()).map(source).collect();
    let stored = engine.sources().stored(sources.iter()).await;
    let mut offsets = Vec::new();
    for (source, row) in sources.iter().zip(rows) {
        let earlier = stored.get(source)?.filter(|earlier| earlier.topic_id == row.topic_id);
        offsets.push(earlier.map(|earlier| earlier.position.offset));
    }
    Ok(offsets)
}

/// Refuses a group that is ahead of the `earlier` offsets. Either another consumer has run the records in between, or a
/// restore or a seek wants them again, and only the operator knows which.
async fn check_group(topic: SubscribedTopic<'_>, group: &str, earlier: &[Option<u64>]) -> Result<(), AdminError> {
    let committed = group_offsets_or("earliest", topic, group).await?;
    let firsts = topic.locate(SeekTarget::Earliest).await?;
    for ((committed, first), earlier) in committed.iter().zip(&firsts).zip(earlier) {
        if earlier.is_some_and(|earlier| committed.position.offset > earlier.max(first.position.offset)) {
            return Err(AdminError::conflict(format!(
                "the consumer group `{group}` is ahead of a deleted subscription with this id; to start at the group's \
                 offsets, give `group.id={group}` and an unused id; to continue the deleted one, give another `group.id`"
            )));
        }
    }
    Ok(())
}

/// Refuses a group that lacks the offset of a partition with records. Any start there could skip or repeat records,
/// and a mistyped name looks like a new group.
async fn check_coverage(topic: SubscribedTopic<'_>, group: &str) -> Result<(), AdminError> {
    let earliest = group_offsets_or("earliest", topic, group).await?;
    let latest = group_offsets_or("latest", topic, group).await?;
    let mut missing = Vec::new();
    for (partition, (earliest, latest)) in earliest.iter().zip(&latest).enumerate() {
        missing.extend((earliest.position != latest.position).then(|| partition.to_string()));
    }
    if missing.is_empty() {
        return Ok(());
    }
    Err(AdminError::invalid(format!(
        "the consumer group `{group}` has no offsets to take over for the partitions {}; check the name, or choose \
         their start with the subscription's option `{RESET}=earliest` or `{RESET}=latest`",
        missing.join(", ")
    )))
}

/// Returns the offset of `group` in each partition, or the place `reset` if the group has none.
async fn group_offsets_or(reset: &str, topic: SubscribedTopic<'_>, group: &str) -> Result<Vec<SourceRow>, AdminError> {
    let mut asking = topic.subscription.clone();
    asking.options.values.insert(RESET.to_owned(), reset.to_owned());
    SubscribedTopic { subscription: &asking, ..topic }
        .locate(SeekTarget::Initial { group: Some(group.to_owned()) })
        .await
}
