//! Walks the body of a method, and records what the checks need.

mod arguments;
mod loans;
mod macros;
mod variables;

use proc_macro2::{Ident, TokenStream};
use quote::ToTokens as _;
use syn::parse::{ParseStream, Parser as _};
use syn::visit::{self, Visit};
use syn::{
    Attribute, BinOp, Block, Expr, ExprClosure, ExprIf, ExprMatch, ExprMethodCall, ImplItemFn, Item, Macro, Path, Stmt,
};

use super::imports::{Namespace, Scope};
use super::is_unchecked;
use super::values::{Body, Branch, Lazy, Place, Position, Sink, Target, Trigger, Values};

/// The way in which the code uses a name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Usage {
    Call {
        has_arguments: bool,
    },
    /// A function or a unit struct as a value.
    Value(Lazy),
    Macro {
        is_biased: bool,
    },
}

/// A path that names no variable.
pub(super) struct Mention {
    pub(super) path: Path,
    pub(super) usage: Usage,
    pub(super) position: Position,
    pub(super) target: Target,
}

/// A call of a method on `self`, with the context among its arguments.
pub(super) struct OwnCall {
    /// The type in `Type::method(self, cx)`, which may be another one.
    pub(super) owner: Option<Ident>,
    pub(super) method: Ident,
    pub(super) position: Position,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ChangeKind {
    Assignment,
    /// A method such as `push`.
    Mutator,
    /// `&mut variable`, which a client or a buffer needs too.
    Borrow,
    /// A method of a `Cell` or an atomic.
    Interior,
    /// Another method, whose receiver only the compiler knows. The pointer identifies the call in the body.
    Unknown(*const ExprMethodCall),
}

/// The use that the code makes of the result of a call.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// `call();`
    Dropped,
    /// `call()?;`
    Tried,
    Awaited,
    Used,
}

/// An expression that changes a variable, or may do so.
pub(super) struct Change {
    pub(super) kind: ChangeKind,
    pub(super) place: Place,
    /// Whether it concerns an element of `place`.
    pub(super) is_indexed: bool,
    pub(super) outcome: Outcome,
    /// The function that gets the variable without `&mut`, and the index of that argument.
    pub(super) callee: Option<(String, usize)>,
    pub(super) position: Position,
    /// The tokens that an error points at.
    pub(super) tokens: TokenStream,
}

/// The findings in one method. Statements with `#[abide::unchecked]` add no mentions, calls or changes.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) values: Values,
    pub(super) mentions: Vec<Mention>,
    pub(super) own_calls: Vec<OwnCall>,
    pub(super) changes: Vec<Change>,
    /// The branches that contain a `return`, a `break`, a `continue` or a panic.
    pub(super) exits: Vec<Branch>,
    /// The imports and items of the body.
    pub(super) scope: Scope,
}

impl Survey {
    pub(super) fn of(method: &ImplItemFn, is_helper: bool) -> Self {
        let mut search = UncheckedSearch { found: false };
        search.visit_block(&method.block);
        // The caller of a helper may run its result as a step.
        let result = if is_helper { Target::OPAQUE } else { Target::CODE };
        let mut walker = Walker {
            survey: Self::default(),
            visible: Vec::new(),
            position: Position::default(),
            target: result,
            has_unchecked: search.found,
            is_in_macro: false,
        };
        walker.declare_parameters(&method.sig);
        walker.visit_block(&method.block);
        walker.survey
    }
}

struct UncheckedSearch {
    found: bool,
}

impl Visit<'_> for UncheckedSearch {
    fn visit_attribute(&mut self, attribute: &Attribute) {
        self.found |= is_unchecked(attribute);
    }
}

struct Walker {
    survey: Survey,
    /// The variables in scope, with the newest last.
    visible: Vec<usize>,
    position: Position,
    /// The target of the expression that is visited next.
    target: Target,
    has_unchecked: bool,
    /// Whether the visited expressions are copies, parsed from the input of a macro.
    is_in_macro: bool,
}

impl Walker {
    /// Returns a number that no earlier call has returned.
    fn next_number(&mut self) -> usize {
        self.position.order += 1;
        self.position.order
    }

    fn here(&mut self) -> Position {
        self.next_number();
        self.position.clone()
    }

    fn with_target(&mut self, target: Target, visit: impl FnOnce(&mut Self)) {
        let outer = std::mem::replace(&mut self.target, target);
        visit(self);
        self.target = outer;
    }

    fn walk(&mut self, expression: &Expr, target: Target) {
        self.with_target(target, |walker| walker.visit_expr(expression));
    }

    /// Ends the scope of the variables that `visit` declares.
    fn scoped(&mut self, visit: impl FnOnce(&mut Self)) {
        let outer = self.visible.len();
        visit(self);
        self.visible.truncate(outer);
    }

