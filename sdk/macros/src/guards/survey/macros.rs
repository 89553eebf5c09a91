//! Finds the expressions in the input of macros.

use proc_macro2::{TokenStream, TokenTree};
use syn::parse::discouraged::Speculative as _;
use syn::parse::{ParseStream, Parser as _};
use syn::visit::Visit as _;
use syn::{Block, Expr, ExprLit, Lit, Macro, Stmt};

use super::{ChangeKind, Outcome, Usage, Walker, is_listed};
use crate::guards::imports::Namespace;
use crate::guards::values::{Lazy, Role, Sink, Target};

#[rustfmt::skip]
const LOGS: &[&str] = &[
    "trace", "debug", "info", "warn", "error", "event", "log", "span", "trace_span", "debug_span", "info_span",
    "warn_span", "error_span",
];

/// These are logs only outside of a step, because the output of a step may be its effect.
const PRINTS: &[&str] = &["print", "println", "eprint", "eprintln"];

const METRICS: &[&str] = &["counter", "gauge", "histogram"];

/// Macros whose value contains their input.
const CONSTRUCTORS: &[&str] = &["dbg", "format", "format_args", "json", "pin", "vec"];

/// Macros that use their input at once.
#[rustfmt::skip]
const CONSUMERS: &[&str] = &[
    "anyhow", "assert", "assert_eq", "assert_ne", "ensure", "join", "matches", "select_biased", "try_join", "write",
    "writeln",
];

/// Macros that do not return.
const EXITS: &[&str] = &["bail", "panic", "todo", "unimplemented", "unreachable"];

/// Macros whose input does not run.
const QUOTES: &[&str] = &["cfg", "parse_quote", "quote", "stringify"];

impl Walker {
    pub(super) fn macro_call(&mut self, called: &Macro) {
        let first = called.tokens.clone().into_iter().next();
        let is_biased = matches!(first, Some(TokenTree::Ident(word)) if word == "biased");
        self.mention(called.path.clone(), Usage::Macro { is_biased });

        if is_one_of(called, &["write", "writeln"]) {
            self.written(called);
        }

        let was_in_macro = std::mem::replace(&mut self.is_in_macro, true);
        let visit = |walker: &mut Self| walker.macro_input(called.tokens.clone());
        if is_one_of(called, LOGS) || is_one_of(called, PRINTS) && !self.is_in_written_step() {
            self.with_target(Target::to(Sink::Log), visit);
        } else if is_one_of(called, CONSTRUCTORS) {
            visit(self);
        } else if is_biased || [CONSUMERS, EXITS, PRINTS].iter().any(|names| is_one_of(called, names)) {
            self.with_target(Target::CODE, visit);
        } else if !is_one_of(called, QUOTES) {
            let target = if self.may_start_step(called) { Target::OPAQUE } else { self.target.with(None) };
            self.with_target(target, |walker| walker.in_body(Lazy::Adapted, false, Target::OPAQUE, visit));
        }
        self.is_in_macro = was_in_macro;
        if is_one_of(called, EXITS) {
            self.exit();
        }
    }

    /// Records that `write!` borrows its first argument mutably.
    fn written(&mut self, called: &Macro) {
        let first = |input: ParseStream<'_>| {
            let destination: Expr = input.parse()?;
            input.parse::<TokenStream>()?;
            Ok(destination)
        };
        if let Ok(destination) = called.parse_body_with(first) {
            self.change(&destination, ChangeKind::Borrow, Outcome::Used);
        }
    }

    fn is_in_written_step(&self) -> bool {
        self.position.bodies.iter().any(|&body| self.survey.values.bodies[body].target.sink == Sink::Step)
    }

    /// Returns whether a macro gets the context, or can see it because the method defines the macro.
    fn may_start_step(&self, called: &Macro) -> bool {
        let name = called.path.get_ident().map(|name| (Namespace::Macro, name.to_string()));
        let is_context = |token: TokenTree| {
            let TokenTree::Ident(word) = token else { return false };
            let place = self.variable(&word.to_string());
            place.is_some_and(|place| self.survey.values.variables[place.variable].role == Role::Context)
        };
        name.is_some_and(|name| self.survey.scope.items.contains(&name))
            || called.tokens.clone().into_iter().any(is_context)
    }

    /// Visits each run of tokens that is an expression, and skips the macro's own syntax between them.
    fn macro_input(&mut self, tokens: TokenStream) {
        let visit_all = |input: ParseStream<'_>| {
            while !input.is_empty() {
                let attempt = input.fork();
                if let Ok(expression) = attempt.parse::<Expr>() {
                    input.advance_to(&attempt);
                    self.macro_argument(&expression);
                } else if let TokenTree::Group(group) = input.parse()? {
                    self.macro_input(group.stream());
                }
            }
            Ok(())
        };
        // The compiler reports input that the macro does not accept.
        let _ = visit_all.parse2(tokens);
    }

    fn macro_argument(&mut self, argument: &Expr) {
        match argument {
            // The left side names a field, a format argument or the result of a branch.
            Expr::Assign(named) => self.visit_expr(&named.right),
            Expr::Lit(ExprLit { lit: Lit::Str(text), .. }) => {
                for rest in text.value().split('{').skip(1) {
                    if let Some(captured) = rest.split(['}', ':']).next().and_then(|name| self.variable(name)) {
                        self.read(captured);
                    }
                }
            }
            // A bare word may be the macro's own syntax.
            Expr::Path(word) if word.path.get_ident().is_some() && self.place(argument).is_none() => {}
            other => self.visit_expr(other),
        }
    }
}

fn is_one_of(called: &Macro, names: &[&str]) -> bool {
    called.path.segments.last().is_some_and(|last| is_listed(&last.ident, names))
}

pub(super) fn is_metric(expression: &Expr) -> bool {
    matches!(expression, Expr::Macro(called) if is_one_of(&called.mac, METRICS))
}

/// Returns whether `block` writes log lines, and does nothing else.
pub(super) fn only_logs(block: &Block) -> bool {
    let is_log = |statement: &Stmt| match statement {
        Stmt::Macro(syn::StmtMacro { mac, .. }) | Stmt::Expr(Expr::Macro(syn::ExprMacro { mac, .. }), _) => {
            is_one_of(mac, LOGS)
        }
        _ => false,
    };
    !block.stmts.is_empty() && block.stmts.iter().all(is_log)
}
