//! Formats lists and durations for cluster messages.

use std::time::Duration;

use abide_engine::config::units::friendly;
use abide_model::id::PartitionId;

/// The maximum number of partitions named in a message.
const NAMED_MAX: usize = 8;

/// Formats partitions as `2 partitions (p0, p1)`.
pub(super) fn named(partitions: &[PartitionId]) -> String {
    let names: Vec<_> = partitions.iter().take(NAMED_MAX).map(ToString::to_string).collect();
    match partitions.len() {
        0 => "no partitions".to_owned(),
        1 => format!("partition {}", names[0]),
        all if all <= NAMED_MAX => format!("{all} partitions ({})", names.join(", ")),
        all => format!("{all} partitions ({} and {} more)", names.join(", "), all - NAMED_MAX),
    }
}

pub(super) fn short(names: &[String]) -> String {
    let shown = names.iter().take(NAMED_MAX).cloned().collect::<Vec<_>>().join(", ");
    if names.len() > NAMED_MAX { format!("{shown} and {} more", names.len() - NAMED_MAX) } else { shown }
}

/// Formats a duration in whole seconds.
pub(super) fn span(time: Duration) -> String {
    friendly(Duration::from_secs(time.as_secs()))
}
