//! Code that the sorting of hash tables must leave as it is. Most of it would fail to compile otherwise.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap, HashSet, hash_map};
use std::hash::Hash;

use abide::prelude::*;
use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, future, stream};

use super::SORTING_LEVEL;
use crate::machine::{Ended, World};

/// Has the method names of a map, with other meanings.
#[derive(Default)]
struct Query {
    words: Vec<u8>,
    labels: HashSet<u8>,
}

impl Query {
    fn values(self) -> Vec<u8> {
        self.words
    }

    fn keys(&self) -> &HashSet<u8> {
        &self.labels
    }

    fn into_keys<T: From<usize>>(self) -> T {
        self.words.len().into()
    }

    fn flatten(&self) -> &[u8] {
        &self.words
    }

    fn drain(&mut self) -> &Vec<u8> {
        self.labels.clear();
        &self.words
    }

    fn extend(&mut self, labels: HashSet<u8>) {
        self.labels.extend(labels);
    }

    async fn union(&self, other: u8) -> usize {
        std::future::ready(self.words.len() + usize::from(other)).await
    }
}

fn count_keys(keys: hash_map::Keys<'_, u8, f64>) -> usize {
    keys.count()
}

fn length(bytes: &[u8]) -> usize {
    bytes.len()
}

fn prices() -> HashMap<u8, f64> {
    (0..20).map(|item| (item, -f64::from(item))).collect()
}

#[object]
struct Shop {
    stock: HashMap<u8, u32>,
}

#[handlers]
impl Shop {
    async fn inference(&mut self, cx: &mut Flow) -> Result<Vec<u32>, Terminal> {
        let mut counts = HashMap::new();
        let mut total = 0;
        for round in [1, 2] {
            for count in counts.values() {
                total += count;
            }
            counts.insert(round, 7_u8);
        }
        assert_eq!(total, 7_u8);

        let halves = Vec::from([0.5, 1.5]);
        for half in halves.iter().map(|half| half * 2.0) {
            cx.sleep(Duration::from_secs_f64(half)).await?;
        }

        let numbers = (0..3).collect();
        let mut copy: Vec<u32> = Vec::new();
        copy.extend(&numbers);
        #[allow(clippy::clone_on_copy)]
        for number in &numbers {
            self.stock.insert(0, u32::clone(number));
            cx.sleep(Duration::ZERO).await?;
        }
        assert_eq!(copy, [0, 1, 2]);
        Ok(numbers)
    }

    async fn own_methods(&mut self, _cx: &mut Flow) {
        let mut query = Query::default();
        query.extend(HashSet::from([1, 2]));
        let labels = query.keys();
        assert!(labels.contains(&1) && query.keys().contains(&2));
        assert_eq!(length(query.drain()), 0);
        assert_eq!(query.union(3).await, 3);
        assert_eq!(query.values(), Query::default().values());
        let count: usize = Query::default().into_keys();
        assert_eq!(count, 0);
    }

    async fn iterator_types(&mut self, _cx: &mut Flow) {
        let prices = prices();
        assert_eq!(count_keys(prices.keys()), 20);
        let items = if prices.is_empty() { prices.keys() } else { HashMap::keys(&prices) };
        assert_eq!((items.len(), items.clone().last()), (20, Some(&19)));
        let boxed: Box<dyn Iterator<Item = &u8>> = Box::new(prices.keys());
        assert_eq!(boxed.count(), 20);
        assert_eq!(format!("{:?}", HashSet::from([2, 1]).iter()), "[1, 2]");

        let bytes = Vec::from([1_u8, 2]);
        let rest = bytes.iter();
        assert_eq!(rest.as_slice(), [1, 2]);
        assert_eq!(BTreeMap::from([(1, 2), (3, 4)]).values().next_back(), Some(&4));
        assert_eq!(self.first_key(&prices), Some(&0));
    }

