//! Decides what a call does with its receiver and its arguments. An unknown function may run them as a step.

use proc_macro2::Ident;
use syn::{Expr, ExprCall, ExprMethodCall, Path};

use super::{ChangeKind, Outcome, OwnCall, Usage, Walker, is_listed};
use crate::guards::values::{Lazy, Role, Sink, Target, Trigger};

/// The methods of `Flow` that run their last argument as a step, each with its number of arguments.
const STEPS: [(&str, usize); 4] = [("run", 2), ("run_blocking", 2), ("transact", 3), ("run_streaming", 4)];

/// The methods of `Flow` that poll their arguments.
const COMBINATORS: &[&str] = &["join", "join_all", "race", "select_all", "shield", "timeout"];

/// The methods of `Flow` that return a typed client.
const CLIENTS: &[&str] = &["object", "service", "workflow"];

/// Functions whose result contains or polls their arguments.
#[rustfmt::skip]
const WRAPPERS: &[&str] = &[
    "Some", "Ok", "pin", "iter", "join", "join3", "join_all", "try_join", "try_join_all", "select", "select_all",
    "select_ok", "timeout", "timeout_at",
];

/// Methods that may keep their function until their result is iterated or polled.
#[rustfmt::skip]
const LAZY_ADAPTERS: &[&str] = &[
    "and_then", "filter", "filter_map", "flat_map", "for_each_concurrent", "inspect", "map", "map_err", "map_while",
    "or_else", "skip_while", "take_while", "then",
];

/// Methods that call their function at once.
#[rustfmt::skip]
const EAGER_ADAPTERS: &[&str] = &[
    "all", "and_modify", "any", "find", "find_map", "fold", "for_each", "get_or_insert_with", "is_none_or", "is_ok_and",
    "is_some_and", "map_or", "map_or_else", "max_by_key", "min_by_key", "ok_or_else", "or_insert_with", "partition",
    "position", "resize_with", "retain", "sort_by", "sort_by_cached_key", "sort_by_key", "unwrap_or_else",
];

/// Methods that run the adapters before them.
const DRAINS: &[&str] =
    &["collect", "count", "expect", "max", "min", "next", "sum", "unwrap", "unwrap_or", "unwrap_or_default"];

/// Other methods of iterators, futures, timers and task sets, which pass their receiver to no step.
#[rustfmt::skip]
const TRANSPARENT: &[&str] = &[
    "as_mut", "boxed", "boxed_local", "buffer_unordered", "buffered", "clone", "enumerate", "fuse", "instrument",
    "into_iter", "iter", "join_all", "join_next", "spawn", "spawn_blocking", "spawn_local", "take", "tick",
];

/// Methods whose result is computed from their argument, without another effect.
const DIFFERENCES: &[&str] = &["duration_since", "saturating_duration_since", "signed_duration_since", "since"];

/// Methods of collections that store their arguments.
const INSERTIONS: &[&str] =
    &["append", "extend", "extend_from_slice", "insert", "push", "push_back", "push_front", "push_str"];

/// Other methods that change a collection or an `Option`.
#[rustfmt::skip]
const MUTATORS: &[&str] = &[
    "clear", "dedup", "drain", "entry", "get_or_insert", "get_or_insert_with", "pop", "pop_back", "pop_front", "remove",
    "retain", "reverse", "sort", "sort_by", "sort_by_key", "sort_unstable", "truncate",
];

/// Methods that change a cell or an atomic.
const CELL_MUTATORS: &[&str] =
    &["borrow_mut", "fetch_add", "fetch_max", "fetch_or", "fetch_sub", "replace", "set", "store", "swap", "update"];

