//! Journaling of state at every `.await` of an exclusive flow and its helpers.
//!
//! `operand.await` evaluates the operand, passes `&*self` to the attempt, and then awaits. All
//! changes so far are thus journaled with the operation. If the operand borrows `self`
//! (`self.helper(cx).await`), the state is passed before the operand is evaluated.
//!
//! If the operand cannot have changed `self`, the generated code marks the state as seen after the `.await`. When the
//! handler fails, this mark determines whether later changes can be undone. The operand of a streaming step borrows
//! only its log, so it gets the mark too.

mod borrows;

use proc_macro2::{Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::punctuated::Punctuated;
use syn::visit::Visit;
use syn::visit_mut::{self, VisitMut};
use syn::{
    Block, Expr, ExprAsync, ExprAwait, ExprClosure, ExprField, ExprMethodCall, ExprReference, Item, Macro, Token,
    parse_quote,
};

/// The method whose body is rewritten.
pub(crate) enum BodyOwner {
    Handler,
    Helper { name: String },
}

/// Rewrites the `.await`s written directly in `body`.
pub(crate) fn rewrite(body: &mut Block, owner: &BodyOwner) {
    let later_fields = borrows::later_fields(body);
    for (statement, later_fields) in body.stmts.iter_mut().zip(later_fields) {
        Rewriter { owner, later_fields }.visit_stmt_mut(statement);
    }
}

struct Rewriter<'a> {
    owner: &'a BodyOwner,
    later_fields: TokenStream,
}

impl Rewriter<'_> {
    /// Generates the statement that passes the state. `__abide_seen` is `false` if the attempt has ignored it.
    fn hand_over(&self, operand: &Expr, span: Span) -> TokenStream {
        let support = quote_spanned!(span=> ::abide::__private::macro_support);
        let is_save = matches!(operand, Expr::MethodCall(call) if call.method == "save" && call.args.is_empty());
        let operand = if is_save { quote!(Save) } else { quote!(Other) };
        let helper = match self.owner {
            BodyOwner::Handler => quote!(::core::option::Option::None),
            BodyOwner::Helper { name } => quote!(::core::option::Option::Some(#name)),
        };
        quote_spanned!(span=> let __abide_seen = #support::hand_over(&*self, #support::AwaitOperand::#operand, #helper);)
    }
}

impl VisitMut for Rewriter<'_> {
    fn visit_expr_mut(&mut self, expression: &mut Expr) {
        visit_mut::visit_expr_mut(self, expression);
        let Expr::Await(ExprAwait { attrs, base, await_token, .. }) = expression else { return };
        // Report compile errors at the `.await` rather than at `#[handlers]`.
        let span = Span::call_site().located_at(await_token.span);
        let support = quote_spanned!(span=> ::abide::__private::macro_support);
        let hand_over = self.hand_over(base, span);
        let rewritten = if is_streaming_step(base) && borrows_only_streamed_logs(base) {
            quote_spanned!(span=> #(#attrs)* {
                #hand_over
                match #base.await {
                    __abide_result => {
                        if __abide_seen {
                            #support::after_streaming(&*self);
                        }
                        __abide_result
                    }
                }
            })
        } else if borrows_self(base) {
            let borrower = borrows::borrower(base);
            let later_fields = &self.later_fields;
            // The result may still borrow `self`, so no generated code may read the state after the `.await`.
            quote_spanned!(span=> #(#attrs)* {
                #hand_over
                let __abide_borrow = __abide_seen.then(|| #support::begin_borrow(#borrower, #later_fields));
                #base.await
            })
        } else {
            // A `match` keeps the operand's temporaries alive as long as `.await` would.
            quote_spanned!(span=> #(#attrs)* match ::core::future::IntoFuture::into_future(#base) {
                __abide_operation => {
                    #hand_over
                    let __abide_result = __abide_operation.await;
                    if __abide_seen {
                        #support::after_await();
                    }
                    __abide_result
                }
            })
        };
        *expression = Expr::Verbatim(rewritten);
    }

    fn visit_expr_closure_mut(&mut self, _: &mut ExprClosure) {}

    fn visit_expr_async_mut(&mut self, _: &mut ExprAsync) {}

    fn visit_item_mut(&mut self, _: &mut Item) {}

    /// Also rewrites macro arguments that are expressions: `println!("{}", operation.await)`.
    fn visit_macro_mut(&mut self, called: &mut Macro) {
        let Ok(mut arguments) = called.parse_body_with(Punctuated::<Expr, Token![,]>::parse_terminated) else { return };
        let mut search = AwaitSearch { found: false };
        arguments.iter().for_each(|argument| search.visit_expr(argument));
        if search.found {
            arguments.iter_mut().for_each(|argument| self.visit_expr_mut(argument));
            called.tokens = quote!(#arguments);
        }
    }
}

