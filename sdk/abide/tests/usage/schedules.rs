//! Changing schedules from a program.

use abide::prelude::*;
use abide::{Config, Schedule, ScheduleChange, Server};

#[object]
struct Tally {
    count: u32,
}

#[handlers]
impl Tally {
    fn add(&mut self, _cx: &mut Turn, step: u32) {
        self.count += step;
    }
}

#[tokio::test]
async fn concurrent_edits_of_different_fields_are_both_kept() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = Config { data: dir.path().join("data"), ..Config::default() };
    [config.ingress.addr, config.admin.addr, config.peer.addr] = ["127.0.0.1:0".parse().unwrap(); 3];
    let yearly = Schedule::cron("s", "0 3 1 1 *").call("Tally", "add").key("a").input(&2);
    let node = Server::builder().bind::<Tally>().config(config).start().await.unwrap();
    let schedules = node.schedules();
    schedules.put(yearly).await.unwrap();
    for round in 10..30 {
        let text = round.to_string();
        let key = ScheduleChange { key: Some(Some(text.clone())), ..ScheduleChange::default() };
        let input = ScheduleChange { input: Some(text.clone().into()), ..ScheduleChange::default() };
        tokio::try_join!(schedules.reschedule("s", key), schedules.reschedule("s", input)).unwrap();
        let stored = schedules.describe("s").await.unwrap().definition();
        assert_eq!((stored.key.as_ref(), &stored.input[..]), (Some(&text), text.as_bytes()));
    }
    node.stop().await;
}
