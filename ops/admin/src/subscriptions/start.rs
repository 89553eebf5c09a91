//! Finds the offsets at which a new subscription starts.
//!
//! The offsets of a deleted subscription with the same id take precedence over these starts.

use abide_engine::engine::{Engine, SeekTarget};
use abide_model::subscription::{SourceId, SourceRow, SourceStart, SubscriptionRow, SubscriptionsRow};

use super::locate;
use crate::answer::AdminError;

/// Returns a start for each partition of the topic. `default_group` applies without the property `group.id`.
pub(super) async fn starts(
    engine: &Engine,
    definitions: &SubscriptionsRow,
    id: &str,
    subscription: &SubscriptionRow,
    default_group: Option<String>,
) -> Result<Vec<SourceStart>, AdminError> {
    let mut properties = definitions.properties_of(subscription);
    let names_start = properties.contains_key("group.id") || properties.contains_key("auto.offset.reset");
    let group = properties.remove("group.id").or(default_group);
    let mut rows = locate(engine, definitions, subscription, SeekTarget::Initial { group: group.clone() }).await?;
    let earlier = earlier_offsets(engine, id, subscription, &rows).await?;
    if let Some(last_known) = earlier.iter().rposition(Option::is_some) {
        if let Some(group) = group {
            check_group(engine, definitions, subscription, group, &earlier).await?;
        }
        // These partitions were added after the earlier subscription's last check, so all of their records are new.
        for row in rows.iter_mut().skip(last_known + 1) {
            row.position.offset = 0;
        }
    } else if let Some(group) = group.filter(|_| !names_start) {
        check_handover(engine, definitions, subscription, group, &rows).await?;
    }
    Ok(rows.into_iter().map(|row| SourceStart { row, replaces: None }).collect())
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
async fn check_group(
    engine: &Engine,
    definitions: &SubscriptionsRow,
    subscription: &SubscriptionRow,
    group: String,
    earlier: &[Option<u64>],
) -> Result<(), AdminError> {
    let committed = committed_or_first(engine, definitions, subscription, &group).await?;
    let firsts = locate(engine, definitions, subscription, SeekTarget::Earliest).await?;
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

/// Refuses an id whose group has no offsets. The id is probably mistyped, and the `starts` would skip records.
async fn check_handover(
    engine: &Engine,
    definitions: &SubscriptionsRow,
    subscription: &SubscriptionRow,
    group: String,
    starts: &[SourceRow],
) -> Result<(), AdminError> {
    let offsets = |rows: &[SourceRow]| rows.iter().map(|row| row.position.offset).collect::<Vec<_>>();
    let committed = offsets(&committed_or_first(engine, definitions, subscription, &group).await?);
    let firsts = offsets(&locate(engine, definitions, subscription, SeekTarget::Earliest).await?);
    if committed == firsts && offsets(starts) != firsts {
        return Err(AdminError::invalid(format!(
            "the consumer group `{group}` has no offsets to take over; check the id, or choose the start with \
             `auto.offset.reset=earliest` or `auto.offset.reset=latest`"
        )));
    }
    Ok(())
}

/// Returns the offset of `group` in each partition, or the partition's first offset if the group has none.
async fn committed_or_first(
    engine: &Engine,
    definitions: &SubscriptionsRow,
    subscription: &SubscriptionRow,
    group: &str,
) -> Result<Vec<SourceRow>, AdminError> {
    let mut asking = subscription.clone();
    asking.options.values.insert("auto.offset.reset".to_owned(), "earliest".to_owned());
    locate(engine, definitions, &asking, SeekTarget::Initial { group: Some(group.to_owned()) }).await
}