    /// Visits the code of a lazy value, whose own value goes to `result`.
    fn in_body(&mut self, lazy: Lazy, is_move: bool, result: Target, visit: impl FnOnce(&mut Self)) {
        let body = Body { lazy, is_move, order: self.next_number(), target: self.target };
        self.position.bodies.push(self.survey.values.bodies.len());
        self.survey.values.bodies.push(body);
        self.scoped(|walker| walker.with_target(result, visit));
        self.position.bodies.pop();
    }

    fn in_loop(&mut self, visit: impl FnOnce(&mut Self)) {
        let number = self.next_number();
        self.position.loops.push(number);
        self.scoped(|walker| walker.with_target(Target::CODE, visit));
        self.position.loops.pop();
    }

    fn in_branch(&mut self, branch: Branch, visit: impl FnOnce(&mut Self)) {
        self.position.branches.push(branch);
        self.scoped(visit);
        self.position.branches.pop();
    }

    /// Drops the findings of `visit` if `is_unchecked`. Its reads of variables still count.
    fn excusing(&mut self, is_unchecked: bool, visit: impl FnOnce(&mut Self)) {
        let counts = (self.survey.mentions.len(), self.survey.own_calls.len(), self.survey.changes.len());
        visit(self);
        if is_unchecked {
            self.survey.mentions.truncate(counts.0);
            self.survey.own_calls.truncate(counts.1);
            self.survey.changes.truncate(counts.2);
        }
    }

    fn mention(&mut self, path: Path, usage: Usage) {
        let position = self.here();
        self.survey.mentions.push(Mention { path, usage, position, target: self.target });
    }

    fn exit(&mut self) {
        self.survey.exits.extend(&self.position.branches);
    }

    fn closure(&mut self, closure: &ExprClosure, lazy: Lazy) {
        let lazy = if closure.asyncness.is_some() { Lazy::Future } else { lazy };
        self.in_body(lazy, closure.capture.is_some(), self.target.with(None), |walker| {
            for input in &closure.inputs {
                walker.declare(input, None);
            }
            walker.visit_expr(&closure.body);
        });
    }

    fn choice(&mut self, choice: &ExprIf) {
        let only_logs = choice.else_branch.is_none() && macros::only_logs(&choice.then_branch);
        let number = self.next_number();
        self.scoped(|walker| {
            walker.walk(&choice.cond, Target::to(if only_logs { Sink::Log } else { Sink::Code }));
            walker.in_branch(Branch { choice: number, arm: 0 }, |walker| walker.visit_block(&choice.then_branch));
        });
        if let Some((_, otherwise)) = &choice.else_branch {
            self.in_branch(Branch { choice: number, arm: 1 }, |walker| walker.visit_expr(otherwise));
        }
    }

    fn arms(&mut self, choice: &ExprMatch) {
        self.destructured(&choice.expr);
        let owner = self.lend(&choice.expr);
        let number = self.next_number();
        for (index, arm) in choice.arms.iter().enumerate() {
            let (pattern, guard) = match &arm.pat {
                syn::Pat::Guard(guarded) => (&*guarded.pat, Some(&*guarded.guard)),
                pattern => (pattern, None),
            };
            self.in_branch(Branch { choice: number, arm: index }, |walker| {
                walker.declare_borrowers(pattern, owner.as_ref());
                walker.excusing(arm.attrs.iter().any(is_unchecked), |walker| {
                    if let Some(guard) = guard {
                        walker.walk(guard, Target::CODE);
                    }
                    walker.visit_expr(&arm.body);
                });
            });
        }
    }

    /// Visits the operand of a `match`, an `if let` or a `for`. Its parts may become steps.
    fn destructured(&mut self, operand: &Expr) {
        self.walk(operand, Target::OPAQUE.with(Some(Trigger::Drain)));
    }
}

