//! Queries of outside callers.

use abide::prelude::*;
use abide::testing::World;
use abide::{IndexRequest, NoError};

use super::{found, keys_of};

#[object(authorize = is_owner, index(mine(customer, amount), public, authorize = is_own))]
#[derive(Debug)]
struct Invoice {
    #[index]
    customer: String,
    #[index(public, require = "agent", authorize = Self::is_small)]
    amount: u32,
}

fn is_owner(invoice: &Invoice, request: &AccessRequest) -> bool {
    request.caller() == Some(invoice.customer.as_str())
}

fn is_own(request: &IndexRequest) -> bool {
    request.has_claim("agent") || (request.is_caller("customer") && request.scope().is_none())
}

#[handlers]
impl Invoice {
    fn is_small(request: &IndexRequest) -> bool {
        request.value::<u32>("amount").expect("a bug") < 3
    }

    fn set(&mut self, _cx: &mut Turn, invoice: Invoice) {
        *self = invoice;
    }
}

async fn store(world: &World, key: &str, customer: &str, amount: u32) {
    world.client().object::<Invoice>(key).set(Invoice { customer: customer.into(), amount }).await.unwrap();
}

async fn store_all(world: &World) {
    for (key, customer, amount) in [("a1", "ada", 1), ("m2", "adam", 2), ("a3", "ada", 3), ("m4", "adam", 4)] {
        store(world, key, customer, amount).await;
    }
}

#[track_caller]
fn assert_rejected<T: std::fmt::Debug>(result: Result<T, CallError<NoError>>, expected: u16) {
    assert!(matches!(result, Err(CallError::Rejected { code, .. }) if code == expected), "{result:?}");
}

#[abide::test(bind(Invoice))]
async fn customer_pages_counts_and_watches_only_own_objects(world: World) {
    store_all(&world).await;
    let ada = world.client().acting_as("ada", &[]).unwrap();
    assert_eq!(found(&ada, Invoice::mine().eq("ada").limit(1)).await, ["a1", "a3"]);
    for query in [
        Invoice::mine().eq("adam").range(0..),
        Invoice::mine().range("ada"..),
        Invoice::mine().eq("ada").range(0..).scope("eu"),
    ] {
        assert_rejected(ada.find(query.clone()).await, 403);
        assert_rejected(ada.count(query.clone()).await, 403);
        // The agent's equal query is live, so its evaluation could be shared.
        let mut allowed = world.client_as("eve", &["agent"]).find(query.clone()).watch();
        allowed.next().await.unwrap().unwrap();
        let mut refused = ada.find(query).watch();
        assert_rejected(refused.next().await.unwrap(), 403);
        assert!(refused.next().await.is_none());
    }
    let mut own = ada.find(Invoice::mine().eq("ada")).watch();
    assert_eq!(keys_of(own.next().await.unwrap().unwrap()), ["a1", "a3"]);
    store(&world, "a1", "adam", 1).await;
    assert_eq!(keys_of(own.next().await.unwrap().unwrap()), ["a3"]);
}

#[abide::test(bind(Invoice))]
async fn cursor_of_a_stranger_reveals_no_other_object(world: World) {
    store_all(&world).await;
    let ada = world.client_as("ada", &[]);
    let cursor = world.client_as("adam", &[]).find(Invoice::mine().eq("adam").limit(1)).await.unwrap().next;
    assert_rejected(ada.find(Invoice::mine().eq("adam").after(cursor.clone())).await, 403);
    assert_rejected(ada.find(Invoice::mine().eq("ada").after(cursor)).await, 400);
    let of_all = world.client().find(Invoice::mine().limit(3)).await.unwrap().next;
    assert_rejected(ada.find(Invoice::mine().eq("ada").after(of_all)).await, 400);
}

#[abide::test(bind(Invoice))]
async fn outside_caller_needs_a_public_index_its_claim_and_its_function(world: World) {
    store_all(&world).await;
    let agent = world.client_as("eve", &["agent"]);
    assert_eq!(found(&world.client(), Invoice::by_customer().eq("ada")).await, ["a1", "a3"]);
    assert!(matches!(agent.find(Invoice::by_customer()).await, Err(CallError::NotFound { .. })));
    assert_rejected(world.client_as("ada", &[]).find(Invoice::by_amount().eq(1)).await, 403);
    assert_rejected(agent.find(Invoice::by_amount().eq(3)).await, 403);
    assert_rejected(agent.find(Invoice::by_amount()).await, 500);
    assert_eq!(found(&agent, Invoice::by_amount().eq(1)).await, ["a1"]);
}
