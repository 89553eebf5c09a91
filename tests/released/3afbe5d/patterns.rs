//! Code that worked with this release and that its own tests do not cover.

use abide::prelude::*;
use abide::testing::World;
use serde_json::{Value, json};

#[service]
struct Supplier;

#[handlers]
impl Supplier {
    async fn refuse(&self, _cx: &mut Flow) -> Result<(), Value> {
        Err(json!({ "reason": "closed" }))
    }

    async fn fail(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("connect", || async { Err::<(), StepError>(std::io::Error::other("down").into()) }).await
    }
}

#[test]
fn json_value_as_handler_error_reaches_the_caller() {
    World::builder().bind::<Supplier>().run(async |world| {
        let error = world.client().service::<Supplier>().refuse().await.unwrap_err();
        assert!(matches!(&error, CallError::Domain(value) if value["reason"] == "closed"), "{error:?}");
    });
}

#[test]
fn invocation_details_old_names_have_the_values() {
    World::builder().bind::<Supplier>().run(async |world| {
        let sent = world.client().service::<Supplier>().fail().send().await.expect("the node accepts it");
        world.advance(Duration::from_secs(5)).await;
        let details = world.invocation(sent.id).expect("it has not ended");
        assert!(details.status == "backing-off" && "suspended" != details.status);
        assert!(details.failures > 0 && details.journal_len > 0, "{details:?}");
        assert_eq!((details.failures, details.journal_len), (details.retry_count, details.journal_size));
    });
}
