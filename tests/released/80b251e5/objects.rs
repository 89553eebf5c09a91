//! Indexes, transactions, batches, owners and erasures.

use abide::prelude::*;
use abide::testing::World;
use abide::{IndexRequest, IndexValue, RequestOrigin};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, IndexValue)]
pub(crate) enum Tier {
    #[default]
    Basic,
    Gold,
}

#[derive(PartialEq, PartialOrd, Serialize, Deserialize, IndexValue)]
struct Cents(u64);

#[object(authorize = is_owner, index(by_tier(tier, balance), counted, public, require = "agent", authorize = has_caller))]
pub(crate) struct Account {
    tier: Tier,
    #[index]
    balance: i64,
    #[index(unique, public, authorize = is_own_login)]
    login: Option<String>,
}

fn is_owner(_: &Account, request: &AccessRequest) -> bool {
    request.caller() == Some(request.key())
}

fn is_agent(_: &Account, request: &AccessRequest) -> bool {
    request.has_claim("agent")
}

fn has_caller(request: &IndexRequest) -> bool {
    request.caller().is_some()
}

fn is_own_login(request: &IndexRequest) -> bool {
    request.is_caller("login")
}

#[handlers]
impl Account {
    fn add(&mut self, _cx: &mut Turn, amount: i64) -> Result<i64, Terminal> {
        self.balance += amount;
        if self.balance < 0 { Err(Terminal::new(402, "overdrawn")) } else { Ok(self.balance) }
    }

    fn register(&mut self, _cx: &mut Turn, login: String) {
        self.login = Some(login);
    }

    fn close(&mut self, cx: &mut Turn) {
        cx.delete();
    }

    #[handler(authorize = is_agent)]
    fn is_verified(&self, cx: &Read) -> bool {
        cx.origin() == RequestOrigin::Verified
    }
}

#[abide::test(bind(Account))]
async fn index_after_a_batch_returns_pages_and_counts(world: World) {
    let client = world.client();
    let add = |key: &str, amount| client.object::<Account>(key).add(amount);
    assert_eq!(client.batch(vec![add("a", 1), add("b", 2), add("c", 3)]).await, [Ok(1), Ok(2), Ok(3)]);

    let query = || Account::by_tier().eq(Tier::Basic).range(2i64..).descending().limit(1);
    let first = client.find(query()).await.unwrap();
    assert_eq!(first.hits[0].values, (Tier::Basic, 3));
    let second = client.find(query().after(first.next)).await.unwrap();
    assert_eq!(second.hits[0].key, "b");
    assert_eq!(client.count(Account::by_balance()).await.unwrap().count, 3);
}

#[abide::test(bind(Account))]
async fn transaction_with_a_failed_part_changes_nothing(world: World) {
    let client = world.client();
    let add = |key: &str, amount| client.object::<Account>(key).add(amount);
    assert_eq!(client.transaction((add("a", 1), add("b", 2))).await, Ok((1, 2)));
    let error = client.transaction((add("a", 5), add("b", -5))).await.unwrap_err();
    assert_eq!(error.part(), Some(1));
    assert_eq!(error.code(), 402);
    assert_eq!(world.state::<Account>("a").balance, 1);
}

#[abide::test(bind(Account))]
async fn unique_value_of_a_removed_object_becomes_free(world: World) {
    let client = world.client();
    let register = |key: &str| client.object::<Account>(key).register("ada".to_owned());
    register("a").await.unwrap();
    assert_eq!(register("b").await.unwrap_err().taken_field(), Some("login"));
    client.object::<Account>("a").close().await.unwrap();
    world.advance(crate::SECOND).await;
    register("b").await.unwrap();
    world.erase::<Account>("b").await.unwrap();
    world.advance(crate::SECOND).await;
    register("c").await.unwrap();
}

#[abide::test(bind(Account))]
async fn caller_without_access_gets_403(world: World) {
    let ada = world.client().acting_as("ada", &[]).unwrap();
    assert_eq!(ada.object::<Account>("ada").add(1).await, Ok(1));
    assert_eq!(ada.object::<Account>("bob").add(1).await.unwrap_err().code(), 403);
    assert_eq!(ada.object::<Account>("ada").is_verified().await.unwrap_err().code(), 403);
    assert_eq!(ada.count(Account::by_login().eq("ada")).await.unwrap().count, 0);
    assert_eq!(ada.count(Account::by_login().eq("bob")).await.unwrap_err().code(), 403);
    assert_eq!(ada.count(Account::by_tier()).await.unwrap_err().code(), 403);

    let sam = world.client().acting_as("sam", &["agent"]).unwrap();
    assert_eq!(sam.object::<Account>("sam").is_verified().await, Ok(true));
    assert_eq!(sam.count(Account::by_tier()).await.unwrap().count, 1);
}
