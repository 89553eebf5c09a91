//! Following a log through the typed client.

use std::sync::atomic::{AtomicU32, Ordering};

use abide::client::Follow;
use abide::prelude::*;
use abide::testing::{World, crash_at_every_commit};
use abide::{Log, NoError, Registry};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};

use crate::rolling::Trio;
use crate::{SECOND, assert_fails};

static COUNTED_READS: AtomicU32 = AtomicU32::new(0);

#[object(state_ttl = "1h", authorize = Self::allows)]
struct Outbox {
    numbers: Log<u64>,
    banned: Option<String>,
}

#[handlers]
impl Outbox {
    fn allows(&self, request: &AccessRequest) -> bool {
        request.caller() != self.banned.as_deref()
    }

    /// Appends `count` entries. Each is ten times its index.
    fn push(&mut self, _cx: &mut Turn, count: u64) {
        for _ in 0..count {
            let index = self.numbers.end();
            self.numbers.push(index * 10);
        }
    }

    fn trim(&mut self, _cx: &mut Turn, before: u64) {
        self.numbers.trim(before);
    }

    fn close(&mut self, _cx: &mut Turn) {
        self.numbers.close();
    }

    fn ban(&mut self, _cx: &mut Turn, caller: String) {
        self.banned = Some(caller);
    }

    fn numbers(&self, _cx: &Read) -> &Log<u64> {
        &self.numbers
    }

    fn counted(&self, _cx: &Read) -> &Log<u64> {
        COUNTED_READS.fetch_add(1, Ordering::Relaxed);
        &self.numbers
    }

    #[handler(private)]
    fn hidden(&self, _cx: &Read) -> &Log<u64> {
        &self.numbers
    }

    #[handler(require = "gateway")]
    fn guarded(&self, _cx: &Read) -> &Log<u64> {
        &self.numbers
    }
}

async fn expect(follower: &mut Follow<u64, NoError>, indices: impl IntoIterator<Item = u64>) {
    for index in indices {
        assert_eq!(follower.next().await.unwrap().unwrap(), (index, index * 10));
    }
}

async fn expect_end(follower: &mut Follow<u64, NoError>, code: u16, text: &str) {
    let error = follower.next().await.unwrap().unwrap_err();
    assert!(error.code() == code && error.to_string().contains(text), "{error:?}");
    assert!(follower.next().await.is_none());
}

#[abide::test(bind(Outbox))]
async fn follower_of_several_pages_reads_each_when_asked_and_ends_at_the_close(world: World) {
    let outbox = world.client().object::<Outbox>("a");
    outbox.push(2_500).await.unwrap();
    let mut follower = outbox.counted(7).follow();
    expect(&mut follower, 7..10).await;
    outbox.push(1).await.unwrap();
    world.settle().await;
    assert_eq!(COUNTED_READS.load(Ordering::Relaxed), 1);

    expect(&mut follower, 10..2_501).await;
    // An abandoned wait loses nothing.
    assert!(follower.next().now_or_never().is_none());
    outbox.push(2).await.unwrap();
    outbox.close().await.unwrap();
    let rest: Vec<_> = follower.map_ok(|(index, _)| index).try_collect().await.unwrap();
    assert_eq!(rest, [2_501, 2_502]);
    assert_eq!(outbox.numbers(0).follow().count().await, 2_503);
}

#[abide::test(bind(Outbox))]
async fn follower_from_the_tail_gets_only_new_entries(world: World) {
    let outbox = world.client().object::<Outbox>("a");
    outbox.push(3).await.unwrap();
    let mut follower = outbox.numbers(u64::MAX).follow();
    let push_later = async {
        world.advance(SECOND).await;
        outbox.push(2).await.unwrap();
    };
    tokio::join!(expect(&mut follower, 3..5), push_later);
}

#[abide::test(bind(Outbox))]
async fn follower_of_trimmed_entries_fails_unless_it_skips_them(world: World) {
    let outbox = world.client().object::<Outbox>("a");
    outbox.push(2).await.unwrap();
    let mut strict = outbox.numbers(0).follow();
    let mut skipping = outbox.numbers(0).follow().skip_trimmed();
    expect(&mut strict, 0..2).await;
    expect(&mut skipping, 0..2).await;
    outbox.push(3).await.unwrap();
    outbox.trim(4).await.unwrap();
    expect_end(&mut strict, 410, "the entry 2 was trimmed; the oldest one is 4").await;
    expect(&mut skipping, [4]).await;
    expect_end(&mut outbox.numbers(6).follow().skip_trimmed(), 410, "has not reached index 6").await;
}

#[abide::test(bind(Outbox))]
async fn follower_of_a_log_that_expired_and_grew_again_fails(world: World) {
    let outbox = world.client().object::<Outbox>("a");
    outbox.push(2).await.unwrap();
    let mut follower = outbox.numbers(0).follow();
    expect(&mut follower, 0..2).await;
    world.advance(SECOND * 7_200).await;
    outbox.push(5).await.unwrap();
    expect_end(&mut follower, 410, "replaced or has expired").await;
}

#[abide::test(bind(Outbox))]
async fn follower_acting_as_a_caller_is_authorized(world: World) {
    let outbox = world.client().object::<Outbox>("a");
    let as_ann = |claims| world.client().acting_as("ann", claims).unwrap().object::<Outbox>("a");
    outbox.push(1).await.unwrap();
    expect(&mut outbox.hidden(0).follow(), [0]).await;
    expect_end(&mut as_ann(&[]).hidden(0).follow(), 400, "").await;
    expect_end(&mut as_ann(&[]).guarded(0).follow(), 403, "gateway").await;

    let mut follower = as_ann(&["gateway"]).guarded(0).follow();
    expect(&mut follower, [0]).await;
    outbox.ban("ann".into()).await.unwrap();
    outbox.push(1).await.unwrap();
    assert_fails(follower.next().await.unwrap(), "does not authorize");
    assert!(follower.next().await.is_none());
}

#[test]
fn follower_with_a_crash_at_every_commit_yields_each_entry_once() {
    crash_at_every_commit(
        || World::builder().bind::<Outbox>(),
        async |world| {
            let outbox = world.client().object::<Outbox>("a");
            let mut follower = outbox.numbers(0).follow();
            for first in [0, 2, 4] {
                tokio::join!(outbox.push(2), expect(&mut follower, first..first + 2)).0.unwrap();
            }
        },
    );
}

#[test]
fn follower_on_another_node_continues_through_a_deploy_and_a_kill() {
    let registry = || Registry::builder().bind::<Outbox>().build();
    Trio::run(registry(), async |trio| {
        let outbox = trio.client(2).await.object::<Outbox>("a");
        let mut follower = outbox.numbers(0).follow();
        let write = async {
            outbox.push(2).await.unwrap();
            trio.deploy(0, registry()).await;
            trio.lead(1).await;
            outbox.push(2).await.unwrap();
            trio.cluster().kill(1);
            outbox.push(2).await.unwrap();
        };
        tokio::join!(write, expect(&mut follower, 0..6));
    });
}
