//! Fixes the position of a follower that starts at the end of its log.
//!
//! Only a read finds that end, and `follow` cannot wait for one. The read therefore begins at once. Until it returns,
//! the requests wait that are likely to cause the follower's first entry: those of the task that created it, and those
//! to its object. Other requests pass, so an unavailable partition delays no unrelated work.

use std::collections::{BTreeMap, HashMap};
use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use abide_model::id::ObjectId;
use abide_sdk::client::{BoxFuture, BoxStream, OutgoingRequest, TransportError};
use bytes::Bytes;
use futures_util::future::Shared;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task;

/// The index that stands for the end of a log.
const TAIL: u64 = u64::MAX;

type Pages = BoxStream<Result<Bytes, TransportError>>;
/// Ends with a follower's first page, or when the follower is dropped. Any waiter can drive it.
type FirstRead = Shared<BoxFuture<'static, ()>>;

/// The followers whose first read is in flight. Clones share them. The limit of watches bounds their number.
#[derive(Clone, Default)]
pub(crate) struct FollowerStarts(Arc<PendingStarts>);

#[derive(Default)]
struct PendingStarts {
    /// Whether `starts` has any. It saves most requests the lock.
    has_any: AtomicBool,
    starts: Mutex<ListedStarts>,
}

/// Lists each read under its task and its object, so that no request visits the reads of other callers.
#[derive(Default)]
struct ListedStarts {
    /// The number of the next read.
    next: u64,
    /// A read removes itself before it ends.
    reads: HashMap<StartScope, BTreeMap<u64, FirstRead>>,
}

/// The requests that wait for a read.
#[derive(Clone, PartialEq, Eq, Hash)]
enum StartScope {
    /// `None` outside of a spawned task.
    Task(Option<task::Id>),
    Object(ObjectId),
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
        let scopes = StartScope::all_of(slice::from_ref(&request));
        let pages = subscribe(request);
        let (mut sender, receiver) = oneshot::channel();

        let mut starts = self.0.starts.lock();
        let number = starts.next;
        starts.next += 1;
        // The list owns the read, so a strong reference would keep both after the node has stopped.
        let (pending, own_scopes) = (Arc::downgrade(&self.0), scopes.clone());
        let read = async move {
            let page = tokio::select! {
                biased;
                () = sender.closed() => None,
                page = pages.into_future() => Some(page),
            };
            if let Some((first, rest)) = page {
                // The follower may have been dropped since.
                let _ = sender.send(stream::iter(first).chain(rest));
            }
            if let Some(pending) = pending.upgrade() {
                pending.remove(&own_scopes, number);
            }
        };
        let read = read.boxed().shared();
        for scope in scopes {
            starts.reads.entry(scope).or_default().insert(number, read.clone());
        }
        self.0.has_any.store(true, Ordering::Release);
        drop(starts);

        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(read.clone());
        }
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
        let mut scopes = StartScope::all_of(requests);
        let starts = self.0.starts.lock();
        scopes.retain(|scope| starts.reads.contains_key(scope));
        let end = starts.next;
        drop(starts);
        if scopes.is_empty() {
            return None;
        }

        let pending = Arc::clone(&self.0);
        Some(Box::pin(async move {
            for scope in scopes {
                // Reads mostly end in their order, so the others are gone after the wait for the newest.
                while let Some(read) = pending.newest_before(&scope, end) {
                    read.await;
                }
            }
        }))
    }

    /// Awaits [`FollowerStarts::before`].
    pub(crate) async fn wait(&self, requests: &[OutgoingRequest]) {
        if let Some(reads) = self.before(requests) {
            reads.await;
        }
    }
}

impl PendingStarts {
    fn newest_before(&self, scope: &StartScope, end: u64) -> Option<FirstRead> {
        let starts = self.starts.lock();
        let (_, read) = starts.reads.get(scope)?.range(..end).next_back()?;
        Some(read.clone())
    }

    fn remove(&self, scopes: &[StartScope], number: u64) {
        let mut starts = self.starts.lock();
        for scope in scopes {
            let Some(reads) = starts.reads.get_mut(scope) else { continue };
            reads.remove(&number);
            if reads.is_empty() {
                starts.reads.remove(scope);
            }
        }
        self.has_any.store(!starts.reads.is_empty(), Ordering::Release);
    }
}

impl StartScope {
    /// Returns the current task, and the objects of `requests`.
    fn all_of(requests: &[OutgoingRequest]) -> Vec<Self> {
        let mut scopes = vec![Self::Task(task::try_id())];
        for request in requests {
            if let Some(key) = request.key.clone() {
                scopes.push(Self::Object(ObjectId { service: request.service.clone(), key }));
            }
        }
        scopes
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

    #[tokio::test]
    async fn request_after_many_starts_holds_one_read_and_outlasts_all_earlier_ones() {
        let starts = FollowerStarts::default();
        let follow = |key: &str| starts.begin(request(key), TAIL, |_| Box::pin(stream::pending()));
        let count_handles = || -> usize {
            let listed = starts.0.starts.lock();
            listed.reads[&StartScope::Task(task::try_id())].values().filter_map(Shared::strong_count).sum()
        };
        let mut followers: Vec<_> = (0..100).map(|number| follow(&number.to_string())).collect();

        let handles = count_handles();
        let mut wait = starts.before(&[]).unwrap();
        assert!((&mut wait).now_or_never().is_none());
        assert_eq!(count_handles(), handles + 1);

        let _later = follow("later");
        followers.truncate(1);
        assert!((&mut wait).now_or_never().is_none());
        followers.clear();
        wait.await;
        assert_eq!(starts.0.starts.lock().reads.len(), 2);
    }
}
