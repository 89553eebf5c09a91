//! The trace context of calls and sends, on a node without a collector.

use std::collections::BTreeMap;

use abide::prelude::*;
use abide::testing::World;

use crate::SECOND;

const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
const ROLES: [&str; 3] = ["called by the flow", "sent by the flow", "sent by the turn"];

#[object]
struct TraceRelay {
    /// The `traceparent` that each callee has received.
    received: BTreeMap<String, Option<String>>,
}

#[handlers]
impl TraceRelay {
    async fn in_flow(&self, cx: &mut Flow) -> Result<(), Terminal> {
        let relay = cx.object::<Self>("callee");
        relay.note("called by the flow".to_owned()).await?;
        relay.note("sent by the flow".to_owned()).send();
        // The flow suspends here, so a replay compares the calls above with its journal.
        cx.sleep(3_600 * SECOND).await?;
        Ok(relay.in_turn().await?)
    }

    fn in_turn(&mut self, cx: &mut Turn) {
        cx.object::<Self>("callee").note("sent by the turn".to_owned()).send();
    }

    fn note(&mut self, cx: &mut Turn, role: String) {
        let parent = cx.headers().iter().find(|header| header.key == "traceparent");
        self.received.insert(role, parent.map(|header| header.value.clone()));
    }

    fn received(&self, _cx: &Read) -> BTreeMap<String, Option<String>> {
        self.received.clone()
    }
}

#[abide::test(bind(TraceRelay))]
async fn traceparent_without_a_collector_reaches_all_callees(world: World) {
    let client = world.client();
    for parent in [Some(PARENT), None] {
        let mut request = client.object::<TraceRelay>("caller").in_flow();
        if let Some(parent) = parent {
            request = request.header("traceparent", parent);
        }
        request.send().await.unwrap();
        world.advance(7_200 * SECOND).await;

        let expected = BTreeMap::from(ROLES.map(|role| (role.to_owned(), parent.map(str::to_owned))));
        assert_eq!(client.object::<TraceRelay>("callee").received().await.unwrap(), expected);
    }
}
