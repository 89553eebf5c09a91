//! Sets or removes the quota of a token or service.

use abide_model::command::SetSetting;
use abide_model::effect::Answer;
use abide_model::quota::{QUOTAS_MAX, QuotaLimits, QuotaSubject};
use abide_model::table::{SettingRow, Settings, Table};
use abide_model::view::ReadError;

use crate::rule::refusal;
use crate::txn::Txn;

pub(super) fn carry_out(txn: &mut Txn<'_>, command: SetSetting) -> Result<Answer, ReadError> {
    let exists = txn.get::<Settings>(&command.name)?.is_some();
    match command.value {
        None if exists => txn.delete::<Settings>(&command.name),
        None => {}
        Some(value) if QuotaLimits::decode(&value).is_none() => return Ok(refusal::invalid("the quota is malformed")),
        Some(_) if !exists && count(txn)? >= QUOTAS_MAX => {
            return Ok(refusal::conflict(format!("a cluster has at most {QUOTAS_MAX} quotas; remove one first")));
        }
        Some(value) => txn.put::<Settings>(&command.name, &SettingRow { value, changed_at: txn.now().0 }),
    }
    Ok(Answer::Done)
}

fn count(txn: &Txn<'_>) -> Result<usize, ReadError> {
    let (from, to) = Settings::whole();
    Ok(txn.keys::<Settings>(&from, &to)?.iter().filter(|name| QuotaSubject::of_setting(name).is_some()).count())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::meta::builders::*;
    use crate::testing::LEVEL_10;

    #[test]
    fn quota_in_older_entry_or_malformed_is_refused() {
        let mut world = cluster(2);
        for (name, value) in [("quota/token/ci", "0 0"), ("quota/token/ci", "5"), ("quota/node/n1", "5 0")] {
            assert_eq!(code(unchanged(&mut world, set(name, Some(value)))), 400, "{name} {value}");
        }
        world.machine.set_version(LEVEL_10);
        assert_eq!(code(unchanged(&mut world, set("quota/token/ci", Some("5 0")))), 400);
    }

    #[test]
    fn quotas_at_their_maximum_can_change_but_not_grow() {
        let mut world = cluster(2);
        for number in 0..QUOTAS_MAX {
            let row = SettingRow { value: "1 0".into(), changed_at: 0 };
            world.rows.put::<Settings>(&format!("quota/token/{number}"), &row);
        }
        assert!(matches!(unchanged(&mut world, set("quota/service/S", Some("0 9"))), Answer::Refused(_)));
        assert_eq!(submit(&mut world, set("quota/token/0", Some("2 0"))), Answer::Done);
        assert_eq!(submit(&mut world, set("quota/token/0", None)), Answer::Done);
        assert_eq!(submit(&mut world, set("quota/service/S", Some("0 9"))), Answer::Done);
    }
}
