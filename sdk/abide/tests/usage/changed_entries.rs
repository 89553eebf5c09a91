//! Collections and limits under builds whose declarations differ.

mod limits;
mod members;
mod remains;

use std::collections::BTreeMap;

use abide::prelude::*;
use abide::testing::{World, WorldBuilder, crash_at_every_commit};
use abide::{Log, Map};

use crate::{SECOND, assert_fails};

const MIB: usize = 1 << 20;

mod old {
    use super::*;

    #[object]
    pub(crate) struct Store {
        prices: Map<String, u64>,
        points: Map<u64, u64>,
        visits: Map<(u64, u64), ()>,
        sales: Log<u64>,
        urls: BTreeMap<String, u64>,
        tickets: BTreeMap<i128, u64>,
        texts: Vec<String>,
    }

    #[handlers]
    impl Store {
        pub(crate) fn fill(&mut self, _cx: &mut Turn, count: u64) {
            self.prices.extend([("tea".to_owned(), 200), ("cake".to_owned(), 450), ("jam".to_owned(), 300)]);
            self.points.extend((0..count).map(|member| (member, 10 * member)));
            self.visits.extend((0..count).map(|day| ((1, day), ())));
            self.sales.extend(0..count);
            self.tickets.extend([(i128::MIN, 1), (7, 2), (i128::MAX, 3)]);
        }

        pub(crate) fn visit(&mut self, _cx: &mut Turn, url: String) {
            *self.urls.entry(url).or_default() += 1;
        }

        pub(crate) fn write(&mut self, _cx: &mut Turn, sizes: Vec<usize>) {
            self.texts.extend(sizes.into_iter().map(|size| "x".repeat(size)));
        }

        pub(crate) async fn record(&mut self, cx: &mut Flow) -> Result<u64, Terminal> {
            for round in 0..3 {
                self.texts.push(round.to_string());
                self.urls.insert("/home".to_owned(), 1);
                self.prices.insert(round.to_string(), round);
                cx.sleep(60 * SECOND).await?;
            }
            Ok(self.texts.len() as u64)
        }
    }
}

/// Turns the plain fields into collections.
mod converted {
    use super::*;

    #[object]
    pub(crate) struct Store {
        prices: Map<String, u64>,
        pub(crate) urls: Map<String, u64>,
        pub(crate) tickets: Map<i128, u64>,
        pub(crate) texts: Log<String>,
    }

    #[handlers]
    impl Store {
        pub(crate) fn visit(&mut self, _cx: &mut Turn, url: String) -> u64 {
            let visits = self.urls.get(&url).unwrap_or(0) + 1;
            self.urls.insert(url, visits);
            visits
        }

        pub(crate) fn forget(&mut self, _cx: &mut Turn, url: String) -> Option<u64> {
            self.urls.remove(&url)
        }

        pub(crate) fn urls_from(&self, _cx: &Read, from: String) -> Vec<usize> {
            self.urls.range(from..).map(|(url, _)| url.len()).collect()
        }

        pub(crate) fn ticket(&mut self, _cx: &mut Turn) {
            self.tickets.insert(1 << 100, 4);
        }

        pub(crate) fn write(&mut self, _cx: &mut Turn, size: usize) -> u64 {
            self.texts.push("x".repeat(size))
        }

        pub(crate) fn trim(&mut self, _cx: &mut Turn, before: u64) {
            self.texts.trim(before);
        }

        pub(crate) fn sizes(&self, _cx: &Read) -> Vec<usize> {
            self.texts.iter().map(|text| text.len()).collect()
        }

        pub(crate) async fn record(&mut self, cx: &mut Flow) -> Result<u64, Terminal> {
            for round in 0..3 {
                self.texts.push(round.to_string());
                self.urls.insert("/home".to_owned(), 1);
                self.prices.insert(round.to_string(), round);
                cx.sleep(60 * SECOND).await?;
            }
            Ok(self.texts.len())
        }
    }
}

/// Changes the types of keys and values.
mod retyped {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    pub(crate) struct Price {
        pub(crate) cents: u64,
    }

    #[object]
    pub(crate) struct Store {
        pub(crate) prices: Map<String, Price>,
        pub(crate) points: Map<String, u64>,
        visits: Map<(u64, String), ()>,
        pub(crate) sales: Log<Price>,
    }

