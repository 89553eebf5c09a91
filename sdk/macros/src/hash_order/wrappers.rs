//! Generates the calls of `macro_support::hash_order` around an expression.
//!
//! A wrapped expression is the scrutinee of a `match` or an argument, so its temporaries live as long as before.

use proc_macro2::{Delimiter, Group, Span, TokenStream, TokenTree};
use quote::{ToTokens as _, quote, quote_spanned};
use syn::{Expr, Ident};

use super::syntax::{is_place, is_repeatable};

/// The parts of the generated code. Errors point to the wrapped expression, and lints skip the rest.
struct Parts {
    /// The wrapped expression.
    code: TokenStream,
    span: Span,
    support: TokenStream,
    /// Literals whose inferred types select the order of keys.
    choice: TokenStream,
}

impl Parts {
    fn of(expression: &Expr) -> Self {
        let code = expression.to_token_stream();
        let last = code.clone().into_iter().filter(|token| !matches!(token, TokenTree::Group(_))).last();
        let span = last.map_or_else(Span::call_site, |token| Span::call_site().located_at(token.span()));
        let support = quote_spanned!(span=> ::abide::__private::macro_support::hash_order);
        Self { code, span, support, choice: quote_spanned!(span=> (0, 0, 0)) }
    }

    /// Generates `body`, in which `__abide_source` is the value of the expression.
    fn bind(&self, body: &TokenStream) -> Expr {
        let code = &self.code;
        let bound = quote_spanned!(self.span=> match (#code) { __abide_source => #body });
        // Without parentheses, a `match` at the start of a statement would end it.
        let mut group = Group::new(Delimiter::Parenthesis, bound);
        group.set_span(self.span);
        Expr::Verbatim(group.into_token_stream())
    }
}

/// Wraps the head of a loop.
pub(super) fn each(expression: &mut Expr) {
    let Parts { code, span, support, choice } = Parts::of(expression);
    *expression = Expr::Verbatim(quote_spanned!(span=> #support::each(#code, #choice)));
}

/// Wraps the head of a loop that starts operations.
pub(super) fn each_operation(expression: &mut Expr) {
    let Parts { code, span, support, choice } = Parts::of(expression);
    *expression = Expr::Verbatim(quote_spanned!(span=> #support::each_operation(#code, #choice, #choice)));
}

/// Wraps the argument of a function such as `join_all`.
pub(super) fn checked(expression: &mut Expr) {
    let Parts { code, span, support, .. } = Parts::of(expression);
    *expression = Expr::Verbatim(quote_spanned!(span=> #support::checked(#code)));
}

/// Wraps a source on which a method is called.
pub(super) fn receiver(expression: &mut Expr) {
    let parts = Parts::of(expression);
    let Parts { span, support, choice, .. } = &parts;
    *expression =
        parts.bind(&quote_spanned!(*span=> #support::probe(&__abide_source).receiver(__abide_source, #choice)));
}

/// Wraps any other source.
pub(super) fn iterator(expression: &mut Expr) {
    with_expected_type(expression, "iterator");
}

/// Wraps an expression that may be a hash table.
pub(super) fn collection(expression: &mut Expr) {
    with_expected_type(expression, "collection");
}

/// Wraps the result of `flatten` or `flat_map`.
pub(super) fn tables(expression: &mut Expr) {
    with_expected_type(expression, "tables");
}

/// The dead branch shows the probe which type the surrounding code expects, so that an annotation still holds.
fn with_expected_type(expression: &mut Expr, method: &str) {
    let parts = Parts::of(expression);
    let Parts { span, support, choice, .. } = &parts;
    let method = Ident::new(method, *span);
    *expression = parts.bind(&quote_spanned!(*span=> {
        let __abide_probe = #support::probe(&__abide_source);
        if false { __abide_probe.expected() } else { __abide_probe.#method(__abide_source, #choice) }
    }));
}

/// Makes the call of `method`, such as `values`, record the order of its map's keys first.
pub(super) fn note_keys(call: &mut Expr, method: &str) {
    let map = match call {
        Expr::MethodCall(call) => Some(&mut *call.receiver),
        Expr::Call(call) => call.args.first_mut(),
        _ => None,
    };
    let Some(map) = map else { return };
    let mut parts = Parts::of(map);
    let Parts { code, span, support, choice } = &parts;
    if is_repeatable(map) {
        // The receiver stays as it is, because another type's method may take it in any way.
        let note = quote_spanned!(*span=> #support::probe(&#code).note_keys(&#code, #choice));
        *call = Expr::Verbatim(quote_spanned!(*span=> #support::after(#note, #call)));
        return;
    }

    let body = quote_spanned!(*span=> {
        #support::probe(&__abide_source).note_keys(&__abide_source, #choice);
        __abide_source
    });
    let borrow = match method {
        "values" if is_place(map) => quote_spanned!(*span=> &),
        "values_mut" if is_place(map) => quote_spanned!(*span=> &mut),
        _ => TokenStream::new(),
    };
    parts.code = quote!(#borrow #code);
    *map = parts.bind(&body);
}
