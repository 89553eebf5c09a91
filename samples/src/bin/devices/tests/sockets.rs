//! Tests the route and the simulator over real sockets.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use abide::prelude::*;
use abide::{Config, Running};
use futures_util::StreamExt as _;
use tokio::time::{sleep, timeout};
use tokio_tungstenite::tungstenite;

use super::{oldest_number, outbox, register, show};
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

async fn send(node: &Running, texts: &[&str]) {
    for text in texts {
        node.client().object::<Device>("a").command(show(text)).await.unwrap();
    }
}

/// Runs the device until it has acknowledged all commands.
async fn drain(node: &Running, firmware: &Firmware) {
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
}

fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        if entry.path().is_dir() {
            copy_folder(&entry.path(), &to.join(entry.file_name()));
        } else {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

#[tokio::test]
async fn unregistered_device_is_refused_before_the_upgrade() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let refusal = tokio_tungstenite::connect_async(format!("ws://{}/sockets/a", node.ingress())).await.unwrap_err();
    assert!(matches!(&refusal, tungstenite::Error::Http(response) if response.status() == 404), "{refusal}");
    node.stop().await;
}

#[tokio::test]
async fn device_with_an_older_or_a_new_outbox_applies_each_command_once() {
    let dir = tempfile::tempdir().unwrap();
    let [original, backup, empty] = ["original", "backup", "empty"].map(|name| dir.path().join(name));
    let node = start(&original).await;
    register(&node.client(), "berlin", &["a"]).await;
    send(&node, &["one"]).await;
    node.stop().await;
    copy_folder(&original, &backup);

    // The backup still holds "one", and its outbox grows past the device's position before the device connects.
    let firmware = Firmware::new("a".into());
    for (folder, texts) in [(original, &["two"][..]), (backup, &["three", "four"]), (empty, &["five"])] {
        let node = start(&folder).await;
        register(&node.client(), "berlin", &["a"]).await;
        send(&node, texts).await;
        drain(&node, &firmware).await;
        node.stop().await;
    }
    assert_eq!(*firmware.applied.borrow(), ["one", "two", "three", "four", "five"].map(show));
}

#[tokio::test]
async fn command_without_acknowledgement_survives_a_restart_and_is_applied_once() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    register(&node.client(), "berlin", &["a"]).await;
    send(&node, &["one", "two"]).await;
    let firmware = Firmware::new("a".into());
    let (mut socket, _) = tokio_tungstenite::connect_async(format!("ws://{}/sockets/a", node.ingress())).await.unwrap();
    let first = timeout(PATIENCE, socket.next()).await.unwrap().unwrap().unwrap();
    let number = oldest_number(&node.client(), "a").await;
    assert_eq!(first.to_text().unwrap(), format!(r#"[{number},{{"show":"one"}}]"#));
    firmware.receive(number, show("one"));
    node.stop().await;

    let node = start(dir.path()).await;
    drain(&node, &firmware).await;
    assert_eq!(*firmware.applied.borrow(), [show("one"), show("two")]);
    assert_eq!(firmware.repeats.get(), 1);

    let options = CheckOptions { count: 3, duration: Duration::ZERO, urls: vec![node.ingress_url()] };
    let audit = check(&options).await.unwrap();
    assert!(audit.is_clean() && audit.commands == 3, "{audit}");
    node.stop().await;
}
