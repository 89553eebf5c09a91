//! Records verified callers in rows, for operators and for the quotas of tokens.

use abide_model::authorization::ResultOwner;
use abide_model::command::Invoke;
use abide_model::protocol::caller;
use abide_model::table::{InvocationRow, ObjectRow};

use crate::history;
use crate::txn::Txn;

/// Returns the caller's name, or an empty string if rows record none.
pub(crate) fn of<'a>(txn: &Txn<'_>, invoke: &'a Invoke) -> &'a str {
    caller::name(&invoke.headers).filter(|_| txn.has_level(history::CALLERS)).unwrap_or_default()
}

/// Attributes changed state to the caller `name`. A change without a caller keeps the attribution.
pub(crate) fn attribute(row: &mut ObjectRow, name: &str) {
    if !name.is_empty() {
        row.caller_hash = caller::hash(name);
    }
}

/// Records the owner that an append reports. A result stays private, because a replay skips the steps that read the
/// caller.
pub(crate) fn update_owner(row: &mut InvocationRow, reported: Option<Box<ResultOwner>>) {
    match (&mut row.owner, reported) {
        (Some(known), reported) => {
            if let Some(private) = reported.as_ref().filter(|owner| owner.is_private) {
                known.make_private(private.allows_tokens);
            }
            if let Some(reported) = reported.as_ref().filter(|_| known.lives.is_empty()) {
                known.lives.clone_from(&reported.lives);
                known.needs_life = known.lives.is_empty() && (known.needs_life || reported.needs_life);
                known.has_seen_state |= reported.has_seen_state;
            }
            known.has_freed_key |= reported.as_ref().is_some_and(|owner| owner.has_freed_key);
            known.has_no_effects &= reported.is_some_and(|owner| owner.has_no_effects);
        }
        (unknown, reported) => *unknown = reported,
    }
}

#[cfg(test)]
mod tests {
    use abide_model::command::Body;

    use super::*;
    use crate::testing::*;

    fn by(name: &str, mut invoke: Invoke) -> Invoke {
        caller::add(&mut invoke.headers, name, None);
        invoke
    }

    #[test]
    fn turn_records_its_caller_from_level_11() {
        for (level, name, hash) in [(LEVEL_10, "", 0), (LEVEL_11, "ann", caller::hash("ann"))] {
            let mut world = World::new();
            world.machine.set_version(level);
            let request = by("ann", keyed(1, turn_on("k")));
            world.apply(Body::Turn(record(id(1), Some(request), version(0, 0), vec![set("a", "1")])));
            world.apply(Body::Turn(direct(2, world.object().version(), vec![set("a", "2")])));
            assert_eq!((world.completion(id(1)).caller.as_str(), world.object().caller_hash), (name, hash));
        }
    }

    #[test]
    fn flow_owns_state_only_after_changing_it() {
        let mut world = World::new();
        world.apply(invoked(by("ann", keyed(1, flow_on("k")))));
        world.append(id(1), vec![set_state("a", "1"), output("1"), end()]);
        world.apply(invoked(by("bob", keyed(2, flow_on("k")))));
        world.append(id(2), vec![output("1"), end()]);
        assert_eq!((world.completion(id(2)).caller.as_str(), world.object().caller_hash), ("bob", caller::hash("ann")));
    }
}
