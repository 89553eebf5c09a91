//! Follows values through the variables of a method, to decide where its closures and `async` blocks run.

use std::cell::RefCell;
use std::collections::BTreeMap;

/// The place where the value of an expression ends up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sink {
    /// The surrounding code uses it.
    Code,
    /// It is the action of a step.
    Step,
    /// It goes into a log line or a metric.
    Log,
    /// It goes into the variables of the pattern with this number.
    Pattern(usize),
}

/// An operation that runs a lazy value at once.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trigger {
    Call,
    /// A method such as `collect`, which runs the closures of earlier adapters.
    Drain,
}

/// Describes what happens to the value of an expression.
#[derive(Clone, Copy)]
pub(super) struct Target {
    pub(super) sink: Sink,
    /// Whether unknown code gets the value first, and may run it as a step.
    pub(super) is_opaque: bool,
    pub(super) trigger: Option<Trigger>,
}

impl Target {
    pub(super) const CODE: Self = Self::to(Sink::Code);
    pub(super) const OPAQUE: Self = Self { is_opaque: true, ..Self::CODE };

    pub(super) const fn to(sink: Sink) -> Self {
        Self { sink, is_opaque: false, trigger: None }
    }

    pub(super) fn with(self, trigger: Option<Trigger>) -> Self {
        Self { trigger, ..self }
    }
}

/// The kind of a value that does nothing until it is run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lazy {
    Closure,
    /// The function that an adapter such as `map` gets, or the input of an unknown macro.
    Adapted,
    Future,
}

impl Lazy {
    fn is_run_by(self, trigger: Option<Trigger>) -> bool {
        matches!((self, trigger), (Self::Closure, Some(Trigger::Call)) | (Self::Adapted, Some(_)))
    }
}

/// A closure, an `async` block, or the input of an unknown macro.
pub(super) struct Body {
    pub(super) lazy: Lazy,
    pub(super) is_move: bool,
    /// The [`Position::order`] of its start. The loops and branches around it have lower numbers.
    pub(super) order: usize,
    pub(super) target: Target,
}

/// One arm of an `if` or a `match`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Branch {
    pub(super) choice: usize,
    pub(super) arm: usize,
}

/// The position of an expression. Each list begins with the outermost entry.
#[derive(Clone, Default)]
pub(super) struct Position {
    /// Grows in the order of evaluation.
    pub(super) order: usize,
    /// Indexes into [`Values::bodies`].
    pub(super) bodies: Vec<usize>,
    pub(super) loops: Vec<usize>,
    pub(super) branches: Vec<Branch>,
}

/// The kind of a variable, as far as its declaration shows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// `self`, or a reference to it.
    Object,
    Context,
    /// A parameter of type `&mut T`, or a variable that begins as `&mut value`.
    Borrowed,
    /// A `Cell`, a `RefCell` or an atomic that the method has created.
    Cell,
    Mutable,
    Immutable,
}

pub(super) struct Variable {
    pub(super) name: String,
    pub(super) role: Role,
    /// The value that the variable borrows mutably, as a whole or in part. It has no owner itself.
    pub(super) owner: Option<Place>,
    pub(super) pattern: usize,
    pub(super) position: Position,
}

/// A variable, or a part of it.
#[derive(Clone)]
pub(super) struct Place {
    /// An index into [`Values::variables`].
    pub(super) variable: usize,
    pub(super) fields: Vec<String>,
}

impl Place {
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        self.variable == other.variable && self.fields.iter().zip(&other.fields).all(|(one, other)| one == other)
    }
}

