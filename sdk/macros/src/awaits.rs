//! Journaling of state at every `.await` of an exclusive flow and its helpers.
//!
//! `operand.await` evaluates the operand, passes `&*self` to the attempt, and then awaits. All
//! changes so far are thus journaled with the operation. If the operand borrows `self`
//! (`self.helper(cx).await`), the state is passed before the operand is evaluated.
//!
//! Other flows have no state to pass. Their `.await`s are only recorded, because an error before the first one drops the
//! flow's messages.

mod borrows;

use proc_macro2::{Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::punctuated::Punctuated;
use syn::visit::Visit;
use syn::visit_mut::{self, VisitMut};
use syn::{Block, Expr, ExprAsync, ExprAwait, ExprClosure, ExprField, ExprReference, Item, Macro, Token};

/// The method whose body is rewritten.
pub(crate) enum BodyOwner {
    Handler,
    Helper {
        name: String,
    },
    /// A shared flow, or a flow of a service.
    StatelessHandler,
}

/// Rewrites the `.await`s written directly in `body`.
pub(crate) fn rewrite(body: &mut Block, owner: &BodyOwner) {
    if matches!(owner, BodyOwner::StatelessHandler) {
        return Rewriter { owner, later_fields: TokenStream::new() }.visit_block_mut(body);
    }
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
            BodyOwner::Handler | BodyOwner::StatelessHandler => quote!(::core::option::Option::None),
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
        if matches!(self.owner, BodyOwner::StatelessHandler) {
            **base = Expr::Verbatim(quote_spanned!(span=> #support::awaited(#base)));
            return;
        }
        let hand_over = self.hand_over(base, span);
        let rewritten = if borrows_self(base) {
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
                    __abide_operation.await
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
