//! Refuses a step that changes a variable of its flow. A replay skips the step, and so loses the change.
//!
//! A change counts only if later code reads the variable, because a step may well use a client or a buffer of its flow.

use proc_macro2::{Ident, Span};
use syn::spanned::Spanned as _;
use syn::visit_mut::{self, VisitMut};
use syn::{Block, Error, Expr, ExprClosure, ExprMethodCall, Stmt, parse_quote, parse_quote_spanned};

use super::source::Source;
use super::survey::{self, Change, ChangeKind, Outcome, Survey};
use super::values::{Read, Role, Variable};

/// Returns the errors that the syntax shows. It rewrites `body`, which `survey` describes, so that the compiler finds
/// the others.
pub(super) fn check(survey: &Survey, source: &Source, body: &mut Block) -> Vec<Error> {
    let mut errors = Vec::new();
    let mut unknown_calls = Vec::new();
    for change in survey.changes.iter().filter(|change| is_lost(survey, change)) {
        if change.callee.as_ref().is_some_and(|(function, index)| !source.takes_mutable(function, *index)) {
            continue;
        }
        let name = &survey.values.variables[change.place.variable].name;
        if let ChangeKind::Unknown(call) = change.kind {
            unknown_calls.push((call, name.trim_start_matches("r#").to_owned()));
            continue;
        }
        let message = format!(
            "a replay skips this step, and so loses its change of `{name}`: return the value from the step, and change \
             `{name}` after the `.await`\n\
             to allow it, mark the statement or the method with `#[abide::unchecked]`"
        );
        errors.push(Error::new_spanned(&change.tokens, message));
    }
    if !unknown_calls.is_empty() {
        SharedReceivers { calls: unknown_calls, bindings: Vec::new() }.visit_block_mut(body);
    }
    errors
}

fn is_lost(survey: &Survey, change: &Change) -> bool {
    let values = &survey.values;
    let variable = &values.variables[change.place.variable];
    let capturing = &change.position.bodies[variable.position.bodies.len()..];
    let Some(step) = capturing.iter().position(|&body| values.is_step(body)) else { return false };
    let is_moved = capturing[step..].iter().any(|&body| values.bodies[body].is_move);

    let mut reads = values.reads.iter().filter(|read| read.place.overlaps(&change.place));
    let follows = |read: &Read| is_later(survey, change, variable, capturing[step], read);
    let is_in_flow = |read: &Read| values.is_in_flow(&read.position.bodies);
    match (variable.role, change.kind) {
        // These variables are references, so the change outlives them, also after a move.
        (Role::Object | Role::Borrowed | Role::Immutable, ChangeKind::Assignment)
        | (Role::Borrowed, ChangeKind::Mutator) => true,
        (Role::Object, ChangeKind::Unknown(_)) => matches!(change.outcome, Outcome::Dropped | Outcome::Tried),
        (Role::Object, ChangeKind::Borrow) => change.outcome == Outcome::Dropped,
        (Role::Borrowed, _) => is_lost_through_reference(survey, change, capturing[step]),
        (Role::Immutable, _) if variable.owner.is_some() => is_lost_through_reference(survey, change, capturing[step]),
        (Role::Cell, ChangeKind::Interior) => reads.any(|read| follows(read) && is_in_flow(read)),
        _ if is_moved || change.callee.is_some() => false,
        // The elements may be clients, and the flow may count them.
        (Role::Mutable, ChangeKind::Unknown(_)) if change.is_indexed && change.outcome != Outcome::Dropped => false,
        (Role::Mutable, ChangeKind::Assignment | ChangeKind::Mutator) => reads.any(follows),
        (Role::Mutable, ChangeKind::Borrow) => reads.any(|read| follows(read) && is_in_flow(read)),
        // The method cannot consume a value that is read later, unless the variable gets a new one.
        (Role::Mutable, ChangeKind::Unknown(_)) => {
            let replaces = |other: &Change| {
                other.kind == ChangeKind::Assignment
                    && other.place.overlaps(&change.place)
                    && (other.position.order > change.position.order || is_repeated(change, variable))
            };
            !survey.changes.iter().any(replaces) && reads.any(|read| follows(read) && is_in_flow(read))
        }
        _ => false,
    }
}

/// Judges a call in `step` that gets a `&mut` reference, which may well refer to a client or a buffer.
///
/// The code awaits or checks the result of a request. So an unknown call counts only if it has no result to use.
fn is_lost_through_reference(survey: &Survey, change: &Change, step: usize) -> bool {
    let values = &survey.values;
    let is_dropped = change.outcome == Outcome::Dropped;
    let is_mutator = change.kind == ChangeKind::Mutator;
    let is_request = |other: &Change| {
        let is_same = other.place.overlaps(&change.place) && other.place.fields.len() == change.place.fields.len();
        is_same && other.outcome == Outcome::Awaited
    };
    if !is_mutator && (!is_dropped || survey.changes.iter().any(is_request)) {
        return false;
    }

    let variable = &values.variables[change.place.variable];
    let owner = variable.owner.as_ref().unwrap_or(&change.place);
    let owning = &values.variables[owner.variable];
    if owning.role != Role::Mutable {
        // The owner is out of sight. A step that goes on to use the whole value may have prepared a buffer.
        let is_reused = |read: &Read| {
            let is_whole = read.place.overlaps(&change.place) && read.place.fields.len() <= change.place.fields.len();
            // The read that follows a method's change directly is that of its receiver.
            is_whole && read.position.bodies.contains(&step) && read.position.order > change.position.order + 1
        };
        return is_dropped && !values.reads.iter().any(is_reused);
    }

    let sees_change = |read: &Read| {
        if read.place.variable == change.place.variable {
            return read.place.overlaps(&change.place) && is_later(survey, change, variable, step, read);
        }
        let place = values.variables[read.place.variable].owner.as_ref().unwrap_or(&read.place);
        // Other variables of the same pattern, such as an index, refer to other values.
        let is_sibling = values.variables[read.place.variable].pattern == variable.pattern;
        !is_sibling && place.overlaps(owner) && is_later(survey, change, owning, step, read)
    };
    let counts = |read: &Read| is_mutator && is_dropped || values.is_in_flow(&read.position.bodies);
    values.reads.iter().any(|read| !read.is_loan && sees_change(read) && counts(read))
}

