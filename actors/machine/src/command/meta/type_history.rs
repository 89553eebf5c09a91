//! Replaces the history of a stored type.
//!
//! | row | answer |
//! |---|---|
//! | has the next version | stored |
//! | has another version | 409, because its node has compared its type with an outdated history |
//! | is too large | 400 |

use abide_model::command::RecordType;
use abide_model::effect::Answer;
use abide_model::table::{TypeHistories, TypeHistoryRow};
use abide_model::view::ReadError;

use crate::rule::refusal;
use crate::txn::Txn;

pub(super) fn record(txn: &mut Txn<'_>, command: &RecordType) -> Result<Answer, ReadError> {
    let RecordType { service, row } = command;
    if row.json.len() > TypeHistoryRow::JSON_BYTES_MAX {
        let limit = TypeHistoryRow::JSON_BYTES_MAX;
        return Ok(refusal::invalid(format!("the history of a type has at most {limit} bytes")));
    }
    let stored = txn.get::<TypeHistories>(service)?.map_or(0, |stored| stored.version);
    if row.version.checked_sub(1) != Some(stored) {
        return Ok(refusal::conflict("another node has changed the history of this type; try again"));
    }
    txn.put::<TypeHistories>(service, row);
    Ok(Answer::Done)
}

#[cfg(test)]
mod tests {
    use abide_model::command::MetaAction;

    use super::super::builders::{cluster, submit, unchanged};
    use super::*;

    #[test]
    fn history_needs_the_next_version_and_a_bounded_size() {
        let row = |version, bytes| TypeHistoryRow { version, json: vec![b' '; bytes].into() };
        let command = |row| MetaAction::RecordType(RecordType { service: "Cart".into(), row });
        let mut world = cluster(1);
        assert_eq!(submit(&mut world, command(row(1, 1))), Answer::Done);
        for (version, bytes, status) in [(1, 2, 409), (3, 2, 409), (2, TypeHistoryRow::JSON_BYTES_MAX + 1, 400)] {
            let answer = unchanged(&mut world, command(row(version, bytes)));
            assert!(matches!(&answer, Answer::Refused(failure) if failure.code == status), "{answer:?}");
        }
        assert_eq!(submit(&mut world, command(row(2, 2))), Answer::Done);
        assert_eq!(world.rows.all::<TypeHistories>(), [("Cart".to_owned(), row(2, 2))]);
    }
}
