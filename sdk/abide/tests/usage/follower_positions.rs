//! A follower misses no entry at its start, or after its log was deleted.

use abide::client::{Follow, LogPosition};
use abide::prelude::*;
use abide::testing::{World, crash_at_every_commit};
use abide::{Log, NoError, Registry};
use futures_util::FutureExt as _;

use crate::SECOND;
use crate::rolling::Trio;

const NOW: u64 = u64::MAX;

#[object(state_ttl = "1h")]
struct Channel {
    lines: Log<u32>,
}

#[handlers]
impl Channel {
    fn say(&mut self, _cx: &mut Turn, lines: Vec<u32>) {
        self.lines.extend(lines);
    }

    fn relay(&mut self, cx: &mut Turn, line: u32) {
        cx.object::<Self>("a").say(vec![line]).send();
    }

    fn say_later(&mut self, cx: &mut Turn, line: u32) {
        cx.object::<Self>("a").say(vec![line]).set_timer("later", SECOND);
    }

    fn replace(&mut self, _cx: &mut Turn) {
        self.lines = Log::new();
    }

    fn delete(&mut self, cx: &mut Turn) {
        cx.delete();
    }

    fn lines(&self, _cx: &Read) -> &Log<u32> {
        &self.lines
    }
}

async fn expect(follower: &mut Follow<u32, NoError>, entries: &[(u64, u32)]) {
    for entry in entries {
        let next = tokio::time::timeout(SECOND * 60, follower.next()).await;
        assert_eq!(next.expect("the follower has missed an entry"), Some(Ok(*entry)));
    }
}

#[test]
fn follower_from_now_gets_the_entry_of_the_next_request_despite_a_crash() {
    crash_at_every_commit(
        || World::builder().bind::<Channel>(),
        async |world| {
            let channel = world.client().object::<Channel>("a");
            channel.say(vec![1]).await.unwrap();
            let mut follower = channel.lines(NOW).follow();
            world.client().object::<Channel>("a").say(vec![2]).await.unwrap();
            expect(&mut follower, &[(1, 2)]).await;
        },
    );
}

#[abide::test(bind(Channel))]
async fn follower_from_now_starts_without_a_poll_or_a_request(world: World) {
    let channel = world.client().object::<Channel>("a");
    channel.say_later(1).await.unwrap();
    let mut follower = channel.lines(NOW).follow();
    world.advance(SECOND * 2).await;
    expect(&mut follower, &[(0, 1)]).await;
}

#[test]
fn follower_from_now_on_another_node_gets_direct_and_relayed_entries() {
    Trio::run(Registry::builder().bind::<Channel>().build(), async |trio| {
        let client = trio.client(2).await;
        let channel = client.object::<Channel>("a");
        let mut follower = channel.lines(NOW).follow();
        channel.say(vec![1]).await.unwrap();
        expect(&mut follower, &[(0, 1)]).await;

        let mut follower = channel.lines(NOW).follow();
        client.object::<Channel>("b").relay(2).send().await.unwrap();
        trio.advance(SECOND).await;
        expect(&mut follower, &[(1, 2)]).await;

        // The client of the leader does not wait for a follower of another node.
        let leader = trio.client(0).await;
        let mut follower = channel.lines(NOW).follow().await.unwrap();
        assert_eq!(follower.position().index(), 2);
        leader.object::<Channel>("a").say(vec![3]).await.unwrap();
        expect(&mut follower, &[(2, 3)]).await;
    });
}

#[abide::test(bind(Channel))]
async fn awaited_follower_of_an_unreached_index_fails(world: World) {
    let error = world.client().object::<Channel>("a").lines(1).follow().await.unwrap_err();
    assert_eq!(error.code(), 410);
}

/// Only the expiry takes time, so the other new logs begin in the millisecond of the old one.
#[abide::test(bind(Channel))]
async fn position_in_a_removed_log_leads_to_the_start_of_the_new_one(world: World) {
    for removal in ["delete", "replace", "erase", "expire"] {
        let channel = world.client().object::<Channel>(removal);
        channel.say(vec![1, 2]).await.unwrap();
        let mut running = channel.lines(0).follow_from(None);
        let mut by_index = channel.lines(0).follow();
        expect(&mut running, &[(0, 1), (1, 2)]).await;
        expect(&mut by_index, &[(0, 1), (1, 2)]).await;
        let stored: LogPosition = running.position().to_string().parse().unwrap();
        assert_eq!(channel.lines(0).await.unwrap().next_position(), stored);

        match removal {
            "delete" => channel.delete().await.unwrap(),
            "replace" => channel.replace().await.unwrap(),
            "erase" => world.erase::<Channel>(removal).await.unwrap(),
            _ => world.advance(SECOND * 7_200).await,
        }
        let mut before_the_first_entry = channel.lines(0).follow_from(Some(stored)).await.unwrap();
        channel.say(vec![3, 4, 5]).await.unwrap();

        let all = [(0, 3), (1, 4), (2, 5)];
        expect(&mut running, &all).await;
        expect(&mut before_the_first_entry, &all).await;
        expect(&mut channel.lines(0).follow_from(Some(stored)), &all).await;
        assert_eq!(channel.lines(0).page_from(Some(stored)).await.unwrap().entries, [3, 4, 5], "{removal}");
        assert_eq!(by_index.next().await.unwrap().unwrap_err().code(), 410, "{removal}");
        expect(&mut channel.lines(0).follow_from(Some(by_index.position())), &all).await;
    }
}

#[abide::test(bind(Channel))]
async fn position_within_a_page_or_a_plain_index_resumes_at_the_next_entry(world: World) {
    let channel = world.client().object::<Channel>("a");
    channel.say(vec![1, 2, 3]).await.unwrap();
    let mut first = channel.lines(0).follow();
    expect(&mut first, &[(0, 1)]).await;
    world.crash().await;

    for json in [serde_json::to_string(&first.position()).unwrap(), "1".into(), r#""1""#.into()] {
        let position = Some(serde_json::from_str(&json).unwrap());
        let mut resumed = channel.lines(NOW).follow_from(position);
        expect(&mut resumed, &[(1, 2), (2, 3)]).await;
        assert!(resumed.next().now_or_never().is_none());
        assert_eq!(channel.lines(0).page_from(position).await.unwrap().entries, [2, 3], "{json}");
    }
    for text in ["", "-1", "1.2", "1.2.3.4.5", "now"] {
        assert!(text.parse::<LogPosition>().is_err(), "{text}");
    }
}
