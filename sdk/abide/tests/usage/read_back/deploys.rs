//! Values that one build writes and another build loads.

use abide::prelude::*;
use abide::testing::World;

use crate::SECOND;

mod old {
    use super::*;

    #[derive(Clone, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    pub(super) enum PayMethod {
        Card { number: u32 },
        Bank { number: u32 },
    }

    impl Default for PayMethod {
        fn default() -> Self {
            Self::Card { number: 0 }
        }
    }

    #[derive(Clone, Default, Serialize, Deserialize)]
    pub(super) struct Rewards {
        #[serde(default)]
        bonus: u32,
    }

    #[object]
    pub(super) struct Contract {
        #[index(public)]
        price: u32,
        method: PayMethod,
        bonus: u32,
        rewards: Rewards,
        points: u32,
    }

    #[handlers]
    impl Contract {
        pub(super) fn sign(&mut self, _cx: &mut Turn, price: u32) {
            self.price = price;
        }

        pub(super) async fn sign_in_flow(&mut self, cx: &mut Flow, price: u32) -> Result<(), Terminal> {
            self.price = price;
            cx.sleep(SECOND).await
        }

        pub(super) fn choose(&mut self, _cx: &mut Turn, method: PayMethod) {
            self.method = method;
        }

        pub(super) fn grant(&mut self, _cx: &mut Turn, bonus: u32) {
            self.bonus = bonus;
            self.rewards.bonus = bonus;
        }
    }

    #[object]
    pub(super) struct Article {
        edits: u32,
    }

    #[handlers]
    impl Article {
        pub(super) fn edit(&mut self, _cx: &mut Turn) {
            self.edits += 1;
        }
    }
}

/// Changes the default price, adds `is_verified`, stops writing the bonuses and flattens `edits`.
mod new {
    use super::*;

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    pub(super) enum PayMethod {
        Card { number: u32, is_verified: Option<bool> },
        Bank { number: u32, is_verified: Option<bool> },
    }

    #[derive(Clone, Default, Serialize, Deserialize)]
    pub(super) struct Rewards {
        #[serde(default, skip_serializing)]
        bonus: u32,
    }

    #[object(own_default)]
    pub(super) struct Contract {
        #[index(public)]
        pub(super) price: u32,
        pub(super) method: PayMethod,
        #[serde(skip_serializing)]
        bonus: u32,
        rewards: Rewards,
        points: u32,
    }

    impl Default for Contract {
        fn default() -> Self {
            let method = PayMethod::Card { number: 0, is_verified: None };
            Self { price: 1200, method, bonus: 0, rewards: Rewards::default(), points: 0 }
        }
    }

    impl Contract {
        fn take_bonuses(&mut self) -> u32 {
            self.points += std::mem::take(&mut self.bonus) + std::mem::take(&mut self.rewards.bonus);
            self.points
        }
    }

    #[handlers]
    impl Contract {
        pub(super) fn choose(&mut self, _cx: &mut Turn, method: PayMethod) {
            self.method = method;
        }

        pub(super) fn redeem(&mut self, _cx: &mut Turn) -> u32 {
            self.take_bonuses()
        }

        pub(super) async fn redeem_in_flow(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
            let points = self.take_bonuses();
            cx.sleep(60 * SECOND).await?;
            Ok(points)
        }
    }

    #[derive(Default, Serialize, Deserialize)]
    struct EditCount {
        edits: u32,
    }

    #[object]
    pub(super) struct Article {
        #[serde(flatten)]
        count: EditCount,
    }

    #[handlers]
    impl Article {
        pub(super) fn edit(&mut self, _cx: &mut Turn) -> u32 {
            self.count.edits += 1;
            self.count.edits
        }
    }
}

#[abide::test(bind(old::Contract))]
async fn assigned_default_is_indexed_and_survives_a_new_default(world: World) {
    let client = world.client();
    client.object::<old::Contract>("turn").sign(0).await.unwrap();
    client.object::<old::Contract>("flow").sign_in_flow(1).await.unwrap();
    for key in ["flow", "unchanged new key"] {
        client.object::<old::Contract>(key).sign_in_flow(0).await.unwrap();
    }
    assert_eq!(client.count(old::Contract::by_price().eq(0_u32)).await.unwrap().count, 2);
    world.deploy(World::builder().bind::<new::Contract>().accept_loss("Contract.bonus")).await;
    for key in ["turn", "flow"] {
        assert_eq!(world.state::<new::Contract>(key).price, 0, "{key}");
    }
}

/// Has no `price`, and a field that the other builds do not know.
#[object(name = "Contract")]
struct FaxedContract {
    fax: u32,
}

#[handlers]
impl FaxedContract {
    fn create(&mut self, _cx: &mut Turn) {
        self.fax = 1;
    }
}

#[abide::test(bind(FaxedContract))]
async fn assigned_default_beside_an_unknown_field_survives_a_new_default(world: World) {
    let client = world.client();
    for key in ["turn", "flow"] {
        client.object::<FaxedContract>(key).create().await.unwrap();
    }
    world.deploy(World::builder().bind::<old::Contract>().accept_loss("Contract.fax")).await;
    client.object::<old::Contract>("turn").sign(0).await.unwrap();
    client.object::<old::Contract>("flow").sign_in_flow(0).await.unwrap();
    world.deploy(World::builder().bind::<new::Contract>()).await;
    for key in ["turn", "flow"] {
        assert_eq!(world.state::<new::Contract>(key).price, 0, "{key}");
    }
}

#[abide::test(bind(old::Contract))]
async fn stored_value_of_a_skip_serializing_field_is_taken_once(world: World) {
    let client = world.client();
    for key in ["turn", "flow"] {
        client.object::<old::Contract>(key).grant(50).await.unwrap();
    }
    world.deploy(World::builder().bind::<new::Contract>().accept_loss("Contract.bonus")).await;
    for _ in 0..2 {
        assert_eq!(client.object::<new::Contract>("turn").redeem().await.unwrap(), 100);
        assert_eq!(client.object::<new::Contract>("flow").redeem_in_flow().await.unwrap(), 100);
        world.crash().await;
    }
}

#[abide::test(bind(new::Contract))]
async fn unknown_member_does_not_move_to_another_variant(world: World) {
    let client = world.client();
    let card = new::PayMethod::Card { number: 1, is_verified: Some(true) };
    for key in ["kept", "replaced"] {
        client.object::<new::Contract>(key).choose(card.clone()).await.unwrap();
    }
    world.deploy(World::builder().bind::<old::Contract>().accept_loss("Contract.method.is_verified")).await;
    client.object::<old::Contract>("kept").sign(1).await.unwrap();
    client.object::<old::Contract>("replaced").choose(old::PayMethod::Bank { number: 2 }).await.unwrap();
    world.deploy(World::builder().bind::<new::Contract>()).await;
    let bank = new::PayMethod::Bank { number: 2, is_verified: None };
    assert_eq!(world.state::<new::Contract>("kept").method, card);
    assert_eq!(world.state::<new::Contract>("replaced").method, bank);
}

#[abide::test(bind(old::Article))]
async fn flattened_field_loads_for_stored_and_new_keys(world: World) {
    let client = world.client();
    client.object::<old::Article>("stored").edit().await.unwrap();
    world.deploy(World::builder().bind::<new::Article>()).await;
    assert_eq!(client.object::<new::Article>("stored").edit().await.unwrap(), 2);
    assert_eq!(client.object::<new::Article>("new").edit().await.unwrap(), 1);
}