/// Returns whether a loop inside the scope of `variable` contains `change`.
fn is_repeated(change: &Change, variable: &Variable) -> bool {
    change.position.loops.len() > variable.position.loops.len()
}

/// Returns whether `read` can run after `step`, which makes `change`, has ended.
fn is_later(survey: &Survey, change: &Change, variable: &Variable, step: usize, read: &Read) -> bool {
    let mut own_branches = change.position.branches.iter().filter(|branch| !read.position.branches.contains(branch));
    let is_apart = own_branches.any(|branch| {
        let is_alternative = read.position.branches.iter().any(|other| other.choice == branch.choice);
        // A branch inside the step ends at most the step.
        let is_around_step = branch.choice < survey.values.bodies[step].order;
        is_around_step && (is_alternative || survey.exits.contains(branch))
    });
    // Only an unknown method needs certainty, because it may consume the variable.
    if is_apart && matches!(change.kind, ChangeKind::Unknown(_)) {
        return false;
    }

    let outer_loop = change.position.loops.get(variable.position.loops.len());
    let outer_loop = outer_loop.filter(|&&number| number < survey.values.bodies[step].order);
    let is_in_next_round = outer_loop.is_some_and(|number| read.position.loops.contains(number));
    is_in_next_round || read.position.order > change.position.order && !read.position.bodies.contains(&step)
}

/// Calls methods through a shared reference, so that the compiler refuses those that take `&mut self`.
///
/// The compiler's message quotes the name of the reference, so that name states the remedy.
struct SharedReceivers {
    /// The calls, each with the name of its variable.
    calls: Vec<(*const ExprMethodCall, String)>,
    /// The declarations that the current statement needs.
    bindings: Vec<Stmt>,
}

/// Returns the part of `place` before its first index. An index must stay where it is, because it may have an effect.
fn without_indexes(place: &mut Expr) -> &mut Expr {
    fn has_index(place: &Expr) -> bool {
        matches!(place, Expr::Index(_)) || matches!(place, Expr::Field(field) if has_index(&field.base))
    }
    if !has_index(place) {
        return place;
    }
    match place {
        Expr::Index(element) => without_indexes(&mut element.expr),
        Expr::Field(field) => without_indexes(&mut field.base),
        other => other,
    }
}

impl VisitMut for SharedReceivers {
    fn visit_expr_method_call_mut(&mut self, call: &mut ExprMethodCall) {
        visit_mut::visit_expr_method_call_mut(self, call);
        let Some(index) = self.calls.iter().position(|(known, _)| std::ptr::eq(*known, call)) else { return };
        let (_, variable) = self.calls.swap_remove(index);

        let span = Span::mixed_site().located_at(call.receiver.span());
        let number = if self.bindings.is_empty() { String::new() } else { format!("_{}", self.bindings.len()) };
        let name = format!("a_replay_loses_this_change_of_{variable}_so_return_it_from_the_step{number}");
        let name = Ident::new(&name, span);
        let receiver = std::mem::replace(without_indexes(&mut call.receiver), parse_quote_spanned!(span=> (*#name)));
        self.bindings.push(parse_quote_spanned!(span=> #[allow(non_snake_case)] let #name = &#receiver;));
    }

    fn visit_block_mut(&mut self, block: &mut Block) {
        let outer = std::mem::take(&mut self.bindings);
        let mut needed = Vec::new();
        // The statements must stay at their addresses until all are visited.
        for statement in &mut block.stmts {
            self.visit_stmt_mut(statement);
            let mut bindings = std::mem::take(&mut self.bindings);
            for binding in &mut bindings {
                // A `#[cfg]` of the statement may remove the receiver too.
                let mut conditions = survey::attributes_of(statement);
                conditions.retain(|attribute| attribute.path().is_ident("cfg"));
                *binding = parse_quote!(#(#conditions)* #binding);
            }
            needed.push(bindings);
        }
        for (index, bindings) in needed.into_iter().enumerate().rev() {
            block.stmts.splice(index..index, bindings);
        }
        self.bindings = outer;
    }

    fn visit_expr_closure_mut(&mut self, closure: &mut ExprClosure) {
        let outer = std::mem::take(&mut self.bindings);
        self.visit_expr_mut(&mut closure.body);
        let bindings = std::mem::replace(&mut self.bindings, outer);
        if !bindings.is_empty() {
            let body = &closure.body;
            let block: Expr = parse_quote_spanned!(Span::mixed_site()=> { #(#bindings)* #body });
            *closure.body = block;
        }
    }
}
