//! Flows that iterate over a `HashMap` or `HashSet`, whose own order differs in every attempt.

mod healthy;
mod upgrades;

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use abide::prelude::*;
use abide_model::level::{self, FeatureLevel};
use abide_model::protocol::Code;
use futures_util::future;
use futures_util::stream::{self, StreamExt as _};
use serde_json::json;

use crate::machine::{Ended, World, json};

type Wages = HashMap<u32, u64>;

const PEOPLE: u32 = 12;

thread_local! {
    static REQUESTS: RefCell<Vec<u32>> = const { RefCell::new(Vec::new()) };
}

/// The bank is down for this request, counted from 0.
const FAILED_REQUEST: usize = 5;

async fn pay(cx: &Flow, person: u32) -> Result<(), Terminal> {
    let transfer = || async move {
        REQUESTS.with_borrow_mut(|requests| requests.push(person));
        if REQUESTS.with_borrow(Vec::len) == FAILED_REQUEST + 1 { Err("503".into()) } else { Ok(()) }
    };
    cx.run("pay", transfer).await
}

async fn pay_each(cx: &Flow, people: impl IntoIterator<Item = u32>) -> Result<(), Terminal> {
    for person in people {
        pay(cx, person).await?;
    }
    Ok(())
}

#[abide::helper]
async fn pay_wages(cx: &Flow, wages: &Wages) -> Result<(), Terminal> {
    for person in wages.keys() {
        pay(cx, *person).await?;
    }
    Ok(())
}

#[abide::helper]
fn list_people(wages: &Wages) -> Vec<u32> {
    wages.keys().copied().collect()
}

/// Returns two teams, whose keys fall as their people rise.
fn teams() -> HashMap<u32, HashSet<u32>> {
    HashMap::from([(1, (0..PEOPLE / 2).collect()), (0, (PEOPLE / 2..PEOPLE).collect())])
}

fn members(teams: &[Wages]) -> impl Iterator<Item = (&u32, &u64)> {
    teams.iter().flatten()
}

fn each_team(teams: &HashMap<u32, HashSet<u32>>) -> impl Iterator<Item = &HashSet<u32>> {
    teams.values()
}

fn people_of(wages: &Wages) -> impl Iterator<Item = u32> {
    wages.keys().copied()
}

/// Wages fall as the keys rise, so the order of values differs from that of keys.
fn wages() -> Wages {
    (0..PEOPLE).map(|person| (person, u64::from(PEOPLE - person))).collect()
}

fn earner(wage: u64) -> u32 {
    PEOPLE - u32::try_from(wage).unwrap()
}

#[derive(Serialize, PartialEq, Eq, Hash)]
struct JsonKey(u32);

#[derive(PartialEq, Eq, Hash)]
struct HashKey(u32);

struct Unsortable(u32);

#[object]
struct Payroll {
    wages: Wages,
}

/// Defines a flow for each spelling, and a constant with their names.
macro_rules! spellings {
    ($names:ident: $object:ident, |$cx:ident, $wages:ident| { $($name:ident $body:block)* }) => {
        const $names: &[&str] = &[$(stringify!($name)),*];

        #[service]
        struct $object;

        #[handlers]
        impl $object {$(
            async fn $name(&self, $cx: &mut Flow, $wages: Wages) -> Result<(), Terminal> {
                $body;
                Ok(())
            }
        )*}
    };
}

