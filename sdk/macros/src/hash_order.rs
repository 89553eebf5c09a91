//! Gives the iteration over a `HashMap` or `HashSet` a fixed order in flows and helpers.
//!
//! The rewrite wraps each expression that may be such an iterator, and `macro_support::hash_order` selects by its type.
//! It wraps results rather than receivers, so method resolution and borrows stay as they are. Steps are rewritten too,
//! because `values()` inside a step must match `keys()` outside of it.

mod macro_arguments;
mod syntax;
mod wrappers;

use std::collections::BTreeSet;

use quote::ToTokens as _;
use syn::visit_mut::{self, VisitMut};
use syn::{Block, Expr, ExprCall, ExprForLoop, ExprMethodCall, Ident, ImplItemFn, Item, Local, Macro, Pat, Stmt};

use self::syntax::{ITEMWISE_ADAPTERS, has_effects, may_iterate, mentions};

/// Rewrites a helper, unless it takes the context of a turn.
pub(crate) fn rewrite_helper(method: &mut ImplItemFn) {
    let takes_turn = || mentions(method.sig.inputs.to_token_stream(), &|name| matches!(name, "Turn" | "Read"));
    if method.sig.asyncness.is_some() || !takes_turn() {
        rewrite(&mut method.block);
    }
}

/// Rewrites the body of a flow. Call it after all other passes, because they could not read its output.
pub(crate) fn rewrite(body: &mut Block) {
    Rewriter::default().visit_block_mut(body);
}

/// The use of an expression's value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Usage {
    /// The surrounding code may expect a type.
    Value,
    /// A method is called on it.
    Receiver,
    /// A `for` loop, which sorts everything but the values of a map itself.
    Loop,
    /// Its items are only counted, tested or added as integers.
    OrderFree,
    /// An operator or a statement, which needs no iterator.
    Operand,
}

#[derive(Default)]
struct Rewriter {
    /// The variables whose type may be inferred only after their next use.
    untyped: BTreeSet<Ident>,
}

impl Rewriter {
    fn expression(&mut self, expression: &mut Expr, usage: Usage) {
        match expression {
            Expr::MethodCall(call) => self.method_call(call, usage),
            Expr::Call(call) => self.function_call(call),
            Expr::ForLoop(for_loop) => self.for_loop(for_loop),
            Expr::Paren(inner) => self.expression(&mut inner.expr, usage),
            Expr::Group(inner) => self.expression(&mut inner.expr, usage),
            Expr::Await(inner) => self.expression(&mut inner.base, Usage::Operand),
            Expr::Cast(inner) => self.expression(&mut inner.expr, Usage::Operand),
            Expr::Field(inner) => self.expression(&mut inner.base, Usage::Operand),
            Expr::Try(inner) => self.expression(&mut inner.expr, Usage::Operand),
            Expr::Unary(inner) => self.expression(&mut inner.expr, Usage::Operand),
            Expr::Reference(inner) => self.expression(&mut inner.expr, Usage::Operand),
            // An earlier pass has rewritten an `.await`.
            Expr::Verbatim(tokens) => {
                if may_iterate(tokens.clone())
                    && let Ok(parsed) = syn::parse2(tokens.clone())
                {
                    *expression = parsed;
                    self.expression(expression, usage);
                }
                return;
            }
            _ => visit_mut::visit_expr_mut(self, expression),
        }

        if syntax::is_flattening(expression) && !matches!(usage, Usage::OrderFree | Usage::Operand) {
            return wrappers::tables(expression);
        }
        let Some(source) = syntax::source_name(expression) else { return };
        let hides_keys = source.ends_with("values") || source == "values_mut";
        if matches!(usage, Usage::Value | Usage::Receiver) || usage == Usage::Loop && hides_keys {
            if hides_keys {
                wrappers::note_keys(expression, &source);
            }
            if usage == Usage::Value { wrappers::iterator(expression) } else { wrappers::receiver(expression) }
        }
    }

    fn method_call(&mut self, call: &mut ExprMethodCall, usage: Usage) {
        let name = call.method.to_string();
        let name = name.as_str();
        let ignores_order =
            syntax::is_order_free_sink(call) || usage == Usage::OrderFree && ITEMWISE_ADAPTERS.contains(&name);
        let is_order_free = ignores_order && !has_effects(&call.args);

        self.expression(&mut call.receiver, if is_order_free { Usage::OrderFree } else { Usage::Receiver });
        let has_one_argument = call.args.len() == 1;
        for argument in &mut call.args {
            match name {
                "chain" | "extend" | "zip" if has_one_argument => self.collection(argument),
                _ => self.visit_expr_mut(argument),
            }
        }
    }