impl Walker {
    pub(super) fn call(&mut self, call: &ExprCall) {
        let function = match &*call.func {
            Expr::Path(function) if self.place(&call.func).is_none() => &function.path,
            closure => {
                self.walk(closure, self.target.with(Some(Trigger::Call)));
                return call.args.iter().for_each(|argument| self.walk(argument, Target::OPAQUE));
            }
        };
        self.mention(function.clone(), Usage::Call { has_arguments: !call.args.is_empty() });

        let mut names = function.segments.iter().rev().map(|segment| &segment.ident);
        let (Some(name), owner) = (names.next(), names.next()) else { return };
        let has_owner = |owners: &[&str]| owner.is_some_and(|owner| is_listed(owner, owners));
        let has_context = call.args.iter().any(|argument| self.is_context(argument));
        let is_on_self = call.args.first().is_some_and(|first| self.role_of(first) == Some(Role::Object));
        if has_context && is_on_self && owner.is_some() {
            self.own_call(owner.filter(|owner| *owner != "Self"), name);
        }

        let is_step = has_owner(&["Flow"]) && is_step(name, call.args.len().saturating_sub(1));
        let is_wrapper = is_listed(name, WRAPPERS) || name == "new" && has_owner(&["Box", "Rc", "Arc"]);
        for (index, argument) in call.args.iter().enumerate() {
            if is_step && index + 1 == call.args.len() {
                self.walk(argument, Target::to(Sink::Step));
            } else if name == "repeat_with" || name == "from_fn" {
                self.adapted(argument, self.target);
            } else if is_wrapper && !has_context {
                self.walk(argument, self.target.with(None));
            } else {
                self.walk(argument, Target::OPAQUE);
            }
        }
    }

    /// Visits `function(arguments);`, which runs only for its effect. That may be a change of an argument.
    pub(super) fn dropped_call(&mut self, call: &ExprCall) {
        let first = self.survey.changes.len();
        self.call(call);
        let function = match &*call.func {
            Expr::Path(function) if self.place(&call.func).is_none() => function.path.get_ident(),
            _ => None,
        };
        for (index, argument) in call.args.iter().enumerate() {
            if let Expr::Reference(reference) = argument {
                let Some(place) = self.changed_place(&reference.expr) else { continue };
                let depth = self.position.bodies.len();
                for change in &mut self.survey.changes[first..] {
                    let is_here = change.position.bodies.len() == depth && change.place.overlaps(&place);
                    if change.kind == ChangeKind::Borrow && is_here {
                        change.outcome = Outcome::Dropped;
                    }
                }
            } else if let (Some(function), Some(_)) = (function, self.place(argument)) {
                self.change(argument, ChangeKind::Borrow, Outcome::Dropped);
                if let Some(change) = self.survey.changes.last_mut() {
                    change.callee = Some((function.to_string(), index));
                }
            }
        }
    }

    pub(super) fn method_call(&mut self, call: &ExprMethodCall, outcome: Outcome) {
        let ExprMethodCall { receiver, method, args, .. } = call;
        let has_context = args.iter().any(|argument| self.is_context(argument));
        if has_context && self.role_of(receiver) == Some(Role::Object) {
            self.own_call(None, method);
        }
        if let Some(path) = self.chained_path(call) {
            self.mention(path, Usage::Call { has_arguments: !args.is_empty() });
        }
        self.receiver(call, has_context, outcome);

        let is_on_context = self.is_context(receiver);
        for (index, argument) in args.iter().enumerate() {
            if has_context {
                self.walk(argument, Target::OPAQUE);
            } else if is_on_context && is_step(method, args.len()) && index + 1 == args.len() {
                self.walk(argument, Target::to(Sink::Step));
            } else if is_on_context && is_listed(method, COMBINATORS) || self.is_client(receiver) {
                self.walk(argument, Target::CODE);
            } else if is_listed(method, EAGER_ADAPTERS) {
                self.adapted(argument, self.target.with(Some(Trigger::Call)));
            } else if is_listed(method, LAZY_ADAPTERS) {
                let is_drained = self.target.trigger == Some(Trigger::Drain);
                self.adapted(argument, self.target.with(is_drained.then_some(Trigger::Call)));
            } else if is_listed(method, DIFFERENCES) {
                self.walk(argument, self.target);
            } else if is_listed(method, INSERTIONS) {
                self.walk(argument, self.stored_in(receiver).unwrap_or(Target::OPAQUE));
            } else if super::macros::is_metric(receiver) {
                self.walk(argument, Target::to(Sink::Log));
            } else {
                self.walk(argument, Target::OPAQUE);
            }
        }
    }

