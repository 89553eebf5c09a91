//! The suspension of flows that wait for more than operations of `cx`.

use std::pin::pin;

use abide::prelude::*;
use abide::testing::{OperatorOrder, Status, World, WorldBuilder};
use futures_util::future::{self, FutureExt as _};
use futures_util::stream::{self, FuturesUnordered, StreamExt as _};

use crate::SECOND;

/// Far longer than the time after which a flow is suspended.
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Returns whether the approval has arrived in time. `#[handlers]` cannot see the timer.
async fn approve_within_a_day(cx: &Flow) -> bool {
    tokio::time::timeout(DAY, cx.signal::<()>("approved")).await.is_ok()
}

async fn approve_before_the_alarm(cx: &Flow) -> bool {
    let alarm = pin!(tokio::time::sleep(DAY));
    matches!(future::select(cx.signal::<()>("approved"), alarm).await, future::Either::Left(_))
}

/// One branch passes the approval to the other.
async fn approve_through_tokio(cx: &Flow) -> bool {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let forward = cx.signal::<()>("approved").map(|approval| sender.send(approval.is_ok()));
    cx.join(forward, receiver).await.1.unwrap()
}

async fn approve_in(cx: &Flow, shape: &str) -> bool {
    let approval = || cx.signal::<()>("approved").map(|approval| approval.is_ok());
    let sleeps = |count| (0..count).map(|_| cx.sleep(2 * DAY).map(|slept| slept.is_ok()));
    match shape {
        "timeout" => approve_within_a_day(cx).await,
        "alarm" => approve_before_the_alarm(cx).await,
        "buffered timeout" => stream::iter([cx, cx]).map(approve_within_a_day).buffered(2).any(future::ready).await,
        "tokio channel" => approve_through_tokio(cx).await,
        "unordered" => sleeps(3).collect::<FuturesUnordered<_>>().all(future::ready).await,
        "buffered" => stream::iter(sleeps(3)).buffered(3).all(future::ready).await,
        "join_all" => future::join_all(sleeps(40)).await.len() == 40,
        "select" => matches!(future::select(approval(), cx.sleep(9 * DAY)).await, future::Either::Left(_)),
        "lock" => {
            let lock = futures_util::lock::Mutex::new(());
            let holder = async {
                let _held = lock.lock().await;
                approval().await
            };
            cx.join(holder, async { drop(lock.lock().await) }).await.0
        }
        _ => {
            let (wait, handle) = future::abortable(future::pending::<()>());
            cx.join(approval().map(|_| handle.abort()), wait).await.1.is_err()
        }
    }
}

#[service]
struct Approvals;

#[handlers]
impl Approvals {
    async fn approve(&self, cx: &mut Flow, shape: String) -> bool {
        approve_in(cx, &shape).await
    }

    #[handler(concurrency = 1)]
    async fn approve_alone(&self, cx: &mut Flow, shape: String) -> bool {
        approve_in(cx, &shape).await
    }
}

fn build() -> WorldBuilder {
    World::builder().partitions(1).bind::<Approvals>()
}

fn status(world: &World, id: InvocationId) -> Status {
    world.invocation(id).unwrap().status
}

/// Sends the approval, and returns the flow's result.
async fn approve(world: &World, id: InvocationId) -> bool {
    let flow = world.client().invocation(id);
    flow.signal("approved", &()).await.unwrap();
    flow.attach().await.unwrap()
}

#[test]
fn hidden_tokio_timer_fires_after_a_long_wait() {
    for shape in ["timeout", "alarm", "buffered timeout"] {
        build().run(async |world| {
            let sent = world.client().service::<Approvals>().approve(shape.to_owned()).send().await.unwrap();
            world.advance(DAY + SECOND).await;
            assert_eq!(world.client().invocation(sent.id).output().await.unwrap(), Some(false), "{shape}");
            assert!(world.trace().contains("during a long wait"), "{shape}");
        });
    }
}

#[test]
fn flow_that_waits_only_for_operations_and_its_own_branches_is_suspended() {
    for shape in ["unordered", "buffered", "join_all", "select", "lock", "handle"] {
        build().run(async |world| {
            let sent = world.client().service::<Approvals>().approve(shape.to_owned()).send().await.unwrap();
            world.advance(31 * SECOND).await;
            assert_eq!(status(&world, sent.id), Status::Suspended, "{shape}");
            assert!(approve(&world, sent.id).await, "{shape}");
        });
    }
}

#[test]
fn kept_flow_gives_its_slot_to_a_queued_flow() {
    build().run(async |world| {
        let send = async || {
            let approvals = world.client().service::<Approvals>();
            approvals.approve_alone("tokio channel".to_owned()).send().await.unwrap().id
        };
        let first = send().await;
        world.advance(600 * SECOND).await;
        assert_eq!(status(&world, first), Status::Running);
        let second = send().await;
        world.advance(31 * SECOND).await;
        assert_eq!(status(&world, first), Status::Suspended);
        assert!(approve(&world, second).await && approve(&world, first).await);
    });
}

#[test]
fn kept_flow_continues_after_a_deploy_and_a_cancellation_ends_it() {
    build().run(async |world| {
        let send = async |shape: &str| {
            world.client().service::<Approvals>().approve(shape.to_owned()).send().await.unwrap().id
        };
        let (approved, cancelled) = (send("timeout").await, send("tokio channel").await);
        world.advance(600 * SECOND).await;
        world.deploy(build()).await;
        world.advance(600 * SECOND).await;
        assert!(world.elapsed() < 1_210 * SECOND);
        assert!(approve(&world, approved).await);
        world.control(cancelled, OperatorOrder::Cancel).await.unwrap();
        assert!(!world.client().invocation(cancelled).attach::<bool>().await.unwrap());
    });
}
