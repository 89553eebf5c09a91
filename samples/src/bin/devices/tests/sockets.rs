//! Tests the route and the simulator over real sockets.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use abide::prelude::*;
use abide::{Config, Running};
use futures_util::StreamExt as _;
use tokio::time::{sleep, timeout};

use super::{outbox, register, show};
use crate::device::Device;
use crate::pager::LogPager;
use crate::server;
use crate::simulator::{CheckOptions, Firmware, Nodes, check};

/// Ends a test that hangs.
const PATIENCE: Duration = Duration::from_secs(120);

async fn start(dir: &Path) -> Running {
    let mut config = Config { data: dir.join("data"), partitions: 1, ..Config::default() };
    [config.ingress.addr, config.admin.addr, config.peer.addr] = [SocketAddr::from((Ipv4Addr::LOCALHOST, 0)); 3];
    server(Arc::new(LogPager)).config(config).start().await.unwrap()
}

#[tokio::test]
async fn command_without_acknowledgement_survives_a_restart_and_is_applied_once() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    register(&node.client(), "berlin", &["a"]).await;
    for text in ["one", "two"] {
        node.client().object::<Device>("a").command(show(text)).await.unwrap();
    }
    let firmware = Firmware::new("a".into());
    let (mut socket, _) = tokio_tungstenite::connect_async(format!("ws://{}/sockets/a", node.ingress())).await.unwrap();
    let first = timeout(PATIENCE, socket.next()).await.unwrap().unwrap().unwrap();
    assert_eq!(first.to_text().unwrap(), r#"[0,{"show":"one"}]"#);
    firmware.receive(0, show("one"));
    node.stop().await;

    let node = start(dir.path()).await;
    let nodes = Nodes::new(&[node.ingress_url()]).unwrap();
    let drained = async {
        while !outbox(&node.client(), "a").await.is_empty() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        drained = timeout(PATIENCE, drained) => drained.unwrap(),
        never = firmware.run(&nodes) => match never {},
    }
    assert_eq!(*firmware.applied.borrow(), [show("one"), show("two")]);
    assert_eq!(firmware.repeats.get(), 1);

    let options = CheckOptions { count: 3, duration: Duration::ZERO, urls: vec![node.ingress_url()] };
    let audit = check(&options).await.unwrap();
    assert!(audit.is_clean() && audit.commands == 3, "{audit}");
    node.stop().await;
}