pub(super) struct Read {
    pub(super) place: Place,
    /// Whether it only makes the place the [`Variable::owner`] of other variables.
    pub(super) is_loan: bool,
    pub(super) position: Position,
    pub(super) target: Target,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Question {
    RunsInFlow(Lazy),
    RunsInStep(Lazy),
    IsOnlyLogged,
}

/// The variables and lazy bodies of a method, with all reads of those variables.
#[derive(Default)]
pub(super) struct Values {
    pub(super) variables: Vec<Variable>,
    pub(super) bodies: Vec<Body>,
    pub(super) reads: Vec<Read>,
    /// The answers for each pattern.
    answers: RefCell<BTreeMap<(usize, Question), bool>>,
}

impl Values {
    /// Returns whether the code inside all of `bodies` certainly runs outside of a step.
    pub(super) fn is_in_flow(&self, bodies: &[usize]) -> bool {
        bodies.iter().all(|&body| self.runs_in_flow(self.bodies[body].lazy, self.bodies[body].target))
    }

    /// Returns whether the code around a `lazy` value certainly runs it.
    pub(super) fn runs_in_flow(&self, lazy: Lazy, target: Target) -> bool {
        match target.sink {
            _ if lazy.is_run_by(target.trigger) => true,
            _ if target.is_opaque => false,
            Sink::Code | Sink::Log => true,
            Sink::Step => false,
            Sink::Pattern(pattern) => self.answer(pattern, Question::RunsInFlow(lazy), || {
                let mut reads = self.reads_of(pattern);
                reads.any(|read| self.is_in_flow(self.bodies_after(read)) && self.runs_in_flow(lazy, read.target))
            }),
        }
    }

    /// Returns whether the code around a value uses it, instead of leaving it to a step.
    pub(super) fn is_read_in_flow(&self, target: Target) -> bool {
        match target.sink {
            Sink::Code | Sink::Log => true,
            Sink::Step => false,
            Sink::Pattern(_) if target.is_opaque => true,
            Sink::Pattern(pattern) => self.reads_of(pattern).any(|read| self.is_in_flow(self.bodies_after(read))),
        }
    }

    /// Returns whether `body` certainly runs as a step, or inside of one that captures it.
    pub(super) fn is_step(&self, body: usize) -> bool {
        let Body { lazy, target, .. } = self.bodies[body];
        lazy != Lazy::Adapted && self.runs_in_step(lazy, target)
    }

    fn runs_in_step(&self, lazy: Lazy, target: Target) -> bool {
        match target.sink {
            _ if lazy.is_run_by(target.trigger) || target.is_opaque => false,
            Sink::Step => true,
            Sink::Code | Sink::Log => false,
            Sink::Pattern(pattern) => self.answer(pattern, Question::RunsInStep(lazy), || {
                let is_captured = |read| self.bodies_after(read).iter().any(|&body| self.is_step(body));
                self.reads_of(pattern).any(|read| is_captured(read) || self.runs_in_step(lazy, read.target))
            }),
        }
    }

    /// Returns whether a value reaches logs or metrics, and nothing else.
    pub(super) fn is_only_logged(&self, target: Target) -> bool {
        match target.sink {
            Sink::Log => true,
            Sink::Code | Sink::Step => false,
            Sink::Pattern(pattern) => self.answer(pattern, Question::IsOnlyLogged, || {
                let mut reads = self.reads_of(pattern).peekable();
                reads.peek().is_some() && reads.all(|read| self.is_only_logged(read.target))
            }),
        }
    }

    /// Returns the bodies that enclose `read`, but not the declaration of its variable.
    fn bodies_after<'a>(&self, read: &'a Read) -> &'a [usize] {
        &read.position.bodies[self.variables[read.place.variable].position.bodies.len()..]
    }

    fn reads_of(&self, pattern: usize) -> impl Iterator<Item = &Read> {
        self.reads.iter().filter(move |read| self.variables[read.place.variable].pattern == pattern)
    }

    /// Computes each answer once. An assignment such as `a = a + 1` asks again meanwhile, and gets the neutral answer.
    fn answer(&self, pattern: usize, question: Question, compute: impl FnOnce() -> bool) -> bool {
        if let Some(&known) = self.answers.borrow().get(&(pattern, question)) {
            return known;
        }
        self.answers.borrow_mut().insert((pattern, question), question == Question::IsOnlyLogged);
        let answer = compute();
        self.answers.borrow_mut().insert((pattern, question), answer);
        answer
    }
}
