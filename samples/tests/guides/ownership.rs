//! The guide on access by owner.

use abide::testing::World;

// ANCHOR: object
use abide::prelude::*;
use abide::{AccessOperation, RequestOrigin};

#[object(authorize = Self::allows)]
struct Ticket {
    owner: Option<String>,
    messages: Vec<String>,
}

impl Ticket {
    fn allows(&self, request: &AccessRequest) -> bool {
        let Some(caller) = request.caller() else { return false };
        match &self.owner {
            Some(owner) => owner == caller || request.has_claim("agent"),
            None => request.handler() == "open",
        }
    }
}
// ANCHOR_END: object

// ANCHOR: handlers
#[handlers]
impl Ticket {
    fn open(&mut self, cx: &mut Turn) {
        if self.owner.is_none() {
            self.owner = cx.caller().map(str::to_owned);
        }
    }

    #[handler(authorize = is_agent)]
    fn assign(&mut self, _cx: &mut Turn, owner: String) {
        self.owner = Some(owner);
    }

    fn reply(&mut self, cx: &mut Turn, text: String) {
        let author = match cx.origin() {
            RequestOrigin::Trusted => "assistant",
            _ if cx.has_claim("agent") => "agent",
            _ => "customer",
        };
        self.messages.push(format!("{author}: {text}"));
    }

    fn messages(&self, _cx: &Read) -> Vec<String> {
        self.messages.clone()
    }
}

fn is_agent(_: &Ticket, request: &AccessRequest) -> bool {
    request.has_claim("agent")
}
// ANCHOR_END: handlers

// ANCHOR: operation
#[workflow(authorize = Self::allows)]
struct Refund;

impl Refund {
    fn allows(&self, request: &AccessRequest) -> bool {
        // A key is `customer/order`.
        let customer = request.key().rsplit_once('/').map(|(customer, _)| customer);
        let is_own = customer.is_some() && customer == request.caller();
        request.has_claim("agent") || (is_own && request.operation() != AccessOperation::Signal)
    }
}
// ANCHOR_END: operation

#[handlers]
impl Refund {
    async fn run(&mut self, cx: &mut Flow) -> Result<bool, Terminal> {
        cx.signal::<bool>("approved").await
    }
}

// ANCHOR: test
#[abide::test(bind(Ticket))]
async fn ticket_refuses_a_stranger(world: World) {
    let ada = world.client_as("ada", &[]).object::<Ticket>("1");
    let bob = world.client_as("bob", &[]).object::<Ticket>("1");
    ada.open().await.unwrap();
    assert!(matches!(bob.messages().await, Err(CallError::Rejected { code: 403, .. })));

    let agent = world.client().acting_as("cy", &["agent"]).unwrap().object::<Ticket>("1");
    agent.reply("Hello".into()).await.unwrap();
    assert_eq!(ada.messages().await.unwrap(), ["agent: Hello"]);
}
// ANCHOR_END: test

#[abide::test(bind(Ticket))]
async fn assignment_needs_an_agent(world: World) {
    let ticket = |name: &str, claims: &[&str]| world.client_as(name, claims).object::<Ticket>("1");
    ticket("ada", &[]).open().await.unwrap();
    assert!(ticket("ada", &[]).assign("bob".into()).await.is_err());
    ticket("cy", &["agent"]).assign("bob".into()).await.unwrap();
    world.client().object::<Ticket>("1").reply("Hi".into()).await.unwrap();
    assert_eq!(ticket("bob", &[]).messages().await.unwrap(), ["assistant: Hi"]);
}

#[abide::test(bind(Refund))]
async fn customer_cannot_approve_a_refund(world: World) {
    let ada = world.client_as("ada", &[]);
    let id = ada.workflow::<Refund>("ada/1").run().send().await.unwrap().id;
    assert!(ada.invocation(id).signal("approved", &true).await.is_err());
    world.client_as("cy", &["agent"]).invocation(id).signal("approved", &false).await.unwrap();
    assert!(!ada.invocation(id).attach::<bool>().await.unwrap());
}
