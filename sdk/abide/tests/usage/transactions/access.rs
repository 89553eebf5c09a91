//! Each part passes the checks of a single call.

use abide::client::{OutsideCaller, TransactionCall};
use abide::prelude::*;
use abide::testing::World;

use super::{HOLD, Purse, assert_part_fails, bank, first, last};
use crate::assert_fails;

#[object(authorize = Self::allows)]
struct Vault {
    owner: String,
}

#[handlers]
impl Vault {
    fn allows(&self, request: &AccessRequest) -> bool {
        request.caller() == Some(self.owner.as_str())
    }

    fn assign(&mut self, _cx: &mut Turn, owner: String) {
        self.owner = owner;
    }

    fn open(&mut self, cx: &mut Turn) -> Option<String> {
        cx.caller().map(str::to_owned)
    }

    #[handler(require = "auditor")]
    fn audit(&self, _cx: &Read) {}

    #[handler(key_rate = "1/m")]
    fn knock(&self, _cx: &Read) {}
}

/// Charges a purse, which has no checks, and opens the vault in the later part.
fn pay_and_open(client: &Client) -> TransactionCall<OutsideCaller, (i64, Option<String>)> {
    client.transaction((client.object::<Purse>(first()).add(-1), client.object::<Vault>(last()).open()))
}

async fn assign(world: &World, owner: &str) -> Client {
    world.client().object::<Vault>(last()).assign(owner.to_owned()).await.unwrap();
    world.client().acting_as(owner, &[]).unwrap()
}

#[abide::test(world = bank(), bind(Vault))]
async fn authorize_of_a_later_part_refuses_a_stranger(world: World) {
    let ada = assign(&world, "ada").await;
    let eve = world.client_as("eve", &[]);
    assert_part_fails(pay_and_open(&eve).await, 1, 403, "does not authorize");
    assert_part_fails(pay_and_open(&eve).send().await, 1, 403, "does not authorize");
    assert_eq!(pay_and_open(&ada).await.unwrap(), (-1, Some("ada".to_owned())));
}

#[abide::test(world = bank(), bind(Vault))]
async fn caller_that_loses_access_during_the_wait_changes_nothing(world: World) {
    let ada = assign(&world, "ada").await;
    world.client().object::<Purse>(first()).hold(HOLD).send().await.unwrap();
    let id = pay_and_open(&ada).send().await.unwrap().id;
    assign(&world, "bob").await;
    assert_fails(world.client().invocation(id).attach::<()>().await, "does not authorize");
    assert_eq!(world.state::<Purse>(&first()).balance, 0);
}

#[abide::test(world = bank(), bind(Vault))]
async fn stranger_with_the_same_key_or_id_gets_no_result_and_cannot_cancel(world: World) {
    let ada = assign(&world, "ada").await;
    let eve = world.client_as("eve", &[]);
    let id = pay_and_open(&ada).idempotency_key("t").send_after(HOLD).await.unwrap().id;
    assert_eq!(eve.invocation(id).cancel().await.unwrap_err().code(), 403);
    ada.invocation(id).attach::<()>().await.unwrap();
    for (owner, code) in [("ada", 403), ("eve", 410)] {
        assign(&world, owner).await;
        assert_eq!(eve.invocation(id).attach::<()>().await.unwrap_err().code(), 403);
        assert_eq!(pay_and_open(&eve).idempotency_key("t").await.unwrap_err().code(), code);
    }
}

#[abide::test(world = bank(), bind(Vault))]
async fn role_requirement_and_rate_apply_to_a_later_part(world: World) {
    let ada = assign(&world, "ada").await;
    let audit = |client: &Client| {
        client.transaction((client.object::<Purse>(first()).add(-1), client.object::<Vault>(last()).audit()))
    };
    assert_part_fails(audit(&ada).await, 1, 403, "`auditor`");
    assert_part_fails(audit(&ada).send().await, 1, 403, "`auditor`");
    assert_fails(audit(&world.client_as("ada", &["read", "auditor"])).await, "the role `invoke`");
    assert_eq!(audit(&ada.acting_as("ada", &["auditor"]).unwrap()).await, Ok((-1, ())));
    let knock = || ada.transaction((ada.object::<Purse>(first()).add(-1), ada.object::<Vault>(last()).knock()));
    assert_eq!(knock().await, Ok((-2, ())));
    assert!(matches!(knock().await.unwrap_err().as_call_error(), CallError::Overloaded { retry_after: Some(_), .. }));
}

#[abide::test(world = bank(), bind(Vault))]
async fn part_of_another_caller_never_runs_as_trusted(world: World) {
    let parts = (world.client().object::<Purse>("a").add(1), world.client_as("eve", &[]).object::<Vault>("b").open());
    assert_part_fails(world.client().transaction(parts).await, 1, 400, "another caller");
}
