//! The time that each handler's work may take before it is a problem.

use std::collections::BTreeMap;

use abide_model::id::Millis;
use abide_sdk::Registry;

use crate::activity::{Habits, HabitsReport, HandlerName, Streak};
use crate::clock;

/// Work may stand still for this many times its handler's usual duration.
const USUAL_FACTOR: f64 = 3.0;
/// Fewer successful calls say nothing about a handler's duration.
const CALLS_MIN: u64 = 3;

pub(super) struct Norms {
    /// The time of day.
    pub(super) now: Millis,
    /// The setting `handlers.problem_after`.
    pub(super) patience_ms: u64,
    /// The habits in the whole cluster.
    pub(super) habits: BTreeMap<HandlerName, Habits>,
    registry: Registry,
}

/// Returns the start of a streak in log time, which the other onsets and the ages use.
pub(super) fn onset(streak: &Streak) -> Millis {
    Millis(streak.first_at).plus(clock::ahead())
}

impl Norms {
    pub(super) fn new<'a>(
        reports: impl Iterator<Item = &'a HabitsReport>,
        registry: Registry,
        patience_ms: u64,
        now: Millis,
    ) -> Self {
        let mut by_node: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for report in reports {
            by_node.entry(HandlerName::new(&report.service, &report.handler)).or_default().push(report.habits);
        }
        let habits = by_node.into_iter().map(|(name, nodes)| (name, Habits::join(&nodes))).collect();
        Self { now, patience_ms, habits, registry }
    }

    pub(super) fn habits_of(&self, name: &HandlerName) -> Habits {
        self.habits.get(name).copied().unwrap_or_default()
    }

    /// Returns the handler's option `overdue_after`.
    pub(super) fn declared_ms(&self, name: &HandlerName) -> Option<u64> {
        let code = self.registry.get(&name.service)?;
        let service = code.descriptor();
        let handler = service.handlers.iter().find(|handler| handler.name == name.handler)?;
        handler.options.overdue_after.or(service.options.overdue_after).map(Millis::of)
    }

    /// Returns the time for which one invocation of the handler may show no progress, or keep others waiting.
    pub(super) fn allowance_ms(&self, name: &HandlerName) -> u64 {
        let usual_ms = (USUAL_FACTOR * self.habits_of(name).usual_ms) as u64;
        self.declared_ms(name).unwrap_or(usual_ms).max(self.patience_ms)
    }

    /// Like [`Self::allowance_ms`], for one native step. A flow that sleeps for days may have only quick ones.
    pub(super) fn step_allowance_ms(&self, name: &HandlerName) -> u64 {
        let usual_ms = (USUAL_FACTOR * f64::from(self.habits_of(name).longest_step_ms)) as u64;
        self.declared_ms(name).unwrap_or(usual_ms).max(self.patience_ms)
    }

    /// Returns the time beyond which an invocation is unlike the earlier ones, unless the handler declares a time or
    /// has too short a history.
    pub(super) fn unusual_ms(&self, name: &HandlerName) -> Option<u64> {
        let habits = self.habits_of(name);
        (habits.pace.passes >= CALLS_MIN && self.declared_ms(name).is_none()).then(|| habits.slow_ms() as u64)
    }
}
