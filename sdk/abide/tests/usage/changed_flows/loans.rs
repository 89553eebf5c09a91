//! Old flows of objects with collections, under a leader that lacks their code.

use abide::prelude::*;
use abide::{Log, Map, Registry};

use crate::SECOND;
use crate::rolling::Trio;

mod old {
    use super::*;

    #[object(version = 1)]
    pub(crate) struct Shelf {
        books: Map<u32, String>,
        notes: Log<u64>,
    }

    #[handlers]
    impl Shelf {
        pub(crate) fn fill(&mut self, _cx: &mut Turn, title_bytes: usize) {
            self.books.extend((0..10).map(|number| (number, "x".repeat(title_bytes))));
            self.notes.extend([7, 8]);
            self.notes.trim(1);
        }

        fn books(&self, _cx: &Read) -> u64 {
            self.books.len()
        }

        pub(crate) async fn count(&mut self, cx: &mut Flow) -> Result<Vec<u64>, Terminal> {
            self.books.remove(&9);
            cx.signal::<()>("go").await?;
            self.books.remove(&0);
            cx.save().await?;
            self.notes.push(self.books.iter().rev().map(|(number, _)| u64::from(number)).sum());
            Ok(self.notes.iter().collect())
        }

        pub(crate) async fn has_book(&self, cx: &mut Flow) -> Result<bool, Terminal> {
            cx.save().await?;
            cx.signal::<()>("go").await?;
            Ok(self.books.contains_key(&5))
        }
    }
}

mod new {
    use super::*;

    #[object(version = 2)]
    pub(crate) struct Shelf {
        books: Map<u32, String>,
        notes: Log<u64>,
    }

    #[handlers]
    impl Shelf {
        pub(crate) fn books(&self, _cx: &Read) -> u64 {
            self.books.len()
        }

        async fn count(&mut self, _cx: &mut Flow) {}

        async fn has_book(&self, _cx: &mut Flow) {}
    }
}

#[test]
fn old_flows_with_small_and_large_collections_finish_under_an_upgraded_leader() {
    Trio::run(Registry::builder().bind::<old::Shelf>().build(), async |trio| {
        let client = trio.client(2).await;
        let mut flows = Vec::new();
        for (key, title_bytes) in [("sent along", 10), ("read from the replica", 10_000)] {
            let shelf = client.object::<old::Shelf>(key);
            shelf.fill(title_bytes).await.unwrap();
            flows.push((key, shelf.count().send().await.unwrap().id, shelf.has_book().send().await.unwrap().id));
        }
        trio.advance(SECOND).await;
        trio.deploy(1, Registry::builder().bind::<new::Shelf>().build()).await;
        trio.lead(1).await;
        for (key, exclusive, shared) in flows {
            for id in [exclusive, shared] {
                client.invocation(id).signal("go", &()).await.unwrap();
            }
            assert_eq!(client.invocation(exclusive).attach::<Vec<u64>>().await.unwrap(), [8, 36], "{key}");
            assert!(client.invocation(shared).attach::<bool>().await.unwrap(), "{key}");
            assert_eq!(client.object::<new::Shelf>(key).books().await.unwrap(), 8, "{key}");
        }
    });
}