    fn receiver(&mut self, call: &ExprMethodCall, has_context: bool, outcome: Outcome) {
        let ExprMethodCall { receiver, method, .. } = call;
        // An awaited `insert` belongs to a client.
        let is_mutator = outcome != Outcome::Awaited && (is_listed(method, INSERTIONS) || is_listed(method, MUTATORS));
        if self.role_of(receiver) == Some(Role::Cell) && is_listed(method, CELL_MUTATORS) {
            self.change(receiver, ChangeKind::Interior, outcome);
        } else if is_mutator {
            if self.is_field_of_object(receiver) && !self.is_in_macro {
                // The field may be a provided queue, whose `push` takes `&self`.
                self.change(receiver, ChangeKind::Unknown(call), Outcome::Dropped);
            } else {
                self.change(receiver, ChangeKind::Mutator, outcome);
            }
            if is_listed(method, INSERTIONS) && self.place(receiver).is_some() {
                return;
            }
        } else if !self.is_in_macro {
            self.change(receiver, ChangeKind::Unknown(call), outcome);
        }

        let target = if has_context {
            Target::OPAQUE
        } else if is_listed(method, DRAINS) || is_listed(method, EAGER_ADAPTERS) {
            self.target.with(Some(Trigger::Drain))
        } else if is_listed(method, LAZY_ADAPTERS) || is_listed(method, TRANSPARENT) {
            self.target
        } else {
            Target { is_opaque: true, ..self.target }
        };
        self.walk(receiver, target);
    }

    /// Visits the function that an adapter gets.
    fn adapted(&mut self, function: &Expr, target: Target) {
        self.with_target(target, |walker| match function {
            Expr::Closure(closure) => walker.closure(closure, Lazy::Adapted),
            Expr::Path(path) if walker.place(function).is_none() => {
                walker.mention(path.path.clone(), Usage::Value(Lazy::Adapted));
            }
            other => walker.walk(other, target),
        });
    }

    fn own_call(&mut self, owner: Option<&Ident>, method: &Ident) {
        let position = self.here();
        self.survey.own_calls.push(OwnCall { owner: owner.cloned(), method: method.clone(), position });
    }

    /// Returns `UNIX_EPOCH::elapsed` for `UNIX_EPOCH.elapsed()`, and likewise for a method on the result of a function.
    fn chained_path(&self, call: &ExprMethodCall) -> Option<Path> {
        let receiver = match &*call.receiver {
            Expr::Call(function) => &function.func,
            other => other,
        };
        let Expr::Path(start) = receiver else { return None };
        self.place(receiver).is_none().then(|| {
            let mut path = start.path.clone();
            path.segments.push(call.method.clone().into());
            path
        })
    }

    fn is_field_of_object(&self, expression: &Expr) -> bool {
        let field = self.changed_place(expression).filter(|place| !place.fields.is_empty());
        field.is_some_and(|place| self.survey.values.variables[place.variable].role == Role::Object)
    }

    fn is_context(&self, expression: &Expr) -> bool {
        self.role_of(expression) == Some(Role::Context)
    }

    fn is_client(&self, expression: &Expr) -> bool {
        matches!(expression, Expr::MethodCall(call) if is_listed(&call.method, CLIENTS) && self.is_context(&call.receiver))
    }
}

fn is_step(method: &Ident, arguments: usize) -> bool {
    STEPS.iter().any(|&(name, count)| method == name && count == arguments)
}
