//! The object store of the nodes' archives. Each machine has its own faulty connection to it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use abide_snapshot::store::StoreFuture;
use abide_snapshot::{
    Depth, MemoryStore, ObjectInfo, ObjectPage, ObjectStore, RetryingStore, StoreError, StoredObject, Tag,
};
use bytes::Bytes;
use tokio::time::{Instant, sleep};

use crate::backup::{RETRY, at_once};
use crate::canary::Canary;
use crate::monitor::Monitor;
use crate::rng::Rng;
use crate::scenario::Scenario;

const DELAY_MS_MAX: u64 = 1_500;
const OUTAGE_MS_MAX: u64 = 6_000;

pub(crate) struct SharedStore {
    memory: MemoryStore,
    monitor: Arc<Monitor>,
    loses_erasures: bool,
    faults: Mutex<ConnectionFaults>,
}

/// The rates are chances in 10,000 per request.
struct ConnectionFaults {
    rng: Rng,
    lost: u64,
    response_lost: u64,
    late: u64,
    slow: u64,
    outage: u64,
    /// The end of each machine's last outage.
    down_until: BTreeMap<usize, Instant>,
}

struct StoreConnection {
    store: Arc<SharedStore>,
    place: usize,
}

impl SharedStore {
    pub(crate) fn new(scenario: Scenario, monitor: Arc<Monitor>) -> Arc<Self> {
        let mut rng = Rng::stream(scenario.seed, "log store");
        let mut class = |most: u64| if rng.chance(5_000) { rng.range(1, most) } else { 0 };
        let faults = ConnectionFaults {
            lost: class(2_000),
            response_lost: class(2_000),
            late: class(1_000),
            slow: class(300),
            outage: class(100),
            down_until: BTreeMap::new(),
            rng,
        };
        let loses_erasures = scenario.has(Canary::LoseErasures);
        Arc::new(Self { memory: MemoryStore::new(), monitor, loses_erasures, faults: Mutex::new(faults) })
    }

    pub(crate) fn connect(self: &Arc<Self>, place: usize) -> Arc<dyn ObjectStore> {
        Arc::new(RetryingStore::new(Arc::new(StoreConnection { store: self.clone(), place }), RETRY))
    }

    /// Returns the objects that would remain if all nodes were lost now.
    pub(crate) fn copy(&self) -> MemoryStore {
        let copy = MemoryStore::new();
        for key in self.memory.keys() {
            copy.overwrite(&key, self.memory.content(&key).expect("the key is listed"));
        }
        copy
    }

    /// Returns the keys of the marks of the continuous log.
    pub(crate) fn gap_keys(&self) -> Vec<String> {
        self.memory.keys().into_iter().filter(|key| key.contains("/gaps/")).collect()
    }
}

impl StoreConnection {
    /// Runs `effect` in its own task, because a request in flight outlives its sender.
    fn request<T: Send + 'static>(
        &self,
        key: &str,
        effect: impl FnOnce(&MemoryStore, &str) -> Result<T, StoreError> + Send + 'static,
    ) -> StoreFuture<'static, T> {
        let is_stormy = !self.store.monitor.lock().is_calm;
        let ConnectionFaults { rng, lost, response_lost, late, slow, outage, down_until } =
            &mut *self.store.faults.lock().unwrap_or_else(PoisonError::into_inner);
        let [is_lost, is_response_lost, is_late, is_slow, begins_outage] =
            [lost, response_lost, late, slow, outage].map(|rate| is_stormy && rng.chance(*rate));
        if begins_outage {
            down_until.insert(self.place, Instant::now() + rng.millis(200, OUTAGE_MS_MAX));
        }
        let is_down = is_stormy && down_until.get(&self.place).is_some_and(|until| Instant::now() < *until);
        let delay = rng.millis(1, if is_slow { DELAY_MS_MAX } else { 10 });
        let arrival = if is_late { delay + rng.millis(1, DELAY_MS_MAX) } else { delay };
        let failure = StoreError::Unavailable { action: "access", key: key.to_owned(), reason: "injected".into() };
        let task = (!is_down && !is_lost).then(|| {
            let memory = self.store.memory.clone();
            let key = key.to_owned();
            tokio::spawn(async move {
                sleep(arrival).await;
                memory.set_now(abide::testing::cluster::now().0);
                effect(&memory, &key)
            })
        });
        let response = task.filter(|_| !is_late && !is_response_lost);
        if response.is_none() {
            self.store.monitor.count("store failures");
        }
        Box::pin(async move {
            sleep(delay).await;
            response.ok_or(failure)?.await.expect("the store does not panic")
        })
    }
}

impl ObjectStore for StoreConnection {
    fn describe(&self) -> String {
        "the simulated store".into()
    }

    fn get<'a>(&'a self, key: &'a str, bytes_max: u64) -> StoreFuture<'a, StoredObject> {
        self.request(key, move |memory, key| at_once(memory.get(key, bytes_max)))
    }

    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreFuture<'a, Tag> {
        if self.store.loses_erasures && key.contains("/erasures/") {
            return self.request(key, |_, _| Ok(Tag("lost".into())));
        }
        self.request(key, move |memory, key| at_once(memory.put(key, bytes)))
    }

    fn put_if_absent<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreFuture<'a, Tag> {
        self.request(key, move |memory, key| at_once(memory.put_if_absent(key, bytes)))
    }

    fn put_if_match<'a>(&'a self, key: &'a str, bytes: Bytes, tag: &'a Tag) -> StoreFuture<'a, Tag> {
        let tag = tag.clone();
        self.request(key, move |memory, key| at_once(memory.put_if_match(key, bytes, &tag)))
    }

    fn head<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ObjectInfo> {
        self.request(key, |memory, key| at_once(memory.head(key)))
    }

    fn list<'a>(&'a self, prefix: &'a str, depth: Depth, next: Option<&'a str>) -> StoreFuture<'a, ObjectPage> {
        let next = next.map(str::to_owned);
        self.request(prefix, move |memory, prefix| at_once(memory.list(prefix, depth, next.as_deref())))
    }

    fn delete<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ()> {
        self.request(key, |memory, key| at_once(memory.delete(key)))
    }
}