spellings!(SORTED: SortedPayroll, |cx, wages| {
    borrowed_map { for (person, _) in &wages { pay(cx, *person).await?; } }
    owned_map { for (person, _) in wages { pay(cx, person).await?; } }
    changed_map { for (person, wage) in &mut { wages } { *wage += 1; pay(cx, *person).await?; } }
    drained_map { for (person, _) in { wages }.drain() { pay(cx, person).await?; } }
    keys { for person in wages.keys() { pay(cx, *person).await?; } }
    adapters { for (_, person) in wages.into_keys().enumerate().take(99) { pay(cx, person).await?; } }
    collected { pay_each(cx, wages.keys().copied().collect::<Vec<_>>()).await? }
    argument { pay_each(cx, wages.into_keys()).await? }
    function_path { pay_each(cx, HashMap::into_keys(wages)).await? }
    while_let {
        let mut entries = wages.iter();
        while let Some((person, _)) = entries.next().filter(|(_, wage)| **wage > 0) { pay(cx, *person).await?; }
    }
    annotated {
        let people: std::collections::hash_map::Keys<'_, u32, u64> = wages.keys();
        for person in people { pay(cx, *person).await?; }
    }
    values { for wage in wages.values() { pay(cx, earner(*wage)).await?; } }
    owned_values { pay_each(cx, wages.clone().into_values().map(earner)).await? }
    changed_values { for wage in (wages,).0.values_mut() { pay(cx, earner(*wage)).await?; } }
    shared_values { for wage in Arc::new(&wages).values() { pay(cx, earner(*wage)).await?; } }
    set { for person in &people_of(&wages).collect::<HashSet<_>>() { pay(cx, *person).await?; } }
    set_difference {
        let people: HashSet<_> = people_of(&wages).collect();
        pay_each(cx, people.difference(&HashSet::from([99])).copied()).await?;
    }
    extended {
        let mut people = Vec::new();
        people.extend(people_of(&wages).collect::<HashSet<_>>());
        pay_each(cx, people).await?;
    }
    zipped { for (_, (person, _)) in (0..).zip(&wages) { pay(cx, *person).await?; } }
    built_from_iter { for (person, _) in Vec::from_iter(wages) { pay(cx, person).await?; } }
    flattened {
        let teams = Vec::from([wages]);
        for (person, _) in teams.iter().flatten() { pay(cx, *person).await?; }
    }
    flattened_lookups {
        let teams = teams();
        for person in [1, 7, 0].iter().filter_map(|team| teams.get(team)).flatten() { pay(cx, *person).await?; }
        drop(wages);
    }
    flattened_variable {
        let teams = HashMap::from([(0, wages)]);
        let all = teams.values();
        for (person, _) in all.flatten() { pay(cx, *person).await?; }
    }
    flattened_iterators {
        let teams = HashMap::from([(0, wages)]);
        let people: Vec<_> = teams.get(&0).map(HashMap::keys).into_iter().flatten().copied().collect();
        pay_each(cx, people).await?;
    }
    flat_mapped_by_path { pay_each(cx, [wages].into_iter().flat_map(HashMap::into_keys)).await? }
    free_helper { pay_wages(cx, &wages).await? }
    free_sync_helper { pay_each(cx, list_people(&wages)).await? }
    flat_mapped { for (person, _) in [(0, wages)].iter().flat_map(|(_, team)| team) { pay(cx, *person).await?; } }
    in_macro {
        let order = json!({ "people": wages.keys().collect::<Vec<_>>() });
        pay_each(cx, serde_json::from_value::<Vec<u32>>(order["people"].clone()).unwrap()).await?;
    }
    in_async_block { async { for person in wages.keys() { pay(cx, *person).await.unwrap(); } }.await }
    streamed {
        let mut entries = stream::iter(&wages);
        while let Some((person, _)) = entries.next().await { pay(cx, *person).await?; }
    }
    hidden_iterator { for person in people_of(&wages) { pay(cx, person).await?; } }
});

spellings!(REPEATABLE: RepeatablePayroll, |cx, wages| {
    json_keys {
        let people: HashSet<_> = people_of(&wages).map(JsonKey).collect();
        for person in people { pay(cx, person.0).await?; }
    }
    hash_keys {
        let people: HashSet<_> = people_of(&wages).map(HashKey).collect();
        pay_each(cx, people.iter().map(|person| person.0)).await?;
    }
    keys_inferred_later {
        let mut people = HashSet::new();
        for _ in 0..2 {
            for person in &people { pay(cx, HashKey::number(person)).await?; }
            people.extend(people_of(&wages).map(HashKey));
        }
    }
    joined { cx.join_all(wages.keys().map(|person| pay(cx, *person))).await }
    joined_entries { cx.join_all(wages.into_iter().map(|(person, _)| pay(cx, person))).await }
    joined_values {
        let payments: HashMap<_, _> = people_of(&wages).map(|person| (person, pay(cx, person))).collect();
        cx.join_all(payments.into_values()).await
    }
});

spellings!(REFUSED: RefusedPayroll, |cx, wages| {
    joined { cx.join_all(people_of(&wages).map(|person| pay(cx, person))).await }
    selected { cx.select_all(people_of(&wages).map(|person| pay(cx, person))).await.1? }
    joined_by_another_crate { future::join_all(people_of(&wages).map(|person| pay(cx, person))).await }
    flattened { for (person, _) in members(&[wages]) { pay(cx, *person).await?; } }
    hidden_tables { for person in each_team(&teams()).flatten() { pay(cx, *person).await?; } drop(wages); }
    truncated { for person in people_of(&wages).take(3) { pay(cx, person).await?; } }
    unsortable { for person in people_of(&wages).map(Unsortable) { pay(cx, person.0).await?; } }
});

impl HashKey {
    fn number(&self) -> u32 {
        self.0
    }
}

#[handlers]
impl Payroll {
    async fn in_helper(&mut self, cx: &mut Flow, wages: Wages) -> Result<(), Terminal> {
        self.wages = wages;
        self.pay_all(cx).await
    }