    fn function_call(&mut self, call: &mut ExprCall) {
        self.visit_expr_mut(&mut call.func);
        let (owner, name) = syntax::called_path(call).unwrap_or_default();
        let has_one_argument = call.args.len() == 1;
        for argument in &mut call.args {
            match (owner.as_str(), name.as_str()) {
                ("stream", "iter") if has_one_argument => {
                    self.expression(argument, Usage::Loop);
                    wrappers::each_operation(argument);
                }
                (_, "join_all" | "select_all" | "try_join_all") if has_one_argument => {
                    self.visit_expr_mut(argument);
                    wrappers::checked(argument);
                }
                (_, "from_iter" | "iter" | "zip") if !owner.starts_with("Hash") => self.collection(argument),
                _ => self.visit_expr_mut(argument),
            }
        }
    }

    fn for_loop(&mut self, for_loop: &mut ExprForLoop) {
        let is_literal = syntax::is_literal_sequence(&for_loop.expr);
        self.expression(&mut for_loop.expr, Usage::Loop);
        if !is_literal {
            let wrap = if has_effects(&for_loop.body) { wrappers::each_operation } else { wrappers::each };
            wrap(&mut for_loop.expr);
        }
        self.visit_block_mut(&mut for_loop.body);
    }

    /// Rewrites an expression that its consumer converts into an iterator.
    fn collection(&mut self, expression: &mut Expr) {
        if let Expr::Block(block) = expression
            && let Some((Stmt::Expr(tail, None), statements)) = block.block.stmts.split_last_mut()
        {
            for statement in statements {
                self.visit_stmt_mut(statement);
            }
            return self.collection(tail);
        }
        // A probe would mistake an unknown type for a hash table.
        let is_untyped = syntax::borrowed_variable(expression).is_some_and(|name| self.untyped.contains(name));
        let may_be_table = syntax::may_be_table(expression) && !is_untyped;
        self.visit_expr_mut(expression);
        if may_be_table {
            wrappers::collection(expression);
        }
    }
}

impl VisitMut for Rewriter {
    fn visit_expr_mut(&mut self, expression: &mut Expr) {
        self.expression(expression, Usage::Value);
    }

    fn visit_stmt_mut(&mut self, statement: &mut Stmt) {
        match statement {
            Stmt::Expr(expression, Some(_)) => self.expression(expression, Usage::Operand),
            other => visit_mut::visit_stmt_mut(self, other),
        }
    }

    fn visit_local_mut(&mut self, local: &mut Local) {
        if let Pat::Ident(variable) = &local.pat
            && local.init.as_ref().is_some_and(|init| syntax::has_open_type(&init.expr))
        {
            self.untyped.insert(variable.ident.clone());
        }
        visit_mut::visit_local_mut(self, local);
    }

    fn visit_macro_mut(&mut self, called: &mut Macro) {
        macro_arguments::rewrite(called, &mut |argument| self.visit_expr_mut(argument));
    }

    fn visit_item_mut(&mut self, _: &mut Item) {}
}

#[cfg(test)]
mod tests {
    use quote::quote;
    use syn::parse_quote;

    use super::*;

    #[test]
    fn iteration_is_wrapped_only_where_its_order_can_matter() {
        for (code, is_wrapped) in [
            (quote!(wages.values().sum::<u64>()), false),
            (quote!(wages.iter().filter(|wage| *wage.1 > 0).count()), false),
            (quote!(wages.keys().any(|name| name.is_empty())), false),
            (quote!(for round in 0..3 {}), false),
            (quote!(list.drain(..).collect::<Vec<_>>()), false),
            (quote!(stringify!(wages.keys())), false),
            (quote!(wages.keys().map(|name| cx.object::<Payee>(name).greet().send()).count()), true),
            (quote!(teams.values().flatten().count()), false),
            (quote!(prices.values().sum::<f64>()), true),
            (quote!(prices.values().product()), true),
            (quote!(wages.values().take(2).sum::<u64>()), true),
            (quote!(wages.iter().max_by_key(|wage| wage.1)), true),
        ] {
            let mut body: Block = parse_quote!({ #code });
            rewrite(&mut body);
            assert_eq!(quote!(#body).to_string().contains("hash_order"), is_wrapped, "{code}");
        }
    }
}
