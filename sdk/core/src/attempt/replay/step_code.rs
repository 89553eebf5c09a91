//! The step whose code is executing. A replay skips that code, so it must not consume the flow's random numbers.

use std::rc::Rc;

use super::Replay;
use super::mistakes::FlowMistake;
use crate::random::Random;

/// One execution of a step.
pub(crate) struct StepExecution {
    pub(super) name: Rc<str>,
    completion: u32,
    /// Created by the first draw.
    random: Option<Box<Random>>,
}

impl StepExecution {
    pub(crate) fn new(name: Rc<str>, completion: u32) -> Self {
        Self { name, completion, random: None }
    }
}

impl Replay {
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
        if !self.facts.has_step_random {
            // An earlier attempt may have sent a number as an idempotency key, so the retry needs the same one.
            if let Some(step) = &self.current_step {
                self.report(FlowMistake::SharedRandom { step: Rc::clone(&step.name) });
            }
            return &mut self.facts.random;
        }
        let Some(step) = &mut self.current_step else { return &mut self.facts.random };
        let seed = self.repetition.origin.random_source(self.facts.id).seed();
        step.random.get_or_insert_with(|| Box::new(Random::of_step(seed, &step.name, step.completion)))
    }
}
