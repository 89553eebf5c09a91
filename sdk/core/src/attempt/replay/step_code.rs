//! The step whose code is executing. A replay skips that code, so it must not consume the flow's random numbers.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::Replay;
use super::mistakes::FlowMistake;
use crate::random::Random;

/// Number of distinct step names that an attempt counts without an allocation.
const INLINE_NAMES_MAX: usize = 4;

/// Counts the steps of each name. Unlike a completion id, the count survives a deploy that adds other operations.
#[derive(Default)]
pub(super) struct StepOccurrences {
    inline: [Option<(Rc<str>, u32)>; INLINE_NAMES_MAX],
    others: BTreeMap<Rc<str>, u32>,
}

impl StepOccurrences {
    fn count_mut(&mut self, name: &Rc<str>) -> &mut u32 {
        for slot in &mut self.inline {
            let (known, count) = slot.get_or_insert_with(|| (Rc::clone(name), 0));
            if known == name {
                return count;
            }
        }
        self.others.entry(Rc::clone(name)).or_default()
    }
}

/// One execution of a step.
pub(crate) struct StepExecution {
    pub(super) name: Rc<str>,
    pub(super) completion: u32,
    occurrence: u32,
    /// Created by the first draw.
    random: Option<Box<Random>>,
}

impl Replay {
    /// Call it for every step that begins, also if a replay skips its code.
    pub(crate) fn count_step(&mut self, name: Rc<str>, completion: u32) -> StepExecution {
        let count = self.occurrences.count_mut(&name);
        *count += 1;
        StepExecution { name, completion, occurrence: *count, random: None }
    }

    /// Exchanges the current step with `other`. Call it before and after each poll of a step's code.
    #[inline]
    pub(crate) fn swap_step(&mut self, other: &mut Option<StepExecution>) {
        std::mem::swap(&mut self.current_step, other);
    }

    pub(crate) fn is_in_step(&self) -> bool {
        self.current_step.is_some()
    }

    /// Returns the generator of the current step, or else that of the flow.
    pub(crate) fn random(&mut self) -> &mut Random {
        self.facts.has_drawn = true;
        let seed = self.facts.random_seed;
        let of_flow = || Box::new(Random::new(seed));
        if !self.facts.has_step_random {
            // An earlier attempt may have sent a number as an idempotency key, so the retry needs the same one.
            if let Some(step) = &self.current_step {
                self.report(FlowMistake::SharedRandom { step: Rc::clone(&step.name) });
            }
            return self.facts.random.get_or_insert_with(of_flow);
        }
        let Some(step) = &mut self.current_step else { return self.facts.random.get_or_insert_with(of_flow) };
        step.random.get_or_insert_with(|| Box::new(Random::of_step(seed, &step.name, step.occurrence)))
    }
}