impl Visit<'_> for Walker {
    fn visit_block(&mut self, block: &Block) {
        self.scoped(|walker| {
            for (index, statement) in block.stmts.iter().enumerate() {
                let has_value = match statement {
                    Stmt::Expr(_, semicolon) => semicolon.is_none(),
                    Stmt::Macro(called) => called.semi_token.is_none(),
                    Stmt::Local(_) | Stmt::Item(_) => false,
                };
                let target = if has_value && index + 1 == block.stmts.len() { walker.target } else { Target::CODE };
                walker.excusing(walker.has_unchecked && begins_unchecked(statement), |walker| {
                    walker.with_target(target, |walker| walker.visit_stmt(statement));
                });
            }
        });
    }

    fn visit_stmt(&mut self, statement: &Stmt) {
        match statement {
            Stmt::Expr(Expr::Call(call), Some(_)) => self.dropped_call(call),
            Stmt::Expr(Expr::MethodCall(call), Some(_)) => self.method_call(call, Outcome::Dropped),
            Stmt::Expr(Expr::Try(tried), Some(_)) => {
                self.with_target(self.target.with(Some(Trigger::Drain)), |walker| match &*tried.expr {
                    Expr::MethodCall(call) => walker.method_call(call, Outcome::Tried),
                    other => walker.visit_expr(other),
                });
            }
            _ => visit::visit_stmt(self, statement),
        }
    }

    fn visit_local(&mut self, local: &syn::Local) {
        self.bind(local);
    }

    /// Records only the name, because a nested function may be the code of a step.
    fn visit_item(&mut self, item: &Item) {
        let (namespace, name) = match item {
            Item::Use(import) => return self.survey.scope.import(&import.tree, &[]),
            Item::Fn(function) => (Namespace::Value, &function.sig.ident),
            Item::Struct(item) => (Namespace::Type, &item.ident),
            Item::Enum(item) => (Namespace::Type, &item.ident),
            Item::Mod(item) => (Namespace::Type, &item.ident),
            Item::Macro(syn::ItemMacro { ident: Some(name), .. }) => (Namespace::Macro, name),
            _ => return,
        };
        self.survey.scope.items.push((namespace, name.to_string()));
    }

    fn visit_macro(&mut self, called: &Macro) {
        self.macro_call(called);
    }

    fn visit_expr(&mut self, expression: &Expr) {
        if let Some(place) = self.place(expression) {
            return self.read(place);
        }
        match expression {
            Expr::Path(path) => self.mention(path.path.clone(), Usage::Value(Lazy::Closure)),
            Expr::Call(call) => self.call(call),
            Expr::MethodCall(call) => self.method_call(call, Outcome::Used),
            Expr::Await(awaited) => self.with_target(Target::CODE, |walker| match &*awaited.base {
                Expr::MethodCall(call) => walker.method_call(call, Outcome::Awaited),
                other => walker.visit_expr(other),
            }),
            Expr::Try(tried) => self.walk(&tried.expr, self.target.with(Some(Trigger::Drain))),
            Expr::Closure(closure) => self.closure(closure, Lazy::Closure),
            Expr::Async(block) => {
                self.in_body(Lazy::Future, block.capture.is_some(), Target::OPAQUE, |walker| {
                    walker.visit_block(&block.block)
                });
            }
            Expr::Assign(assignment) => self.assign(&assignment.left, &assignment.right),
            Expr::Binary(binary) if is_assignment(binary.op) => self.assign(&binary.left, &binary.right),
            Expr::Reference(reference) if reference.mutability.is_some() => {
                self.change(&reference.expr, ChangeKind::Borrow, Outcome::Used);
                self.visit_expr(&reference.expr);
            }
            Expr::If(choice) => self.choice(choice),
            Expr::Match(choice) => self.arms(choice),
            Expr::Let(condition) => {
                self.destructured(&condition.expr);
                let owner = self.lend(&condition.expr);
                self.declare_borrowers(&condition.pat, owner.as_ref());
            }
            Expr::ForLoop(repeated) => {
                self.destructured(&repeated.expr);
                let owner = self.lend(&repeated.expr);
                self.in_loop(|walker| {
                    walker.declare_borrowers(&repeated.pat, owner.as_ref());
                    walker.visit_block(&repeated.body);
                });
            }
            Expr::While(_) | Expr::Loop(_) => self.in_loop(|walker| visit::visit_expr(walker, expression)),
            Expr::Return(_) | Expr::Break(_) | Expr::Continue(_) => {
                self.with_target(Target::OPAQUE, |walker| visit::visit_expr(walker, expression));
                self.exit();
            }
            _ => visit::visit_expr(self, expression),
        }
    }
}

fn is_assignment(operator: BinOp) -> bool {
    matches!(
        operator,
        BinOp::AddAssign(_)
            | BinOp::SubAssign(_)
            | BinOp::MulAssign(_)
            | BinOp::DivAssign(_)
            | BinOp::RemAssign(_)
            | BinOp::BitXorAssign(_)
            | BinOp::BitAndAssign(_)
            | BinOp::BitOrAssign(_)
            | BinOp::ShlAssign(_)
            | BinOp::ShrAssign(_)
    )
}

fn begins_unchecked(statement: &Stmt) -> bool {
    attributes_of(statement).iter().any(is_unchecked)
}

/// Reads tokens, because `syn` attaches the attributes of a statement to its leftmost expression.
pub(super) fn attributes_of(statement: &Stmt) -> Vec<Attribute> {
    let leading = |input: ParseStream<'_>| {
        let attributes = Attribute::parse_outer(input)?;
        input.parse::<TokenStream>()?;
        Ok(attributes)
    };
    leading.parse2(statement.to_token_stream()).unwrap_or_default()
}

fn is_listed(name: &Ident, names: &[&str]) -> bool {
    names.contains(&name.to_string().as_str())
}
