//! Keys that make a busy object the last part.

use abide::client::last_part_key;
use abide::testing::World;

use super::{HOLD, Purse, bank, last, occupy_last};
use crate::SECOND;

/// Users store these keys, so a different result would lose their objects. Never change an expectation.
#[test]
fn last_part_key_is_the_same_in_every_release() {
    assert_eq!(last_part_key("fees"), "fees-152");
    assert_eq!(last_part_key("treasury"), "treasury-1005");
    assert_eq!(last_part_key("fees-1"), "fees-1-611");
    assert_eq!(last_part_key("café"), "café-1130");
    assert_eq!(last_part_key(""), "-882");
}

#[abide::test(world = bank())]
async fn object_with_a_last_part_key_stays_free_while_the_other_part_waits(world: World) {
    let client = world.client();
    let payer = client.object::<Purse>(last());
    let plain = client.object::<Purse>("fees");
    let late = client.object::<Purse>(last_part_key("fees"));

    // A read waits for a prepared part, so it sees the fee only if the transaction has taken that key first.
    for (fees, expected) in [(plain, 1), (late, 0)] {
        occupy_last(&client).await;
        client.transaction((fees.add(1), payer.add(-1))).send().await.unwrap();
        world.settle().await;
        assert_eq!(fees.balance().await, Ok(expected));

        world.advance(HOLD + SECOND).await;
        assert_eq!(fees.balance().await, Ok(1));
    }
}
