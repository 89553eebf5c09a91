//! A turn that completes an awakeable waits until every node can apply its record.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use abide::prelude::*;
use abide::{Config, Running, Server};
use abide_model::codec::FLOOR;
use e2e::{Http, wait};

#[service]
struct Echo;

#[handlers]
impl Echo {
    async fn ask(&self, cx: &mut Flow) -> Result<u32, Terminal> {
        let (id, answer) = cx.awakeable::<u32>();
        cx.service::<Echo>().answer(id).send();
        answer.await
    }

    fn answer(&self, cx: &mut Turn, id: AwakeableId) {
        cx.resolve_awakeable(id, &7);
    }
}

async fn start(data: &Path, hold_level: Option<u8>) -> Running {
    let mut config = Config { data: data.join("data"), partitions: 1, ..Config::default() };
    [config.ingress.addr, config.admin.addr, config.peer.addr] = [SocketAddr::from((Ipv4Addr::LOCALHOST, 0)); 3];
    if let Some(level) = hold_level {
        config.upgrade.hold_level = level.into();
    }
    Server::builder().bind::<Echo>().config(config).start().await.unwrap()
}

#[tokio::test]
async fn completion_under_a_held_level_waits_and_arrives_after_the_rise() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), Some(FLOOR)).await;
    let asked = node.client().service::<Echo>().ask().send().await.unwrap();
    let admin = Http::new(node.admin_url());
    wait::until("the turn waits for the level", || async {
        let listed = admin.get("/invocations").expect().await.text();
        if listed.contains("waits for the newest feature level") { Ok(()) } else { Err(listed) }
    })
    .await;
    node.stop().await;

    let node = start(dir.path(), None).await;
    assert_eq!(node.client().invocation(asked.id).attach::<u32>().await.unwrap(), 7);
    node.stop().await;
}
