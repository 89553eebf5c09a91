//! Old code beside migrated objects, and migrations that set unique fields.

use abide::prelude::*;
use abide::{Client, Map, Registry, Server};
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::changed_names::nodes::{admin, start};
use crate::rolling::Trio;
use crate::{SECOND, assert_fails};

pub(crate) mod old {
    use super::*;

    #[object]
    pub(crate) struct Listing {
        euros: u64,
        label: Option<String>,
        stock: Map<String, i8>,
    }

    #[handlers]
    impl Listing {
        pub(super) fn create(&mut self, _cx: &mut Turn, label: String) {
            self.euros = 10;
            self.label = Some(label);
        }

        pub(super) fn raise(&mut self, _cx: &mut Turn) {
            self.euros += 1;
        }

        pub(crate) fn sell(&mut self, _cx: &mut Turn, size: String) -> i8 {
            let left = self.stock.get(&size).unwrap_or_default() - 1;
            self.stock.insert(size, left);
            left
        }

        pub(super) fn price(&self, _cx: &Read) -> u64 {
            self.euros * 100
        }
    }
}

pub(crate) mod new {
    use abide::service::Fields;

    use super::*;

    /// Labels that differ only in case get the same slug.
    fn convert(fields: &mut Fields) {
        if let Some(json) = fields.remove("euros") {
            let euros: u64 = serde_json::from_slice(&json).unwrap();
            fields.insert("cents".to_owned(), (euros * 100).to_string().into());
        }
        if let Some(label) = fields.remove("label") {
            fields.insert("slug".to_owned(), label.to_ascii_lowercase().into());
        }
    }

    #[object(migrate = convert)]
    pub(crate) struct Listing {
        cents: u64,
        #[index(unique)]
        slug: Option<String>,
        stock: Map<String, u8>,
    }

    #[handlers]
    impl Listing {
        pub(super) fn create(&mut self, _cx: &mut Turn, slug: String) {
            self.cents = 1_000;
            self.slug = Some(slug);
        }

        pub(super) fn raise(&mut self, _cx: &mut Turn) {
            self.cents += 100;
        }

        pub(crate) fn sell(&mut self, _cx: &mut Turn, size: String) -> u8 {
            let left = self.stock.get(&size).unwrap_or_default() - 1;
            self.stock.insert(size, left);
            left
        }

        pub(super) async fn raise_twice(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
            self.cents += cx.run("quote", || async { Ok(100) }).await?;
            cx.sleep(SECOND).await?;
            self.cents += 100;
            Ok(())
        }

        pub(super) fn price(&self, _cx: &Read) -> u64 {
            self.cents
        }
    }
}

/// The text of AB0572 for an object that the leader cannot read.
pub(crate) const OTHER_CODE: &str = "waits for other code";
const OLD_NODE: usize = 0;
const NEW_NODE: usize = 1;

/// Runs `test` while new code leads, with a client of an old node. The listing `a` costs 10 euros and is not migrated.
fn during_deploy(test: impl AsyncFnOnce(Trio, Client)) {
    Trio::run(Registry::builder().bind::<old::Listing>().build(), async |trio| {
        let client = trio.client(OLD_NODE).await;
        client.object::<old::Listing>("a").create("Tea".into()).await.unwrap();
        trio.deploy(NEW_NODE, Registry::builder().bind::<new::Listing>().build()).await;
        trio.lead(NEW_NODE).await;
        test(trio, client).await;
    });
}

#[test]
fn replica_read_on_old_code_gets_the_value_from_the_leader() {
    during_deploy(async |trio, client| {
        let listing = client.object::<old::Listing>("a");
        listing.raise().await.unwrap();
        trio.advance(SECOND).await;
        for mode in ["linear", "bounded=5s", "stale"] {
            assert_eq!(listing.price().header("x-abide-read", mode).await.unwrap(), 1_100, "{mode}");
        }
    });
}

