use abide_model::codec::LEVEL_12;
use abide_model::error::BUILD_TOO_OLD;
use abide_model::id::NodeId;
use abide_sdk::prelude::{AccessRequest, Turn, handlers, object};

use super::*;
use crate::cluster::wire::NodeStatus;
use crate::headless::Headless;
use crate::request::InvokeRequest;

#[object(authorize = Self::allows)]
struct Counter {
    value: u32,
}

#[handlers]
impl Counter {
    fn allows(&self, request: &AccessRequest) -> bool {
        request.caller().is_some()
    }

    fn add(&mut self, _cx: &mut Turn) {
        self.value += 1;
    }
}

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

#[tokio::test]
async fn outside_requests_below_level_13_are_refused_with_the_cause() {
    let node = Headless::with(Registry::builder().bind::<Counter>().build());
    let engine = &node.engine;
    let trusted = || Headless::request("a", "add", "", None);
    let requester = Requester::new(Some(&permission::vouched_identity("ada", &[])));
    let outside = || InvokeRequest { headers: requester.headers.clone(), ..trusted() };
    engine.call(trusted()).unwrap().1.await.unwrap().unwrap();
    let id = engine.send(outside()).await.unwrap().invocation;
    let target = engine.inspection().target(id).await.unwrap().unwrap();

    node.host.handle().format().set_features(LEVEL_12.into());
    assert_eq!(engine.call(outside()).unwrap_err().code(), BUILD_TOO_OLD);
    assert_eq!(engine.send(outside()).await.unwrap_err().code(), BUILD_TOO_OLD);
    assert_eq!(engine.authorizer().output(id, &target, &requester).await.unwrap_err().code(), BUILD_TOO_OLD);
    engine.send(trusted()).await.unwrap();
    engine.driver().stop();
}
