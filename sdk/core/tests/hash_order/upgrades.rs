//! Flows that iterate over hash tables across a deploy, or across the upgrade from a release that does not sort.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, DefaultHasher};

use abide::prelude::*;
use abide_model::id::Millis;
use abide_model::protocol::{Code, Input, RawMessage};
use abide_model::table::JournalRow;

use super::{REQUESTS, SORTING_LEVEL, everyone, paid, pay_each, payroll};
use crate::machine::{Ended, World};

type UnseededWages = HashMap<u32, u64, BuildHasherDefault<DefaultHasher>>;

/// Iterates like a flow of a build that does not sort.
fn unsorted_people(wages: &UnseededWages) -> Vec<u32> {
    wages.keys().copied().collect()
}

#[service]
struct Payday;

#[handlers]
impl Payday {
    async fn unsorted(&self, cx: &mut Flow, wages: UnseededWages) -> Result<(), Terminal> {
        pay_each(cx, unsorted_people(&wages)).await
    }

    async fn at_once(&self, cx: &mut Flow, wages: UnseededWages) -> Result<(), Terminal> {
        pay_each(cx, wages.keys().copied()).await
    }

    /// Returns the people in the order before the wait.
    async fn listed(&self, cx: &mut Flow, wages: UnseededWages) -> Result<Vec<u32>, Terminal> {
        let people = wages.keys().copied().collect();
        cx.sleep(Duration::from_secs(5)).await?;
        pay_each(cx, wages.keys().copied()).await?;
        Ok(people)
    }

    async fn unlisted(&self, cx: &mut Flow, wages: UnseededWages) -> Result<(), Terminal> {
        cx.sleep(Duration::from_secs(5)).await?;
        pay_each(cx, wages.keys().copied()).await
    }
}

/// Returns the order of the flow's map, which depends on the order of the entries in its input.
fn own_order(world: &World) -> Vec<u32> {
    let input: Input = world.journal[0].message().decode().unwrap();
    let people = unsorted_people(&serde_json::from_slice(&input.value.unwrap().content).unwrap());
    assert_ne!(people, everyone());
    people
}

/// Returns a flow in a cluster that still has nodes of the previous release.
fn before_upgrade(handler: &str) -> World {
    let mut world = payroll::<Payday>(handler);
    world.level.0 -= 1;
    world
}

/// Crashes the flow after its sleep is in the journal, and forgets any later request.
fn fall_asleep(world: &mut World) {
    let mut attempt = world.start();
    world.drive(&mut attempt, 1);
    assert!(world.journal.iter().any(|entry| entry.message().code == Code::SLEEP));
    assert!(world.journal.iter().all(|entry| entry.message().code != Code::RUN));
    REQUESTS.take();
}

fn has_gate(world: &World) -> bool {
    world.journal.iter().any(|entry| entry.message().code == Code::GATE)
}

/// Retries the flow after the bank's failure, and returns its result.
fn listed_people(world: &mut World) -> Vec<u32> {
    assert!(matches!(world.run(), Ended::Failed(..)));
    assert_eq!(world.run(), Ended::Done);
    serde_json::from_str(world.outcome.as_ref().unwrap().as_ref().unwrap()).unwrap()
}

fn assert_paid_in_key_order() {
    let mut requests = REQUESTS.take();
    requests.dedup();
    assert_eq!(requests, everyone());
}

#[test]
fn waiting_flow_of_an_earlier_build_keeps_the_order_of_its_unseeded_map() {
    let mut world = payroll::<Payday>("unsorted");
    assert!(matches!(world.run(), Ended::Failed(..)));
    world.deploy::<Payday>("at_once");
    let expected = own_order(&world);
    assert_eq!(paid(world), expected);
}

#[test]
fn flow_in_a_rolling_upgrade_continues_on_an_earlier_build() {
    let mut world = before_upgrade("at_once");
    assert!(matches!(world.run(), Ended::Failed(..)));
    assert!(!has_gate(&world));
    world.deploy::<Payday>("unsorted");
    let expected = own_order(&world);
    assert_eq!(paid(world), expected);
}

#[test]
fn flow_that_iterated_before_the_upgrade_sorts_only_its_later_iterations() {
    let mut world = before_upgrade("listed");
    fall_asleep(&mut world);
    world.level = SORTING_LEVEL;
    assert_eq!(listed_people(&mut world), own_order(&world));
    assert_paid_in_key_order();
}

#[test]
fn deploy_that_adds_an_iteration_before_a_wait_leaves_the_later_loop_sorted() {
    let mut world = payroll::<Payday>("unlisted");
    fall_asleep(&mut world);
    world.deploy::<Payday>("listed");
    listed_people(&mut world);
    assert_paid_in_key_order();
}

#[test]
fn flow_with_a_random_secret_sorts_every_iteration_without_a_gate() {
    let mut world = payroll::<Payday>("unlisted");
    let input = Input { random_secret: 1, ..world.journal[0].message().decode().unwrap() };
    world.journal[0] = JournalRow::new(RawMessage::new(Code::INPUT, &input), Millis(0));
    fall_asleep(&mut world);
    world.deploy::<Payday>("listed");
    assert_eq!(listed_people(&mut world), everyone());
    assert_paid_in_key_order();
    assert!(!has_gate(&world));
}
