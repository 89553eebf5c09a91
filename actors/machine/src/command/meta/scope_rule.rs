//! Sets and removes the concurrency rules of scopes.

use abide_model::effect::Answer;
use abide_model::error::TOO_LARGE;
use abide_model::protocol::Failure;
use abide_model::scope_rule::{RULES_MAX, ScopeRuleChange, ScopeRuleCommand};
use abide_model::table::ScopeRules;
use abide_model::view::ReadError;

use crate::rule::refusal;
use crate::txn::Txn;

pub(super) fn carry_out(txn: &mut Txn<'_>, command: ScopeRuleCommand) -> Result<Answer, ReadError> {
    let mut row = txn.get::<ScopeRules>(&())?.unwrap_or_default();
    for ScopeRuleChange { mut rule, removes, expected } in command.changes {
        let (Ok(position) | Err(position)) = row.position(&rule.pattern);
        let old = row.get(&rule.pattern).is_some().then(|| row.rules.remove(position));
        let version = old.as_ref().map_or(0, |old| old.version);
        if expected.is_some_and(|expected| expected != version) {
            let found = if version == 0 { "does not exist".to_owned() } else { format!("has version {version}") };
            return Ok(refusal::conflict(format!("the rule `{}` {found}, so its precondition fails", rule.pattern)));
        }
        if !removes {
            let is_same = old.is_some_and(|old| old.concurrency == rule.concurrency && old.disabled == rule.disabled);
            rule.version = version.saturating_add(u32::from(!is_same));
            rule.modified_at = txn.now().0;
            row.rules.insert(position, rule);
        }
    }
    if row.rules.len() > RULES_MAX {
        let text = format!("a cluster has at most {RULES_MAX} rules");
        return Ok(Answer::Refused(Failure::coded(413, TOO_LARGE, text)));
    }
    txn.put::<ScopeRules>(&(), &row);
    Ok(Answer::Done)
}
