//! Applies an order with an idempotency key once.
//!
//! | receipt | result |
//! |---|---|
//! | none, or before level 11 | the order is applied |
//! | known | nothing changes; the answer names the invocation of the first order |
//! | new | the order is applied; if it succeeds, the receipt is kept for a day |

use abide_model::command::Receipt;
use abide_model::effect::Answer;
use abide_model::id::InvocationId;
use abide_model::table::{Expiry, ExpiryKey, Receipts};
use abide_model::view::ReadError;

use super::{expiry, refusal};
use crate::history;
use crate::txn::Txn;

const KEPT_MS: u64 = 24 * 60 * 60 * 1_000;

pub(crate) fn once(
    txn: &mut Txn<'_>,
    receipt: Option<&Receipt>,
    order: impl FnOnce(&mut Txn<'_>) -> Result<Answer, ReadError>,
) -> Result<Answer, ReadError> {
    let Some(receipt) = receipt.filter(|_| txn.has_level(history::RECEIPTS)) else { return order(txn) };
    let (Some(key), Some(invocation)) = (InvocationId::from_bytes(&receipt.key), receipt.invocation()) else {
        return Ok(refusal::invalid("the receipt of the order is malformed"));
    };
    if let Some(first) = txn.get::<Receipts>(&key)?.and_then(|known| known.invocation()) {
        return Ok(Answer::Created(first));
    }
    let answer = order(txn)?;
    if !matches!(answer, Answer::Done | Answer::Created(_)) {
        return Ok(answer);
    }
    txn.insert::<Receipts>(&key, receipt);
    let due = txn.now().plus(KEPT_MS);
    expiry::set(txn, ExpiryKey { due, what: Expiry::Receipt(key) });
    Ok(Answer::Created(invocation))
}

#[cfg(test)]
mod tests {
    use abide_model::command::{Body, Control, FireTimers, Verb};
    use abide_model::effect::Effect;

    use super::*;
    use crate::testing::*;

    fn reserve(new: u128) -> Body {
        Body::Control(Control { receipt: Some(Box::new(Receipt::new(id(9), id(new)))), ..Control::default() })
    }

    fn created(new: u128) -> Effect {
        Effect::Answered { request: 1, answer: Answer::Created(id(new)) }
    }

    #[test]
    fn repeated_order_names_the_first_invocation_until_the_receipt_expires() {
        let mut world = World::new();
        assert!(world.apply_request(1, reserve(1)).contains(&created(1)));
        assert_eq!(world.changes_nothing(1, reserve(2)), [created(1)]);
        world.at(1_000 + KEPT_MS).apply(Body::FireTimers(FireTimers::default()));
        assert!(world.apply_request(1, reserve(3)).contains(&created(3)));
    }

    #[test]
    fn failed_order_and_older_level_store_no_receipt() {
        let mut world = World::new();
        let receipt = Some(Box::new(Receipt::new(id(9), id(2))));
        world.changes_nothing(1, Body::Control(Control { receipt, ..Control::new(id(1), Verb::Restart) }));
        world.machine.set_version(LEVEL_10);
        world.changes_nothing(1, reserve(1));
    }
}
