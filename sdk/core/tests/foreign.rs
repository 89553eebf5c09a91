//! The search for foreign futures before a suspension.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use abide::host::Execution as _;
use abide::prelude::*;
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::stream::{FuturesUnordered, StreamExt as _};

use crate::machine::World;

struct ForwardingWaker(Waker);

impl Wake for ForwardingWaker {
    fn wake(self: Arc<Self>) {
        self.0.wake_by_ref();
    }
}

#[service]
struct WakerUser;

#[handlers]
impl WakerUser {
    async fn wrapped(&self, cx: &mut Flow) -> Result<(), Terminal> {
        let mut signal = cx.signal::<()>("go");
        let wrapped = poll_fn(|task| {
            let waker = Waker::from(Arc::new(ForwardingWaker(task.waker().clone())));
            signal.poll_unpin(&mut Context::from_waker(&waker))
        });
        wrapped.await
    }

    async fn unordered(&self, cx: &mut Flow) -> usize {
        let signals: FuturesUnordered<_> = ["a", "b"].into_iter().map(|name| cx.signal::<()>(name)).collect();
        signals.count().await
    }
}

#[test]
fn operation_with_another_waker_is_not_reported_and_still_ends() {
    for handler in ["wrapped", "unordered"] {
        let mut world = World::new::<WakerUser>(handler, Bytes::new());
        let mut attempt = world.start();
        world.drive(&mut attempt, u32::MAX);
        assert!(attempt.poll_before_suspension(&mut Context::from_waker(Waker::noop())).is_some());
        assert_eq!(attempt.take_mistake(), None, "{handler}");
        let (index, entry) = world.cancel();
        attempt.notify(index, entry);
        world.drive(&mut attempt, u32::MAX);
        assert!(world.outcome.is_some(), "{handler}");
    }
}
