//! Queries of indexes, from clients and from flows.

mod access;
mod combined;
mod deploys;
mod flows;
#[cfg(feature = "http")]
mod http;
mod lifetimes;
mod nodes;
mod property;
mod upgrade;
mod values;
mod versions;

use abide::prelude::*;
use abide::{HitPage, IndexValue, KeyPage, TypedQuery};
use futures_util::future::join_all;
use serde::de::DeserializeOwned;

use crate::combined::Ending;

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The names sort differently from the variants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, IndexValue)]
enum Stage {
    #[default]
    Open,
    Done,
}

#[object(index(by_stage(stage, rank), counted, public), state_ttl = "1d", retry(max_attempts = 2, exhausted = "fail"))]
#[derive(Clone, Debug)]
struct Task {
    stage: Stage,
    rank: i64,
    #[index(public)]
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<String>,
}

#[handlers]
impl Task {
    fn set(&mut self, _cx: &mut Turn, task: Task) {
        *self = task;
    }

    fn set_and_fail(&mut self, _cx: &mut Turn, task: Task) -> Result<(), Terminal> {
        *self = task;
        Ending::Error.result()
    }

    fn remove(&mut self, cx: &mut Turn) {
        cx.delete();
    }

    /// Returns the keys of the tasks with the same stage and rank.
    async fn set_and_find(&mut self, cx: &mut Flow, task: Task) -> Result<Vec<String>, Terminal> {
        *self = task;
        cx.find(Self::by_stage().eq(self.stage).eq(self.rank)).await.map(keys_of)
    }

    async fn raise(&mut self, cx: &mut Flow, ending: Ending) -> Result<(), Terminal> {
        self.rank = 1;
        cx.sleep(MINUTE).await?;
        self.rank = 2;
        ending.result()
    }

    async fn neighbours(&self, cx: &mut Flow, after: Option<String>) -> Result<KeyPage, Terminal> {
        cx.keys::<Self>(after).await
    }
}

#[service(retry(max_attempts = 2), journal_retention = "1d")]
struct Report;

#[handlers]
impl Report {
    async fn list(&self, cx: &mut Flow, limit: u32) -> Result<Vec<String>, Terminal> {
        cx.find(Task::by_stage().limit(limit)).await.map(keys_of)
    }

    /// Returns the number of tasks by each kind of query, after a suspension.
    async fn survey(&self, cx: &mut Flow) -> Result<[usize; 3], Terminal> {
        let (page, count) = cx.join(cx.find(Task::by_stage()), cx.count(Task::by_stage())).await;
        let all = cx.keys::<Task>(None).await?;
        cx.sleep(MINUTE).await?;
        Ok([page?.hits.len(), count?.count as usize, all.keys.len()])
    }

    async fn count_briefly(&self, cx: &mut Flow) -> Result<Option<u64>, Terminal> {
        drop(cx.find(Task::by_owner()));
        let count = cx.timeout(MINUTE, cx.count(Task::by_stage())).await.ok().transpose()?;
        cx.sleep(MINUTE).await?;
        Ok(count.map(|count| count.count))
    }
}

fn open(rank: i64) -> Task {
    Task { rank, ..Task::default() }
}

/// Stores open tasks with ascending keys and ranks, and returns their keys.
async fn fill(client: &Client, count: i64) -> Vec<String> {
    let keys: Vec<_> = (0..count).map(|number| format!("t{number:04}")).collect();
    let calls = keys.iter().zip(1..).map(|(key, rank)| client.object::<Task>(key).set(open(rank)).call());
    join_all(calls).await.into_iter().for_each(Result::unwrap);
    keys
}

fn keys_of<V>(page: HitPage<V>) -> Vec<String> {
    page.hits.into_iter().map(|hit| hit.key).collect()
}

/// Returns the keys of all pages, and checks that the count agrees.
async fn found<V: DeserializeOwned + 'static, Open>(client: &Client, query: TypedQuery<V, Open>) -> Vec<String> {
    let mut keys = Vec::new();
    let mut after = None;
    loop {
        let mut page = client.find(query.clone().after(after)).await.unwrap();
        after = page.next.take();
        keys.extend(keys_of(page));
        if after.is_none() {
            let count = client.count(query.clone()).await.unwrap();
            assert!(count.is_exact && count.count == keys.len() as u64, "{query:?}: {count:?}, {keys:?}");
            return keys;
        }
    }
}
