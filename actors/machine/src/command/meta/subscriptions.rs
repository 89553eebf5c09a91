//! Replaces the definitions of the Kafka clusters and subscriptions.

use abide_model::effect::Answer;
use abide_model::subscription::{DEFINITION_BYTES_MAX, SUBSCRIPTIONS_MAX, SubscriptionsRow};
use abide_model::table::Subscriptions;
use abide_model::view::ReadError;
use prost::Message as _;

use crate::rule::refusal;
use crate::txn::Txn;

pub(super) fn replace(txn: &mut Txn<'_>, row: &SubscriptionsRow) -> Result<Answer, ReadError> {
    if row.subscriptions.len() > SUBSCRIPTIONS_MAX || row.encoded_len() > DEFINITION_BYTES_MAX {
        return Ok(refusal::invalid(format!(
            "a cluster has at most {SUBSCRIPTIONS_MAX} subscriptions, in {DEFINITION_BYTES_MAX} bytes of definitions"
        )));
    }
    let stored = txn.get::<Subscriptions>(&())?.map_or(0, |stored| stored.version);
    if row.version.checked_sub(1) != Some(stored) {
        return Ok(refusal::conflict("another order has changed the subscriptions; try again"));
    }
    txn.put::<Subscriptions>(&(), row);
    Ok(Answer::Done)
}

#[cfg(test)]
mod tests {
    use abide_model::command::MetaAction;

    use super::super::builders::{cluster, submit, unchanged};
    use super::*;

    #[test]
    fn definitions_need_the_next_version_and_a_bounded_size() {
        let command = |version, count: usize| {
            let subscriptions = (0..count).map(|number| (number.to_string(), Default::default())).collect();
            MetaAction::Subscriptions(Box::new(SubscriptionsRow { version, subscriptions, ..Default::default() }))
        };
        let mut world = cluster(1);
        assert_eq!(submit(&mut world, command(1, 1)), Answer::Done);
        for (version, count, status) in [(0, 0, 409), (1, 0, 409), (3, 0, 409), (2, SUBSCRIPTIONS_MAX + 1, 400)] {
            let answer = unchanged(&mut world, command(version, count));
            assert!(matches!(&answer, Answer::Refused(failure) if failure.code == status), "{answer:?}");
        }
        assert_eq!(submit(&mut world, command(2, SUBSCRIPTIONS_MAX)), Answer::Done);
    }
}
