//! Turns a send into a [named timer](abide_model::timer).

use abide_model::command::{Access, Invoke};
use abide_model::limits::{NAME_BYTES_MAX, SCHEDULE_INPUT_BYTES_MAX, SCHEDULE_SPEC_BYTES_MAX};
use abide_model::protocol::{Failure, Header};
use abide_model::timer::{NAME_HEADER, TimerRule};

use crate::cluster_rules::ClusterRules;

/// The code of a timer that the cluster cannot store yet. Its sender waits, and tries again.
pub(crate) const UNAVAILABLE: u32 = 503;

/// Removes the header that names a timer, and returns its value. The SDK adds that header last.
pub(super) fn take_name(headers: &mut Vec<Header>) -> Option<String> {
    headers.pop_if(|header| header.key == NAME_HEADER).map(|header| header.value)
}

pub(super) fn set_name(invoke: &mut Invoke, name: String) -> Result<(), Failure> {
    if name.len() > NAME_BYTES_MAX {
        return Err(Failure::new(400, format!("the name of a timer has at most {NAME_BYTES_MAX} bytes")));
    }
    if invoke.idempotency_key.is_some() {
        return Err(Failure::new(400, format!("timer `{name}` cannot have an idempotency key: remove the key")));
    }
    if invoke.target.as_ref().is_none_or(|target| target.key.is_none() || target.access() == Access::Workflow) {
        let text = format!("timer `{name}` cannot call a service or start a workflow: use `send_after`");
        return Err(Failure::new(400, text));
    }
    invoke.is_timer = true;
    invoke.idempotency_key = Some(name);
    Ok(())
}

/// Gives a named timer its cron expression.
pub(super) fn set_rule(invoke: &mut Invoke, rule: Box<TimerRule>, cluster: &ClusterRules) -> Result<(), Failure> {
    let Some(name) = invoke.idempotency_key.as_ref().filter(|_| invoke.is_timer) else {
        return Err(Failure::new(400, "a timer with a cron expression needs a name, and cannot send a transaction"));
    };
    // The limit leaves room for the zone beside the longest expression.
    if rule.spec.len() > 2 * SCHEDULE_SPEC_BYTES_MAX {
        return Err(Failure::new(400, format!("the cron expression of timer `{name}` is too long")));
    }
    if rule.repeats && invoke.input.len() > SCHEDULE_INPUT_BYTES_MAX {
        let text = format!(
            "the argument of the repeating timer `{name}` has more than {SCHEDULE_INPUT_BYTES_MAX} bytes: keep the data \
             in the object's state"
        );
        return Err(Failure::new(413, text));
    }

    if cluster.has_timer_rules() {
        invoke.timer_rule = Some(rule);
    } else if rule.repeats {
        let text = format!(
            "the repeating timer `{name}` waits for the newest feature level: upgrade all nodes, and remove \
             `upgrade.hold_level`"
        );
        return Err(Failure::new(UNAVAILABLE, text));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use abide_model::level::{FeatureLevel, TIMER_RULES};

    use super::*;

    #[test]
    fn rule_below_its_level_is_omitted_and_a_repeating_timer_waits() {
        let stored = |level: u8, repeats| {
            let cluster = ClusterRules::default();
            cluster.set_level(FeatureLevel(level.into()));
            let mut invoke = Invoke { is_timer: true, idempotency_key: Some("night".into()), ..Invoke::default() };
            let result = set_rule(&mut invoke, Box::new(TimerRule { repeats, ..TimerRule::default() }), &cluster);
            result.map(|()| invoke.timer_rule.is_some()).map_err(|failure| failure.code)
        };
        assert_eq!([stored(TIMER_RULES, false), stored(TIMER_RULES, true)], [Ok(true); 2]);
        assert_eq!([stored(TIMER_RULES - 1, false), stored(TIMER_RULES - 1, true)], [Ok(false), Err(UNAVAILABLE)]);
    }
}