#[test]
fn watch_on_old_code_follows_the_object_through_its_migration() {
    during_deploy(async |_, client| {
        let listing = client.object::<old::Listing>("a");
        let mut prices = listing.price().watch();
        for expected in [1_000, 1_100, 1_200] {
            assert_eq!(prices.next().await.unwrap().unwrap(), expected);
            listing.raise().await.unwrap();
        }
    });
}

#[test]
fn watch_under_an_old_leader_continues_when_new_code_leads_again() {
    during_deploy(async |trio, client| {
        let listing = client.object::<old::Listing>("a");
        listing.raise().await.unwrap();
        let mut prices = listing.price().watch();
        assert_eq!(prices.next().await.unwrap().unwrap(), 1_100);
        trio.lead(OLD_NODE).await;
        timeout(SECOND * 5, prices.next()).await.unwrap_err();
        trio.lead(NEW_NODE).await;
        listing.raise().await.unwrap();
        assert_eq!(prices.next().await.unwrap().unwrap(), 1_200);
    });
}

#[test]
fn old_leader_refuses_calls_and_reports_the_waiting_message() {
    during_deploy(async |trio, client| {
        let listing = client.object::<old::Listing>("a");
        listing.raise().await.unwrap();
        trio.lead(OLD_NODE).await;
        assert_fails(listing.raise().await, OTHER_CODE);
        assert_fails(listing.price().await, OTHER_CODE);
        assert_fails(listing.price().header("x-abide-read", "stale").await, OTHER_CODE);

        listing.raise().send().await.unwrap();
        trio.advance(SECOND).await;
        let problems = trio.engine(OLD_NODE).await.overview().now().await.problems;
        let why = problems.iter().find(|problem| problem.name == "Listing/a/raise").and_then(|it| it.why.as_ref());
        assert!(why.is_some_and(|why| why.text.contains("migrated or removed `euros`")), "{problems:#?}");

        trio.lead(NEW_NODE).await;
        // This call queues behind the message.
        listing.raise().await.unwrap();
        assert_eq!(listing.price().await.unwrap(), 1_300);
    });
}

async fn create_conflict(client: &Client) {
    for (key, label) in [("a", "tea"), ("b", "Tea"), ("c", "TEA")] {
        client.object::<old::Listing>(key).create(label.into()).await.unwrap();
    }
}

#[test]
fn migration_with_a_unique_conflict_fails_no_unrelated_handler() {
    Server::builder().bind::<old::Listing>().into_world().run(async |world| {
        let client = world.client();
        create_conflict(&client).await;
        world.deploy(Server::builder().bind::<new::Listing>().into_world()).await;
        let listing = |key| client.object::<new::Listing>(key);
        listing("a").raise_twice().await.unwrap();
        // The flow's migration has claimed the value.
        assert_fails(listing("d").create("tea".into()).await, "slug");
        listing("b").raise_twice().await.unwrap();
        listing("c").raise().await.unwrap();
        for (key, expected) in [("a", 1_200), ("b", 1_200), ("c", 1_100)] {
            assert_eq!(listing(key).price().await.unwrap(), expected, "{key}");
        }
    });
}

#[tokio::test]
async fn state_migrate_with_a_unique_conflict_skips_nothing_and_reports_duplicates() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), Server::builder().bind::<old::Listing>()).await;
    create_conflict(&node.client()).await;
    node.stop().await;

    let node = start(dir.path(), Server::builder().bind::<new::Listing>()).await;
    // The partitions check edits only once they have the index, which a claim adds.
    for key in ["d", "e", "f", "g"] {
        node.client().object::<new::Listing>(key).create(key.into()).await.unwrap();
    }
    for expected in [3, 0] {
        let page = admin(&node, "POST /services/Listing/migrate").await.body;
        assert!(page["migrated"] == expected && page["skipped"] == json!([]), "{page}");
    }
    let reported = async {
        while !admin(&node, "GET /now").await.body["problems"].to_string().contains("duplicates") {
            sleep(SECOND / 20).await;
        }
    };
    timeout(SECOND * 60, reported).await.expect("the duplicates are reported");
    assert_fails(node.client().object::<new::Listing>("h").create("tea".into()).await, "slug");
    node.stop().await;
}
