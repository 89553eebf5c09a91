//! Flows and migrations on state from which `#[serde(from)]` computes a field.

use std::sync::atomic::{AtomicU32, Ordering};

use abide::prelude::*;
use abide::service::{Fields, StateError};
use abide::{Entity, Executor, Handlers};
use serde::{Deserialize, Serialize};

use crate::machine::{Ended, World, json};

/// The credit of a customer from before credits were stored.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Grant {
    Fixed,
    Unlimited,
    /// Differs at each load, like a value from the clock.
    Rising,
}

impl Grant {
    fn credit(self) -> f64 {
        static LOADS: AtomicU32 = AtomicU32::new(100);
        match self {
            Self::Fixed => 100.0,
            Self::Unlimited => f64::INFINITY,
            Self::Rising => LOADS.fetch_add(1, Ordering::Relaxed).into(),
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Plan {
    version: Option<u32>,
    grant: Option<Grant>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StoredTerms {
    plan: Plan,
    grant: Option<Grant>,
    credit: Option<f64>,
    is_early: Option<bool>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(from = "StoredTerms")]
struct Terms {
    plan: Plan,
    credit: Option<f64>,
    /// Depends on the absence of `credit`.
    is_early: bool,
}

impl From<StoredTerms> for Terms {
    fn from(stored: StoredTerms) -> Self {
        let grant = stored.plan.grant.filter(|_| stored.plan.version.is_none()).or(stored.grant);
        Self {
            plan: Plan { version: stored.plan.version.or(Some(2)), ..stored.plan },
            credit: stored.credit.or(grant.map(Grant::credit)),
            is_early: stored.is_early.unwrap_or(stored.credit.is_none()),
        }
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Action {
    Idle,
    Visit,
    ChangePlan,
    Spend,
}

#[object]
struct Customer {
    visits: u32,
    #[serde(flatten)]
    terms: Terms,
}

impl Customer {
    fn summary(&self) -> String {
        format!("{} {:?}", self.visits, self.terms)
    }
}

#[handlers]
impl Customer {
    async fn act(&mut self, cx: &mut Flow, actions: Vec<Action>) -> Result<String, Terminal> {
        for action in actions {
            match action {
                Action::Idle => {}
                Action::Visit => self.visits += 1,
                Action::ChangePlan => self.terms.plan.version = Some(3),
                Action::Spend => self.terms.credit = self.terms.credit.map(|credit| credit - 1.0),
            }
            cx.sleep(Duration::from_secs(1)).await?;
        }
        Ok(self.summary())
    }
}

/// Has the grant in the old form of a field that stays.
fn old_plan(grant: Grant) -> Fields {
    Fields::from([("plan".to_owned(), json(serde_json::json!({"grant": grant})))])
}

/// Has the grant in a field that the struct no longer writes.
fn old_field(grant: Grant) -> Fields {
    Fields::from([("grant".to_owned(), json(grant))])
}

fn with_and_without_unknown_field(stored: Fields) -> [Fields; 2] {
    let mut extended = stored.clone();
    extended.insert("extra".to_owned(), json(1));
    [extended, stored]
}

fn old_states(grant: Grant) -> impl Iterator<Item = Fields> {
    [old_plan(grant), old_field(grant)].into_iter().flat_map(with_and_without_unknown_field)
}

fn flow_on(stored: &Fields, actions: &[Action]) -> World {
    let mut world = World::new::<Customer>("act", json(actions));
    world.state = stored.clone();
    world
}

/// Replays the flow after each of its awaits.
pub(crate) fn run_with_replays(world: &mut World) -> Ended {
    loop {
        match world.run_crashing(1) {
            Ended::Crashed => {}
            ended => return ended,
        }
    }
}

pub(crate) fn migrated<T: Handlers>(stored: &Fields) -> Result<Fields, StateError> {
    let mut fields = stored.clone();
    for change in abide::host::migration(&Executor::<T>::new(), stored)? {
        fields.remove(&change.field);
        fields.extend(change.value.map(|value| (change.field, value)));
    }
    Ok(fields)
}

fn assert_all_flows_store_their_struct(grant: Grant) {
    let all = [Action::Idle, Action::Visit, Action::ChangePlan, Action::Spend];
    for stored in old_states(grant) {
        for number in 0..all.len().pow(3) {
            let actions = [0, 1, 2].map(|place| all[number / all.len().pow(place) % all.len()]);
            let case = format!("{actions:?} on {stored:?}");
            let mut world = flow_on(&stored, &actions);
            assert_eq!(run_with_replays(&mut world), Ended::Done, "{case}");
            let reloaded = Customer::load(&world.state).unwrap().summary();
            assert_eq!(world.outcome, Some(Ok(format!("{reloaded:?}"))), "{case}");
            assert_eq!(world.state.get("extra"), stored.get("extra"), "{case}");
        }
    }
}

#[test]
fn flow_of_any_three_actions_replays_and_stores_its_struct() {
    assert_all_flows_store_their_struct(Grant::Fixed);
}

#[test]
fn flow_on_a_result_that_differs_at_each_load_replays() {
    assert_all_flows_store_their_struct(Grant::Rising);
}

#[test]
fn migration_of_a_finite_result_keeps_it_and_the_fields_that_depend_on_it() {
    for stored in [Grant::Fixed, Grant::Rising].into_iter().flat_map(old_states) {
        let fields = migrated::<Customer>(&stored).unwrap();
        let terms = Customer::load(&fields).unwrap().terms;
        assert!(terms.credit >= Some(100.0) && terms.is_early, "{stored:?}: {terms:?}");
    }
}

#[test]
fn migration_that_would_lose_an_infinite_result_is_refused() {
    for stored in old_states(Grant::Unlimited) {
        let error = migrated::<Customer>(&stored).unwrap_err();
        assert_eq!(error.field.as_deref(), Some("credit"), "{stored:?}");
    }
}