    #[handlers]
    impl Store {
        pub(crate) fn set_price(&mut self, _cx: &mut Turn, (name, cents): (String, Option<u64>)) -> u64 {
            match cents {
                Some(cents) => self.prices.insert(name, Price { cents }),
                None => self.prices.remove(&name),
            };
            self.prices.len()
        }

        pub(crate) fn earn(&mut self, _cx: &mut Turn, member: String) -> u64 {
            let points = self.points.get(&member).unwrap_or(0) + 1;
            self.points.insert(member, points);
            points
        }

        pub(crate) fn members_from(&self, _cx: &Read, from: String) -> usize {
            self.points.range(from..).count()
        }

        pub(crate) fn has_visited(&self, _cx: &Read, day: String) -> bool {
            self.visits.contains_key(&(1, day))
        }

        pub(crate) fn migrate_prices(&mut self, _cx: &mut Turn) -> Option<String> {
            self.prices.migrate(None, |name: String, cents: u64| Some((name, Price { cents })))
        }

        pub(crate) fn migrate_points(&mut self, _cx: &mut Turn, from: Option<String>) -> Option<String> {
            self.points.migrate(from, |member: u64, points: u64| (member > 0).then(|| (member.to_string(), points)))
        }

        pub(crate) fn merge_points(&mut self, _cx: &mut Turn) -> Option<String> {
            self.points.migrate(None, |_: u64, points: u64| Some(("all".to_owned(), points)))
        }

        /// Puts new keys before and after the old ones.
        pub(crate) fn migrate_visits(&mut self, _cx: &mut Turn, from: Option<String>) -> Option<String> {
            self.visits.migrate(from, |(_, day): (u64, u64), (): ()| Some(((day % 2, day.to_string()), ())))
        }

        pub(crate) fn migrate_sales(&mut self, _cx: &mut Turn, from: u64) -> Option<u64> {
            self.sales.migrate(from, |cents: u64| Price { cents })
        }
    }
}

fn old() -> WorldBuilder {
    World::builder().bind::<old::Store>().partitions(1)
}

fn converted() -> WorldBuilder {
    World::builder().bind::<converted::Store>()
}

async fn fill_and_retype(world: &World, count: u64) {
    world.client().object::<old::Store>("a").fill(count).await.unwrap();
    world.deploy(World::builder().bind::<retyped::Store>().accept_loss("Store")).await;
}

#[abide::test(bind(old::Store))]
async fn value_of_an_old_type_stays_until_it_is_migrated(world: World) {
    fill_and_retype(&world, 1_200).await;
    let store = world.client().object::<retyped::Store>("a");
    assert_fails(store.set_price(("jam".to_owned(), Some(1))).await, "convert it with the collection's `migrate`");
    assert_fails(store.set_price(("jam".to_owned(), None)).await, "convert it with the collection's `migrate`");
    assert_eq!(store.migrate_prices().await.unwrap(), None);
    assert_eq!(store.set_price(("tea".to_owned(), Some(250))).await.unwrap(), 3);
    assert_eq!(store.set_price(("cake".to_owned(), None)).await.unwrap(), 2);
    assert_eq!(store.migrate_sales(0).await.unwrap(), Some(1_000));
    assert_eq!(store.migrate_sales(1_000).await.unwrap(), None);

    let state = world.state::<retyped::Store>("a");
    let prices: Vec<_> = state.prices.iter().map(|(name, price)| (name, price.cents)).collect();
    assert_eq!(prices, [("jam".to_owned(), 300), ("tea".to_owned(), 250)]);
    assert!(state.sales.iter().map(|price| price.cents).eq(0..1_200));
    assert_eq!(state.sales.len(), 1_200);
}