struct AwaitSearch {
    found: bool,
}

impl<'a> Visit<'a> for AwaitSearch {
    fn visit_expr_await(&mut self, _: &'a ExprAwait) {
        self.found = true;
    }

    fn visit_expr_async(&mut self, _: &'a ExprAsync) {}
}

/// Whether the value of `operand` may borrow all of `self`, or a part of it mutably.
fn borrows_self(operand: &Expr) -> bool {
    let mut search = SelfSearch { found: false };
    search.visit_expr_mut(&mut operand.clone());
    search.found || is_self(root(operand))
}

/// Whether `operand` is a method chain on `run_streaming`, or a `timeout` of one. The result of another combinator,
/// such as `select`, may contain the step and thus still borrow its log.
fn is_streaming_step(operand: &Expr) -> bool {
    match operand {
        Expr::MethodCall(call) => {
            let is_timeout = call.method == "timeout" && call.args.len() == 2;
            call.method == "run_streaming"
                || is_streaming_step(&call.receiver)
                || is_timeout && is_streaming_step(&call.args[1])
        }
        Expr::Paren(inner) => is_streaming_step(&inner.expr),
        Expr::Group(inner) => is_streaming_step(&inner.expr),
        _ => false,
    }
}

/// Whether `operand` borrows `self`, but only for the `log` arguments of `run_streaming`.
fn borrows_only_streamed_logs(operand: &Expr) -> bool {
    let mut rest = operand.clone();
    LogRemover.visit_expr_mut(&mut rest);
    borrows_self(operand) && !borrows_self(&rest)
}

struct LogRemover;

impl VisitMut for LogRemover {
    fn visit_expr_method_call_mut(&mut self, call: &mut ExprMethodCall) {
        if call.method == "run_streaming" && call.args.len() == 4 {
            call.args[1] = parse_quote!(());
        }
        visit_mut::visit_expr_method_call_mut(self, call);
    }
}

/// Returns the first receiver in a chain of method calls and field accesses.
fn root(expression: &Expr) -> &Expr {
    match expression {
        Expr::MethodCall(call) => root(&call.receiver),
        Expr::Field(field) => root(&field.base),
        Expr::Paren(inner) => root(&inner.expr),
        Expr::Try(inner) => root(&inner.expr),
        other => other,
    }
}

fn is_self(expression: &Expr) -> bool {
    matches!(expression, Expr::Path(path) if path.path.is_ident("self"))
}

/// Looks for `self` other than in `self.field`, and for `&mut self.field`.
struct SelfSearch {
    found: bool,
}

impl VisitMut for SelfSearch {
    fn visit_expr_mut(&mut self, expression: &mut Expr) {
        self.found |= is_self(expression);
        visit_mut::visit_expr_mut(self, expression);
    }

    fn visit_expr_reference_mut(&mut self, reference: &mut ExprReference) {
        self.found |= reference.mutability.is_some() && is_self(root(&reference.expr));
        visit_mut::visit_expr_reference_mut(self, reference);
    }

    fn visit_expr_field_mut(&mut self, field: &mut ExprField) {
        if !is_self(&field.base) {
            visit_mut::visit_expr_field_mut(self, field);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn await_of_a_streaming_step_reads_self_only_if_the_result_cannot_borrow_it() {
        let step = quote!(cx.run_streaming("write", &mut self.events, Discard, write));
        for (operand, reads_self) in [
            (quote!(#step), true),
            (quote!(#step.limit(MODEL)), true),
            (quote!(cx.timeout(SECOND, #step.limit(MODEL))), true),
            (quote!(select(Box::pin(#step), stop)), false),
            (quote!(cx.timeout(SECOND, select(Box::pin(#step), stop))), false),
        ] {
            let mut body: Block = parse_quote!({ #operand.await });
            rewrite(&mut body, &BodyOwner::Handler);
            assert_eq!(quote!(#body).to_string().contains("after_streaming"), reads_self, "{operand}");
        }
    }
}
