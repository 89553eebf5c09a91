//! Checks the history of a single node that is killed repeatedly.

use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use e2e::load::{Load, Mix, RegisterDeployment};
use e2e::random::Random;
use e2e::{Http, Program, verdict};

use crate::app;

/// `E2E_KILLS` is the number of kills, 8 by default.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_node_stays_consistent() {
    let kills: usize = std::env::var("E2E_KILLS").map_or(8, |kills| kills.parse().expect("E2E_KILLS is a number"));
    let mut random = Random::from_environment();
    // Clients need a stable address. No other test binds 127.9.x.x.
    let address = format!("127.9.{}.1:{}", 1 + std::process::id() % 250, 8080);
    drop(TcpListener::bind(&address).unwrap());
    let program = Program::new(app("register")).env("ABIDE_INGRESS", address);
    let mut process = program.start();
    let door = Http::new(process.ingress.base().to_owned());
    let _deployment = RegisterDeployment::start(Ipv4Addr::LOCALHOST, &process.admin, &door).await;
    let load = Load::start(vec![door.clone()], Mix { speed_options: true, ..Mix::default() }, &mut random).await;
    for _ in 0..kills {
        tokio::time::sleep(Duration::from_millis(300 + random.below(700))).await;
        process.kill();
        process = tokio::task::block_in_place(|| program.start());
    }
    tokio::time::sleep(Duration::from_millis(500)).await;
    load.until_acknowledged(300).await;
    let (history, verdict) = verdict::conclude(load, &door, &program.ledger()).await;
    let measure = history.measure(0, u64::MAX >> 1);
    e2e::report(&format!("history: {kills} kills; {}; latency at most {:?}", verdict.summary(), measure.latency_max));
    e2e::report(&format!("{:#?}", history.failures_by_kind()));
    assert!(verdict.is_good());
    assert!(verdict.acknowledged > 100 && verdict.searched > 3, "too little to tell anything");
    process.stop();
}
