//! Watches of objects whose flows fail, whose memory is released, or whose code changes.

use abide::prelude::*;
use abide::testing::{OperatorOrder, World};
use abide::{Map, Registry};
use futures_util::future::join_all;

use super::{Ending, HOUR, MINUTE, ODD_TEXT, order};
use crate::rolling::Trio;
use crate::{SECOND, assert_fails};

#[object(retry(max_attempts = 2, exhausted = "fail"))]
struct Shelf {
    books: Map<u32, u32>,
}

#[handlers]
impl Shelf {
    fn put(&mut self, _cx: &mut Turn, (book, copies): (u32, u32)) {
        self.books.insert(book, copies);
    }

    async fn restock(&mut self, cx: &mut Flow, ending: Ending) -> Result<(), Terminal> {
        self.books.insert(1, 1);
        cx.sleep(MINUTE).await?;
        self.books.insert(2, 1);
        ending.result()
    }

    fn books(&self, _cx: &Read) -> Vec<u32> {
        self.books.iter().map(|(book, _)| book).collect()
    }

    /// Panics for a book without copies.
    fn share(&self, _cx: &Read, book: u32) -> u32 {
        100 / self.books.get(&book).unwrap_or(1)
    }
}

#[abide::test(bind(Shelf))]
async fn watch_of_a_map_after_any_end_of_a_flow_shows_only_kept_entries(world: World) {
    for ending in Ending::ALL {
        let shelf = world.client().object::<Shelf>(format!("{ending:?}"));
        let id = shelf.restock(ending).send().await.unwrap().id;
        world.advance(SECOND).await;
        let mut books = shelf.books().watch();
        assert_eq!(books.next().await.unwrap().unwrap(), [1]);
        ending.interrupt(&world, id).await;
        let next = tokio::time::timeout(HOUR, books.next()).await.ok().map(|books| books.unwrap().unwrap());
        let has_returned = matches!(ending, Ending::Success | Ending::Error);
        assert_eq!(next, has_returned.then(|| vec![1, 2]), "{ending:?}");

        shelf.put((3, 1)).await.unwrap();
        let expected = if has_returned { vec![1, 2, 3] } else { vec![1, 3] };
        assert_eq!(books.next().await.unwrap().unwrap(), expected, "{ending:?}");
    }
}

#[abide::test(bind(Shelf))]
async fn watch_after_a_panic_of_its_handler_continues(world: World) {
    let shelf = world.client().object::<Shelf>("a");
    let mut shares = shelf.share(1).watch();
    assert_eq!(shares.next().await.unwrap().unwrap(), 100);
    shelf.put((1, 0)).await.unwrap();
    assert_fails(shares.next().await.unwrap(), "divide by zero");
    shelf.put((1, 4)).await.unwrap();
    assert_eq!(shares.next().await.unwrap().unwrap(), 25);
}

#[abide::test(bind(Shelf))]
async fn watches_of_many_odd_keys_continue_after_passivation(world: World) {
    let shelves: Vec<_> =
        (0..200).map(|number| world.client().object::<Shelf>(format!("{ODD_TEXT}{number}"))).collect();
    let mut watches: Vec<_> = shelves.iter().map(|shelf| shelf.share(0).watch()).collect();
    for copies in [1, 2] {
        for result in join_all(shelves.iter().map(|shelf| shelf.put((0, copies)).call())).await {
            result.unwrap();
        }
        for share in join_all(watches.iter_mut().map(|watch| watch.next())).await {
            assert_eq!(share.unwrap().unwrap(), 100 / copies);
        }
        world.advance(HOUR).await;
    }
}

#[workflow]
struct Order {
    is_placed: bool,
}

#[handlers]
impl Order {
    async fn run(&mut self, _cx: &mut Flow) {
        self.is_placed = true;
    }

    fn is_placed(&self, _cx: &Read) -> bool {
        self.is_placed
    }
}

#[abide::test(bind(Order))]
async fn watch_of_a_workflow_follows_its_purge_and_its_next_run(world: World) {
    let workflow = world.client().workflow::<Order>("a");
    let id = workflow.run().send().await.unwrap().id;
    world.settle().await;
    let mut watch = workflow.is_placed().watch();
    assert!(watch.next().await.unwrap().unwrap());
    order(&world, id, OperatorOrder::Purge).await;
    assert!(!watch.next().await.unwrap().unwrap());
    workflow.run().await.unwrap();
    assert!(watch.next().await.unwrap().unwrap());
}

mod next {
    use super::*;

    /// A build that counts shares in thousands, and lacks `books`.
    #[object]
    pub(super) struct Shelf {
        books: Map<u32, u32>,
    }

    #[handlers]
    impl Shelf {
        fn put(&mut self, _cx: &mut Turn, (book, copies): (u32, u32)) {
            self.books.insert(book, copies);
        }

        fn share(&self, _cx: &Read, book: u32) -> u32 {
            1_000 / self.books.get(&book).unwrap_or(1)
        }
    }
}

#[abide::test(bind(Shelf))]
async fn watch_after_a_deploy_shows_the_new_result_or_names_the_removed_handler(world: World) {
    let shelf = world.client().object::<Shelf>("a");
    let mut shares = shelf.share(1).watch();
    let mut books = shelf.books().watch();
    assert_eq!(shares.next().await.unwrap().unwrap(), 100);
    assert!(books.next().await.unwrap().unwrap().is_empty());
    world.deploy(World::builder().bind::<next::Shelf>()).await;
    assert_eq!(shares.next().await.unwrap().unwrap(), 1_000);
    assert_fails(books.next().await.unwrap(), "`books`");
    assert!(books.next().await.is_none());
}

#[test]
fn watch_on_an_old_node_follows_the_writes_of_an_upgraded_leader() {
    Trio::run(Registry::builder().bind::<Shelf>().build(), async |trio| {
        let shelf = trio.client(2).await.object::<Shelf>("a");
        let mut books = shelf.books().watch();
        assert!(books.next().await.unwrap().unwrap().is_empty());
        trio.deploy(1, Registry::builder().bind::<next::Shelf>().build()).await;
        for (leader, book) in [(1, 0), (0, 1)] {
            trio.lead(leader).await;
            shelf.put((book, 1)).await.unwrap();
            assert_eq!(books.next().await.unwrap().unwrap(), Vec::from_iter(0..=book));
        }
    });
}