    #[abide::helper]
    fn first_key<'a, K: Eq + Hash, V>(&self, map: &'a HashMap<K, V>) -> Option<&'a K> {
        map.keys().nth(self.stock.len())
    }

    #[abide::helper]
    fn items(&self) -> impl ExactSizeIterator<Item = &u8> {
        self.stock.keys()
    }

    async fn borrows(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.stock = HashMap::from([(1, 1), (2, 2), (3, 3)]);
        assert!(self.items().eq(&[1, 2, 3]));
        if let Some(item) = self.stock.keys().next().copied() {
            self.stock.remove(&item);
        }
        for (item, count) in self.stock.drain().collect::<Vec<_>>() {
            self.stock.insert(item, count + 1);
        }
        for (item, count) in &self.stock {
            if *count == 4 {
                self.stock = HashMap::from([(*item, 0)]);
                break;
            }
        }
        let shared = RefCell::new(prices());
        let sum: f64 = shared.borrow().values().take(3).sum();
        assert!(sum < -2.5 && sum > -3.5);

        let mut endless = std::iter::repeat(Duration::ZERO);
        for pause in &mut endless {
            if cx.sleep(pause).await.is_ok() {
                break;
            }
        }
        assert_eq!(self.stock, HashMap::from([(3, 0)]));
        Ok(())
    }

    async fn keys_and_values(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let shelves = HashMap::from([("top", prices())]);
        let prices = &shelves["top"];
        let items: Vec<_> = prices.keys().collect();
        let expected: Vec<_> = items.iter().map(|item| prices[item]).collect();
        let in_step: Vec<f64> = cx.run("list", || async { Ok(prices.values().copied().collect()) }).await?;
        assert_eq!(in_step, expected);
        assert!(shelves["top"].values().eq(&expected));
        assert!(shelves.get("top").unwrap().values().eq(&expected));
        Ok(())
    }

    async fn flattening(&mut self, _cx: &mut Flow) {
        let query = Query::default();
        assert_eq!(query.flatten(), query.flatten());
        let nested = RefCell::new(Some(Some(1)));
        let borrowed = nested.borrow();
        assert_eq!(borrowed.flatten(), borrowed.flatten());
        assert_eq!(Ok::<_, ()>(Ok(1)).flatten(), Ok(1));
        assert_eq!(future::ready(future::ready(1)).flatten().now_or_never(), Some(1));
        assert_eq!(stream::iter([stream::iter([1, 2])]).flatten().count().now_or_never(), Some(2));
        assert_eq!([[1, 2], [3, 4]].iter().flatten().next_back(), Some(&4));

        let tiers = [HashSet::from([9, 8, 7]), HashSet::new(), HashSet::from([3, 2, 1])];
        assert!(tiers.iter().cycle().flatten().take(7).eq(&[7, 8, 9, 1, 2, 3, 7]));
        let mut remaining = tiers.iter();
        let borrowed = &mut remaining;
        assert_eq!(borrowed.flatten().min_by_key(|item| **item), Some(&1));
        assert_eq!(borrowed.len(), 0);
    }

    async fn defaults(&mut self, _cx: &mut Flow) {
        let shelves = HashMap::from([("top", prices())]);
        let items = shelves.get("bottom").map(|shelf| shelf.keys()).unwrap_or_default();
        assert_eq!(items.len(), 0);
        let sets = [HashSet::from([1])];
        let items = sets.get(2..).map(|rest| rest.iter().flatten()).unwrap_or_default();
        assert_eq!(items.count(), 0);
    }

    async fn assertion(&mut self, _cx: &mut Flow) {
        assert!(self.stock.keys().eq(&[1]));
    }
}

#[test]
fn healthy_iteration_in_a_flow_compiles_and_keeps_its_result() {
    for handler in
        ["inference", "own_methods", "iterator_types", "borrows", "keys_and_values", "flattening", "defaults"]
    {
        let mut world = World::new::<Shop>(handler, Bytes::new());
        world.level = SORTING_LEVEL;
        assert_eq!(world.run(), Ended::Done, "{handler}");
        assert!(world.outcome.unwrap().is_ok(), "{handler}");
    }
}

#[test]
#[should_panic(expected = "assertion failed: self.stock.keys().eq(&[1])")]
fn failed_assertion_in_a_flow_prints_the_written_condition() {
    World::new::<Shop>("assertion", Bytes::new()).run();
}
