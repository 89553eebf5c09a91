//! Fixes the position of a follower that starts at the end of its log.
//!
//! Only a read finds that end, and `follow` cannot wait for one. The read therefore begins at once. Until it returns,
//! the requests wait that are likely to cause the follower's first entry: those of the task that created it, and those
//! to its object. Other requests pass, so an unavailable partition delays no unrelated work.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use abide_model::id::ObjectId;
use abide_sdk::client::{BoxFuture, BoxStream, OutgoingRequest, TransportError};
use bytes::Bytes;
use futures_util::future::{Shared, join_all};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task;

/// The index that stands for the end of a log.
const TAIL: u64 = u64::MAX;

type Pages = BoxStream<Result<Bytes, TransportError>>;

/// The followers whose first read is in flight. Clones share them. The limit of watches bounds their number.
#[derive(Clone, Default)]
pub(crate) struct FollowerStarts(Arc<PendingStarts>);

#[derive(Default)]
struct PendingStarts {
    /// Whether `starts` has any. It saves most requests the lock.
    has_any: AtomicBool,
    starts: Mutex<Vec<FollowerStart>>,
}

struct FollowerStart {
    /// `None` outside of a spawned task.
    task: Option<task::Id>,
    object: ObjectId,
    /// Ends with the first page, or when the follower is dropped. Any waiter can drive it.
    read: Shared<BoxFuture<'static, ()>>,
}

impl FollowerStarts {
    /// Returns the pages that `subscribe` yields for `request`. If `from` is the end of the log, it reads the first
    /// one now.
    pub(crate) fn begin(
        &self,
        request: OutgoingRequest,
        from: u64,
        subscribe: impl FnOnce(OutgoingRequest) -> Pages,
    ) -> Pages {
        if from != TAIL {
            return subscribe(request);
        }
        let object = ObjectId { service: request.service.clone(), key: request.key.clone().unwrap_or_default() };
        let pages = subscribe(request);
        let (mut sender, receiver) = oneshot::channel();
        let read = async move {
            let (first, rest) = tokio::select! {
                biased;
                () = sender.closed() => return,
                page = pages.into_future() => page,
            };
            // The follower may have been dropped since.
            let _ = sender.send(stream::iter(first).chain(rest));
        };
        let read = read.boxed().shared();
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(read.clone());
        }

        let mut starts = self.0.starts.lock();
        starts.retain(FollowerStart::is_pending);
        starts.push(FollowerStart { task: task::try_id(), object, read: read.clone() });
        self.0.has_any.store(true, Ordering::Release);
        drop(starts);

        let pages = async move {
            read.await;
            stream::iter(receiver.await).flatten()
        };
        Box::pin(pages.flatten_stream())
    }

    /// Returns the wait for the followers that this task has created, and for those of the objects of `requests`.
    /// Returns `None` if all of them have their position.
    pub(crate) fn before(&self, requests: &[OutgoingRequest]) -> Option<BoxFuture<'static, ()>> {
        if !self.0.has_any.load(Ordering::Acquire) {
            return None;
        }
        let task = task::try_id();
        let mut starts = self.0.starts.lock();
        starts.retain(FollowerStart::is_pending);
        self.0.has_any.store(!starts.is_empty(), Ordering::Release);
        let is_awaited =
            |start: &&FollowerStart| start.task == task || requests.iter().any(|request| start.follows(request));
        let reads: Vec<_> = starts.iter().filter(is_awaited).map(|start| start.read.clone()).collect();
        drop(starts);
        (!reads.is_empty()).then(|| join_all(reads).map(drop).boxed())
    }

    /// Awaits [`FollowerStarts::before`].
    pub(crate) async fn wait(&self, requests: &[OutgoingRequest]) {
        if let Some(reads) = self.before(requests) {
            reads.await;
        }
    }
}

impl FollowerStart {
    fn is_pending(&self) -> bool {
        self.read.peek().is_none()
    }

    fn follows(&self, request: &OutgoingRequest) -> bool {
        request.service == self.object.service && request.key.as_ref() == Some(&self.object.key)
    }
}

#[cfg(test)]
mod tests {
    use abide_sdk::client::Start;

    use super::*;

    fn request(key: &str) -> OutgoingRequest {
        OutgoingRequest {
            service: "Room".into(),
            key: Some(key.into()),
            handler: "messages".into(),
            input: Bytes::new(),
            idempotency_key: None,
            headers: Vec::new(),
            start: Start::Now,
        }
    }

    #[tokio::test]
    async fn stuck_start_holds_its_task_and_its_object_until_the_follower_is_dropped() {
        let starts = FollowerStarts::default();
        let follower = starts.begin(request("a"), TAIL, |_| Box::pin(stream::pending()));
        let holds_other_task = async |key: &'static str| {
            let starts = starts.clone();
            tokio::spawn(async move { starts.before(&[request(key)]).is_some() }).await.unwrap()
        };
        assert_eq!([holds_other_task("a").await, holds_other_task("b").await], [true, false]);

        let own_wait = starts.before(&[request("b")]).unwrap();
        drop(follower);
        own_wait.await;
        assert!(starts.before(&[request("a")]).is_none());
    }
}