    #[abide::helper]
    async fn pay_all(&mut self, cx: &Flow) -> Result<(), Terminal> {
        for person in self.wages.keys() {
            pay(cx, *person).await?;
        }
        Ok(())
    }

    async fn in_sync_helper(&mut self, cx: &mut Flow, wages: Wages) -> Result<(), Terminal> {
        self.wages = wages;
        pay_each(cx, self.people()).await
    }

    #[abide::helper]
    fn people(&self) -> Vec<u32> {
        self.wages.keys().copied().collect()
    }

    async fn in_operand(&mut self, cx: &mut Flow, wages: Wages) -> Result<(), Terminal> {
        self.wages = wages;
        pay_each(cx, self.wages.keys().copied()).await
    }

    async fn select(&mut self, cx: &mut Flow, wages: Wages) -> usize {
        cx.select_all(wages.values().map(|wage| cx.sleep(Duration::from_secs(*wage)))).await.0
    }

    async fn totals(&mut self, _cx: &mut Flow) -> (f64, f64) {
        let prices: HashMap<_, _> = prices().collect();
        (prices.values().sum(), prices.values().product::<f64>())
    }
}

/// Their sum and their product are rounded differently in most orders.
fn prices() -> impl Iterator<Item = (u32, f64)> {
    (1..200).map(|item| (item, 10.0 / f64::from(item)))
}

const SORTING_LEVEL: FeatureLevel = FeatureLevel(level::RANDOM_SECRETS as u32);

fn payroll<T: abide::Handlers>(handler: &str) -> World {
    REQUESTS.take();
    let mut world = World::new::<T>(handler, json(wages()));
    world.level = SORTING_LEVEL;
    world
}

/// Retries the flow after the bank's failure, and returns the people that the bank has paid.
fn paid(mut world: World) -> Vec<u32> {
    let ended = (0..3).map(|_| world.run()).find(|ended| *ended == Ended::Done);
    assert!(ended.is_some(), "{:?}", world.run());
    assert!(world.attempts > 1);
    let mut requests = REQUESTS.take();
    requests.remove(FAILED_REQUEST);
    requests
}

fn everyone() -> Vec<u32> {
    (0..PEOPLE).collect()
}

#[test]
fn loop_over_a_hash_table_with_a_retry_pays_everyone_once_in_key_order() {
    for handler in SORTED {
        assert_eq!(paid(payroll::<SortedPayroll>(handler)), everyone(), "{handler}");
    }
    for handler in ["in_helper", "in_sync_helper", "in_operand"] {
        assert_eq!(paid(payroll::<Payroll>(handler)), everyone(), "{handler}");
    }
}

#[test]
fn joined_steps_and_keys_without_ord_with_a_retry_pay_everyone_once() {
    for handler in REPEATABLE {
        let mut people = paid(payroll::<RepeatablePayroll>(handler));
        people.sort_unstable();
        assert_eq!(people, everyone(), "{handler}");
    }
}

#[test]
fn keys_without_ord_keep_their_order_in_every_release() {
    assert_eq!(paid(payroll::<RepeatablePayroll>("json_keys")), [0, 1, 10, 11, 2, 3, 4, 5, 6, 7, 8, 9]);
    assert_eq!(paid(payroll::<RepeatablePayroll>("hash_keys")), everyone());
}

#[test]
fn select_all_over_a_hash_map_returns_the_position_of_the_key() {
    let mut world = payroll::<Payroll>("select");
    world.suspend = true;
    assert_eq!(world.run(), Ended::Done);
    assert_eq!(world.outcome, Some(Ok((PEOPLE - 1).to_string())));
}

#[test]
fn hidden_hash_order_that_cannot_be_sorted_fails_before_any_effect() {
    for handler in REFUSED {
        let mut world = payroll::<RefusedPayroll>(handler);
        let Ended::Failed(failure, _) = world.run() else { panic!("`{handler}` has not failed") };
        assert!(failure.message.contains("use a `BTreeMap`"), "{handler}: {}", failure.message);
        assert!(REQUESTS.take().is_empty(), "{handler}");
        assert!(world.journal.iter().all(|entry| entry.message().code != Code::RUN), "{handler}");
    }
}

#[test]
fn sum_and_product_of_floats_follow_the_order_of_keys() {
    let values = || prices().map(|(_, price)| price);
    let expected = serde_json::to_string(&(values().sum::<f64>(), values().product::<f64>())).unwrap();
    for _ in 0..10 {
        let mut world = World::new::<Payroll>("totals", bytes::Bytes::new());
        world.level = SORTING_LEVEL;
        assert_eq!(world.run(), Ended::Done);
        assert_eq!(world.outcome, Some(Ok(expected.clone())));
    }
}
