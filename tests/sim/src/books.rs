//! Writes to collections, and compares their final contents with the answers (invariant I27).

use std::collections::BTreeMap;
use std::time::Duration;

use abide::testing::cluster::SimulatedCluster;
use tokio::time::sleep;

use crate::app::book::{Book, BookContents};
use crate::app::scripts::any_key;
use crate::monitor::Monitor;
use crate::pauses::is_held;
use crate::rng::Rng;
use crate::violation::{Check, Invariant, check};

const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The requests by object, each with its place in the log once it is acknowledged.
pub(crate) type BookRequests = BTreeMap<String, BTreeMap<u64, Option<u64>>>;

pub(crate) async fn write(cluster: &SimulatedCluster, monitor: &Monitor, rng: &mut Rng) {
    let key = any_key(rng);
    let request = rng.next();
    let is_slow = rng.chance(4_000);
    let note = |place| monitor.lock().books.entry(key.clone()).or_default().insert(request, place);
    note(None);
    let answer = cluster.ask(rng.index(cluster.len()), |client| {
        let book = client.object::<Book>(key.clone());
        async move {
            if is_slow {
                book.write_slowly(request).await.map_err(|error| is_held(&error))
            } else if request.is_multiple_of(3) {
                book.write_and_look(request).await.map_err(|error| is_held(&error))
            } else {
                book.write(request).await.map_err(|error| is_held(&error))
            }
        }
    });
    match answer.await {
        Ok(Ok(place)) => {
            note(Some(place));
            monitor.count("collection writes");
        }
        Ok(Err(was_held)) if was_held => {
            // The audit rejects an entry without a request.
            monitor.lock().books.entry(key).or_default().remove(&request);
            monitor.count("held calls");
        }
        _ => {}
    }
}

/// Checks that each acknowledged request has its place, and that the map is the inverse of the log.
pub(crate) async fn audit(cluster: &SimulatedCluster, monitor: &Monitor) -> Check {
    let books = std::mem::take(&mut monitor.lock().books);
    for (key, requests) in books {
        let (log, map) = read(cluster, &key).await;
        let mut inverse: Vec<(u64, u64)> = log.iter().copied().zip(0..).collect();
        inverse.sort_unstable();
        let is_kept =
            |(request, place): (&u64, &Option<u64>)| place.is_none_or(|place| map.contains(&(*request, place)));
        let holds = map == inverse && requests.iter().all(is_kept) && log.iter().all(|it| requests.contains_key(it));
        check(holds, Invariant::I27Collections, || {
            format!("book {key} has the log {log:?} and the map {map:?} after the answers {requests:?}")
        })?;
    }
    Ok(())
}

async fn read(cluster: &SimulatedCluster, key: &str) -> BookContents {
    loop {
        let key = key.to_owned();
        if let Ok(Ok(all)) = cluster.ask(0, |client| async move { client.object::<Book>(key).contents().await }).await {
            return all;
        }
        sleep(RETRY_INTERVAL).await;
    }
}
