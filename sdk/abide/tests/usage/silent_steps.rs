//! The report of native steps that make no progress.

use std::future::pending;

use abide::prelude::*;
use abide::{Log, Registry};

use crate::SECOND;
use crate::rolling::Trio;

#[object]
struct Provider {
    words: Log<u64>,
}

#[handlers]
impl Provider {
    async fn hang(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("answer", || async {
            tokio::time::sleep(80 * SECOND).await;
            Ok(())
        })
        .await
    }

    async fn bounded(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let step = cx.run("answer", pending);
        cx.timeout(600 * SECOND, step).await?
    }

    async fn stream(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let discard = |count| count;
        cx.run_streaming("answer", &mut self.words, discard, |output| async move {
            for word in 0..10 {
                output.push(word)?;
                tokio::time::sleep(20 * SECOND).await;
            }
            Ok(())
        })
        .await
    }
}

#[test]
fn step_without_progress_or_timeout_is_named_after_a_minute() {
    Trio::run(Registry::builder().bind::<Provider>().build(), async |trio| {
        let client = trio.client(0).await;
        client.object::<Provider>("a").hang().send().await.unwrap();
        client.object::<Provider>("b").bounded().send().await.unwrap();
        client.object::<Provider>("c").stream().send().await.unwrap();
        let problems_after = async |seconds| {
            trio.advance(seconds * SECOND).await;
            trio.engine(1).await.overview().now().await.problems
        };
        assert_eq!(problems_after(55).await, []);

        let problems = problems_after(10).await;
        let [row] = problems.as_slice() else { panic!("{problems:?}") };
        assert_eq!((row.name.as_str(), row.count), ("Provider/hang", 1));
        assert!(row.cause.contains("`answer`") && row.since.is_some(), "{row:?}");

        assert_eq!(problems_after(20).await, []);
    });
}
