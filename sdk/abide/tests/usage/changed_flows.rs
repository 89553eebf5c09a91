//! Flows in flight under builds whose handlers differ.

mod gates;
mod loans;
mod reads;
mod values;

use abide::prelude::InvocationId;
use abide::testing::World;
use serde::de::DeserializeOwned;

async fn go(world: &World, id: InvocationId) {
    world.client().invocation(id).signal("go", &()).await.unwrap();
    world.settle().await;
}

/// Returns the result of a flow, or the message of its failure.
async fn outcome<T: DeserializeOwned + 'static>(world: &World, id: InvocationId) -> Result<T, String> {
    world.client().invocation(id).attach().await.map_err(|error| error.to_string())
}
