use abide_model::id::NodeId;
use abide_sdk::prelude::{Turn, handlers, object};

use super::*;
use crate::cluster::wire::NodeStatus;
use crate::headless::Headless;
use crate::request::InvokeRequest;

/// Has no `authorize` on this node.
#[object]
struct Tally {
    value: u32,
}

#[handlers]
impl Tally {
    fn add(&mut self, _cx: &mut Turn) {
        self.value += 1;
    }
}

#[tokio::test]
async fn stored_result_is_withheld_while_only_another_node_has_the_function() {
    let node = Headless::with(Registry::builder().bind::<Tally>().build());
    let engine = &node.engine;
    let trusted = || InvokeRequest { service: "Tally".into(), ..Headless::request("a", "add", "", Some("k")) };
    let requester = Requester::new(Some(&permission::vouched_identity("bob", &[])));
    let outside = || InvokeRequest { headers: requester.headers.clone(), ..trusted() };
    engine.call(trusted()).unwrap().1.await.unwrap().unwrap();
    engine.call(outside()).unwrap().1.await.unwrap().unwrap();

    let (_, repeated) = engine.call(outside()).unwrap();
    // The result of `repeated` arrives before this one, so the report below is fresh when the check reads it.
    engine.call(trusted()).unwrap().1.await.unwrap().unwrap();
    let names = vec![CodeName::Authorize { service: "Tally", handler: "add" }.hash()];
    engine.cluster().record_status(NodeId(9), NodeStatus { names, ..NodeStatus::default() });
    assert_eq!(repeated.await.unwrap(), Err(Refusal::OutcomeUnknown));
    engine.driver().stop();
}
