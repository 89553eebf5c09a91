//! Sets or resets a cluster setting.
//!
//! | case | answer |
//! |---|---|
//! | a known name with a valid value | set |
//! | a known name without a value | reset to its default |
//! | the current value | done; nothing changes |
//! | an unknown name or an invalid value | 400 |

use abide_model::command::SetSetting;
use abide_model::effect::Answer;
use abide_model::quota;
use abide_model::setting::{
    IMPORTED_IDS, NODES_PLAIN, NODES_WINDOW, PARTITION_BUILDS, SETTINGS, SNAPSHOT_RETENTION, SNAPSHOT_WINDOW, Setting,
};
use abide_model::table::{SettingRow, Settings};
use abide_model::view::ReadError;

use crate::history;
use crate::rule::refusal;
use crate::txn::Txn;

pub(super) fn carry_out(txn: &mut Txn<'_>, command: SetSetting) -> Result<Answer, ReadError> {
    if txn.has_level(history::NAMED_QUOTAS) && quota::QuotaSubject::of_setting(&command.name).is_some() {
        return super::quota::carry_out(txn, command);
    }
    let internal = [&NODES_WINDOW, &NODES_PLAIN].into_iter().find(|setting| setting.name == command.name);
    let Some(setting) = Setting::named(&command.name).or(internal) else {
        let names: Vec<_> = SETTINGS.iter().map(|setting| setting.name).collect();
        let shown: String = command.name.chars().take(64).collect();
        return Ok(refusal::invalid(format!("there is no setting `{shown}`, only {}", names.join(", "))));
    };
    let is_too_new = (!txn.has_quotas() && quota::SETTINGS.contains(setting))
        || (!txn.has_level(history::SNAPSHOT_RETENTION) && *setting == SNAPSHOT_RETENTION)
        || (!txn.has_level(history::CONTINUOUS_BACKUP) && *setting == SNAPSHOT_WINDOW)
        || (!txn.has_level(history::IMPORTS) && *setting == IMPORTED_IDS)
        || (!txn.has_level(history::ACTIVE_BUILDS) && *setting == PARTITION_BUILDS);
    if is_too_new {
        let text = format!("`{}` can be set once all nodes are upgraded, and none holds the level", setting.name);
        return Ok(refusal::invalid(text));
    }
    let before = txn.get::<Settings>(&command.name)?;
    match (command.value, before) {
        (None, None) => {}
        (None, Some(_)) => txn.delete::<Settings>(&command.name),
        (Some(value), before) => {
            if let Some(fault) = setting.fault(&value) {
                return Ok(refusal::invalid(fault));
            }
            if before.is_none_or(|before| before.value != value) {
                txn.put::<Settings>(&command.name, &SettingRow { value, changed_at: txn.now().0 });
            }
        }
    }
    Ok(Answer::Done)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::meta::builders::*;
    use crate::testing::{LEVEL_8, LEVEL_13};

    #[test]
    fn quota_in_older_entry_is_refused() {
        let mut world = cluster(2);
        assert_eq!(submit(&mut world, set("mailbox_max", Some("50"))), Answer::Done);
        world.machine.set_version(LEVEL_8);
        assert_eq!(code(unchanged(&mut world, set("mailbox_max", Some("60")))), 400);
    }

    #[test]
    fn retention_in_older_entry_is_refused() {
        let mut world = cluster(2);
        assert_eq!(submit(&mut world, set("snapshot_retention", Some("900000"))), Answer::Done);
        world.machine.set_version(LEVEL_13);
        assert_eq!(code(unchanged(&mut world, set("snapshot_retention", None))), 400);
    }

    #[test]
    fn settings_are_set_and_lose_their_values() {
        let mut world = cluster(2);
        assert_eq!(unchanged(&mut world, set("log_level", None)), Answer::Done);
        assert_eq!(submit(&mut world, set("replication_factor", Some("5"))), Answer::Done);
        assert_eq!(submit(&mut world, set("log_level", Some("debug"))), Answer::Done);
        world.at(2000);
        assert_eq!(unchanged(&mut world, set("replication_factor", Some("5"))), Answer::Done);
        assert_eq!(submit(&mut world, set("log_level", Some("info"))), Answer::Done);
        let row = |value: &str, changed_at| SettingRow { value: value.into(), changed_at };
        let rows = [("log_level".into(), row("info", 2000)), ("replication_factor".into(), row("5", 1000))];
        assert_eq!(world.rows.all::<Settings>(), rows);
        assert_eq!(submit(&mut world, set("log_level", None)), Answer::Done);
        assert_eq!(world.rows.all::<Settings>(), rows[1..]);
    }

    #[test]
    fn invalid_setting_is_refused() {
        let mut world = cluster(2);
        for (name, value) in [
            ("", None),
            ("colour", Some("red")),
            ("replication_factor", Some("0")),
            ("replication_factor", Some("8")),
            ("replace_after", Some("ten minutes")),
            ("log_level", Some("loud")),
        ] {
            assert_eq!(code(unchanged(&mut world, set(name, value))), 400, "{name} {value:?}");
        }
    }
}
