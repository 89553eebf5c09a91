//! Turns the differences between a stored value and its new encoding into findings.

use abide_sdk::host::{Loss, LossKind};

use super::FindingKind::{Hidden, Lost, Unchecked, Unknown};
use super::tally::{Item, Place, Tally};

const KEEP_NAME: &str = "if it was renamed, add `#[serde(alias = \"…\")]` with its old name; if its data is no longer \
    needed, accept this finding";

/// Like [`add_loss`], for state. `same_fields` have the same shape in both builds.
pub(super) fn add_state_loss(loss: &Loss, value: Place<'_>, item: Item<'_>, same_fields: &[String], tally: &mut Tally) {
    let subject = format!("{}{}", value.subject, loss.path);
    let field = subject.split(['.', '[']).next().unwrap_or_default();
    if same_fields.iter().any(|same| same == field) {
        add_loss_of_same_type(loss, value, item, tally);
    } else {
        add_loss(loss, value, item, tally);
    }
}

/// Like [`add_loss`], for a type without a known change. A build may store a value that its own decoder changes.
pub(super) fn add_loss_of_same_type(loss: &Loss, value: Place<'_>, item: Item<'_>, tally: &mut Tally) {
    if loss.kind != LossKind::Changed {
        return add_loss(loss, value, item, tally);
    }
    let place = Place { subject: &format!("{}{}", value.subject, loss.path), ..value };
    let message = "this value changes when it loads, and may do so in the running build too";
    tally.add(Unknown, place, item, message, "none, unless its type or decoder has changed");
}

/// Counts `item` for a loss within the value at `value`.
pub(super) fn add_loss(loss: &Loss, value: Place<'_>, item: Item<'_>, tally: &mut Tally) {
    let place = Place { subject: &format!("{}{}", value.subject, loss.path), ..value };
    let mut add = |kind, message, remedy| tally.add(kind, place, item, message, remedy);
    match loss.kind {
        LossKind::Hidden => add(Hidden, "the new code does not read this member; its value is kept", KEEP_NAME),
        LossKind::Unread => add(Lost, "the new code does not read this member, and does not keep it", KEEP_NAME),
        LossKind::Unwritten => add(
            Lost,
            "the new code reads this value but does not write it, so the next write drops it",
            "remove `skip_serializing`; if its data is no longer needed, accept this finding",
        ),
        LossKind::Replaced => {
            add(Lost, "the new code reads a fallback such as `#[serde(other)]` instead of this value", KEEP_NAME)
        }
        LossKind::Changed => add(
            Lost,
            "the new code encodes this value differently after it has read it",
            "keep the stored form; if both forms mean the same, accept this finding",
        ),
        // An unchanged type has such a member too, for example a `serde_json::Value` in a tagged enum.
        LossKind::Unchecked if item.unit == "flow" && !loss.path.is_empty() => add(
            Unknown,
            "the check cannot decide whether the new code reads this member",
            "if its type has changed, compare the two types yourself",
        ),
        LossKind::Unchecked => add(
            Unchecked,
            "the check cannot decide whether the new code reads all of this value",
            "derive `Serialize` if the type lacks it; or compare the two types yourself, and accept this finding",
        ),
        LossKind::Renamed => {}
    }
}
