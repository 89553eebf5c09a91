//! An awakeable stays open after a body that its flow could not read.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use abide::prelude::*;
use abide::testing::World;
use abide::{Config, Server};
use abide_model::protocol::SIGNAL_CANCEL;

use crate::{SECOND, assert_fails};

#[object]
struct Payment {
    hooks: Vec<String>,
}

#[handlers]
impl Payment {
    async fn collect(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        let ((first, amount), (second, ping)) = (cx.awakeable::<u32>(), cx.awakeable::<()>());
        self.hooks = vec![first.to_string(), second.to_string()];
        ping.await?;
        amount.await
    }

    fn hooks(&self, _cx: &Read) -> Vec<String> {
        self.hooks.clone()
    }
}

#[abide::test(bind(Payment))]
async fn suspended_flow_refuses_a_value_of_another_type(world: World) {
    let client = world.client();
    let sent = client.object::<Payment>("a").collect().send().await.unwrap();
    world.advance(600 * SECOND).await;
    world.crash().await;
    let hook = |index: usize| client.awakeable(world.state::<Payment>("a").hooks[index].parse().unwrap());
    assert_fails(hook(0).resolve(&"seven").await, "expected u32");
    hook(0).resolve(&7).await.unwrap();
    hook(1).resolve(&()).await.unwrap();
    assert_eq!(client.invocation(sent.id).attach::<u32>().await.unwrap(), 7);
}

#[abide::test(bind(Payment))]
async fn repeated_webhook_succeeds_after_its_flow_is_gone(world: World) {
    world.client().object::<Payment>("a").collect().send().await.unwrap();
    world.advance(SECOND).await;
    for client in [world.client(), world.client(), world.client_as("bank", &["invoke"])] {
        for hook in world.state::<Payment>("a").hooks {
            client.awakeable(hook.parse().unwrap()).resolve(&7).await.unwrap();
        }
        world.advance(48 * 3_600 * SECOND).await;
    }
}

/// Completes the ids that its clients send.
#[service]
struct HookRelay;

#[handlers]
impl HookRelay {
    async fn resolve(&self, cx: &mut Flow, hook: String) -> Result<(), Terminal> {
        cx.resolve_awakeable(hook.parse().unwrap(), &())
    }
}

#[abide::test(bind(Payment, HookRelay))]
async fn id_with_the_number_of_a_cancellation_cancels_nothing(world: World) {
    let client = world.client();
    let sent = client.object::<Payment>("a").collect().send().await.unwrap();
    world.advance(SECOND).await;

    let forged = AwakeableId { invocation: sent.id, token: None, signal: SIGNAL_CANCEL };
    client.service::<HookRelay>().resolve(forged.to_string()).await.unwrap();
    client.awakeable(forged).resolve(&()).await.unwrap();
    client.awakeable(forged).reject("stop").await.unwrap();
    world.advance(SECOND).await;

    let [amount, ping]: [String; 2] = world.state::<Payment>("a").hooks.try_into().unwrap();
    client.awakeable(amount.parse().unwrap()).resolve(&7).await.unwrap();
    client.awakeable(ping.parse().unwrap()).resolve(&()).await.unwrap();
    assert_eq!(client.invocation(sent.id).attach::<u32>().await.unwrap(), 7);
}

fn resolve(ingress: SocketAddr, id: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(ingress).unwrap();
    let headers = format!("host: {ingress}\r\nconnection: close\r\ncontent-length: {}", body.len());
    write!(stream, "POST /restate/awakeables/{id}/resolve HTTP/1.1\r\n{headers}\r\n\r\n{body}").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

pub(crate) fn config(folder: &tempfile::TempDir) -> Config {
    let mut config = Config { data: folder.path().join("data"), partitions: 1, ..Config::default() };
    [config.ingress.addr, config.admin.addr, config.peer.addr] = [SocketAddr::from(([127, 0, 0, 1], 0)); 3];
    config
}

#[tokio::test]
async fn unreadable_body_gets_400_and_leaves_the_awakeable_open() {
    let folder = tempfile::tempdir().unwrap();
    let node = Server::builder().bind::<Payment>().config(config(&folder)).start().await.unwrap();
    let payment = node.client().object::<Payment>("a");
    let sent = payment.collect().send().await.unwrap();
    let [amount, ping]: [String; 2] = loop {
        match payment.hooks().await.unwrap().try_into() {
            Ok(hooks) => break hooks,
            Err(_) => tokio::time::sleep(SECOND / 100).await,
        }
    };
    let without_token = AwakeableId { token: None, ..amount.parse().unwrap() }.to_string();
    for (id, body, status, text) in [
        (&amount, "amount=7", 400, "not JSON"),
        (&amount, "{}", 400, "expected u32"),
        (&amount, "", 400, "expected u32"),
        (&without_token, "{}", 202, ""),
        (&amount, "\u{feff}7", 202, ""),
        (&ping, "status=ok", 202, ""),
    ] {
        let response = resolve(node.ingress(), id, body);
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(text), "{body}: {response}");
    }
    assert_eq!(node.client().invocation(sent.id).attach::<u32>().await.unwrap(), 7);
    node.stop().await;
}