#[abide::test(bind(old::Store))]
async fn lookup_beside_keys_of_an_old_type_fails_until_they_are_migrated(world: World) {
    fill_and_retype(&world, 1_200).await;
    let store = world.client().object::<retyped::Store>("a");
    assert_fails(store.earn("7".to_owned()).await, "a map has a key that a `");
    assert_fails(store.members_from("1".to_owned()).await, "`Map::migrate`");
    assert_fails(store.merge_points().await, "an entry cannot move, because another entry has its new key");

    let mut from = store.migrate_points(None).await.unwrap();
    assert_fails(store.earn("1100".to_owned()).await, "only partly migrated");
    while from.is_some() {
        from = store.migrate_points(from).await.unwrap();
    }
    assert_eq!(store.earn("1100".to_owned()).await.unwrap(), 11_001);
    assert_eq!(store.earn("0".to_owned()).await.unwrap(), 1);
    assert_eq!(world.state::<retyped::Store>("a").points.len(), 1_200);
}

#[abide::test(bind(old::Store))]
async fn old_keys_between_migrated_ones_are_not_missed_after_a_crash(world: World) {
    fill_and_retype(&world, 1_200).await;
    let store = world.client().object::<retyped::Store>("a");
    let mut from = store.migrate_visits(None).await.unwrap();
    world.crash().await;
    assert_fails(store.has_visited("1101".to_owned()).await, "only partly migrated");
    while from.is_some() {
        from = store.migrate_visits(from).await.unwrap();
    }
    assert!(store.has_visited("1101".to_owned()).await.unwrap());
    assert!(!store.has_visited("2".to_owned()).await.unwrap());
}

#[abide::test(bind(old::Store))]
async fn plain_map_with_long_and_wide_keys_converts(world: World) {
    let long = |end: &str| "k".repeat(1_100) + end;
    let before = world.client().object::<old::Store>("a");
    before.fill(0).await.unwrap();
    for url in [long("a"), long("bb"), "/".to_owned()] {
        before.visit(url).await.unwrap();
    }
    world.deploy(converted()).await;
    let store = world.client().object::<converted::Store>("a");
    assert_eq!(store.visit("zz".to_owned()).await.unwrap(), 1);
    assert_eq!(store.visit(long("a")).await.unwrap(), 2);
    assert_fails(store.visit(long("new")).await, "more than the limit of 1024");
    store.ticket().await.unwrap();

    world.crash().await;
    assert_eq!(store.urls_from(String::new()).await.unwrap(), [1, 1_101, 1_102, 2]);
    assert_eq!(store.urls_from(long("b")).await.unwrap(), [1_102, 2]);
    assert_eq!(store.forget(long("a")).await.unwrap(), Some(2));
    assert_eq!(store.forget(long("bb")).await.unwrap(), Some(1));
    let state = world.state::<converted::Store>("a");
    assert_eq!((state.urls.len(), state.urls.iter().count()), (2, 2));
    assert!(state.tickets.iter().eq([(i128::MIN, 1), (7, 2), (1 << 100, 4), (i128::MAX, 3)]));
}

#[abide::test(bind(old::Store))]
async fn large_list_converts_in_portions_with_crashes_between_them(world: World) {
    let mut sizes: Vec<usize> = (0..20).map(|index| MIB / 2 + index).collect();
    sizes[1] = MIB + 1;
    world.client().object::<old::Store>("a").write(sizes.clone()).await.unwrap();
    world.deploy(converted()).await;
    let store = world.client().object::<converted::Store>("a");
    for size in 1..=2 {
        assert_eq!(store.write(size).await.unwrap(), sizes.len() as u64);
        sizes.push(size);
        world.crash().await;
        assert_eq!(store.sizes().await.unwrap(), sizes);
    }
    store.trim(2).await.unwrap();
    assert_eq!(store.sizes().await.unwrap(), sizes[2..]);
}

#[test]
fn flow_that_journaled_plain_fields_continues_with_collections() {
    for rounds_before in 1..=2 {
        crash_at_every_commit(old, async |world| {
            let before = world.client().object::<old::Store>("a");
            before.visit("k".repeat(1_100)).await.unwrap();
            let (count, ()) = tokio::join!(before.record(), async {
                world.advance((60 * rounds_before - 20) * SECOND).await;
                world.deploy(converted()).await;
            });
            assert_eq!(count.unwrap(), 3);
            let state = world.state::<converted::Store>("a");
            assert!(state.texts.iter().eq(["0", "1", "2"]));
            assert_eq!((state.urls.len(), state.urls.get("/home")), (2, Some(1)));
        });
    }
}
