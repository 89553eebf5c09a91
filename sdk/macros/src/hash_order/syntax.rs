//! Recognizes iteration by the names in the code.

use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens;
use syn::{Expr, ExprCall, ExprMethodCall, Ident, UnOp};

/// The methods of hash tables that return an iterator, and take no argument.
const SOURCES: &[&str] =
    &["drain", "into_iter", "into_keys", "into_values", "iter", "iter_mut", "keys", "values", "values_mut"];

/// The methods of `HashSet` that take another set, and return an iterator.
const SET_OPERATIONS: &[&str] = &["difference", "intersection", "symmetric_difference", "union"];

/// The other words that the rewrite acts on.
const CONSUMERS: &[&str] =
    &["chain", "extend", "flat_map", "flatten", "for", "from_iter", "join_all", "select_all", "try_join_all", "zip"];

/// The methods whose result is the same for every order of the items.
const ORDER_FREE_SINKS: &[&str] = &["all", "any", "count", "len"];

/// The types whose sums and products are not rounded.
const INTEGERS: &[&str] = &["i8", "i16", "i32", "i64", "i128", "isize", "u8", "u16", "u32", "u64", "u128", "usize"];

/// The adapters whose items do not depend on their position.
pub(super) const ITEMWISE_ADAPTERS: &[&str] =
    &["cloned", "copied", "filter", "filter_map", "flat_map", "flatten", "map"];

/// The words that start an operation, or wait for one.
const EFFECTS: &[&str] = &["await", "run", "run_blocking", "send", "send_after", "send_at", "transact"];

/// The functions whose caller chooses the type of the result.
const OPEN_RESULTS: &[&str] =
    &["attach", "collect", "from_slice", "from_str", "from_value", "into", "parse", "promise", "signal"];

/// Returns whether `tokens` contain a matching identifier. Unlike syntax trees, they include the arguments of macros.
pub(super) fn mentions(tokens: TokenStream, is_match: &dyn Fn(&str) -> bool) -> bool {
    tokens.into_iter().any(|token| match token {
        TokenTree::Group(group) => mentions(group.stream(), is_match),
        TokenTree::Ident(name) => is_match(&name.to_string()),
        TokenTree::Punct(_) | TokenTree::Literal(_) => false,
    })
}

/// Returns whether the rewrite may change `tokens`, so that they are worth parsing.
pub(super) fn may_iterate(tokens: TokenStream) -> bool {
    mentions(tokens, &|name| SOURCES.contains(&name) || SET_OPERATIONS.contains(&name) || CONSUMERS.contains(&name))
}

pub(super) fn has_effects(code: &impl ToTokens) -> bool {
    mentions(code.to_token_stream(), &|name| EFFECTS.contains(&name))
}

/// Returns the last two segments of the called path. The first is empty if there is only one.
pub(super) fn called_path(call: &ExprCall) -> Option<(String, String)> {
    let Expr::Path(function) = &*call.func else { return None };
    let mut names = function.path.segments.iter().rev().map(|segment| segment.ident.to_string());
    let name = names.next()?;
    Some((names.next().unwrap_or_default(), name))
}

/// Returns the name of the called method, if a hash table has one like it that returns an iterator.
pub(super) fn source_name(expression: &Expr) -> Option<String> {
    let (name, arguments) = match expression {
        Expr::MethodCall(call) if call.turbofish.is_none() && call.attrs.is_empty() => {
            if is_literal_sequence(&call.receiver) {
                return None;
            }
            (call.method.to_string(), call.args.len())
        }
        Expr::Call(call) if call.attrs.is_empty() => {
            let (owner, name) = called_path(call)?;
            if !matches!(owner.as_str(), "HashMap" | "HashSet" | "IntoIterator") {
                return None;
            }
            (name, call.args.len().checked_sub(1)?)
        }
        _ => return None,
    };
    let names = [SOURCES, SET_OPERATIONS].get(arguments).copied()?;
    names.contains(&name.as_str()).then_some(name)
}

/// Returns whether `expression` calls `flatten` or `flat_map`, whose items may come from hash tables.
pub(super) fn is_flattening(expression: &Expr) -> bool {
    let Expr::MethodCall(call) = expression else { return false };
    let has_name = match call.args.len() {
        0 => call.method == "flatten",
        1 => call.method == "flat_map",
        _ => false,
    };
    has_name && call.attrs.is_empty()
}

/// Returns whether the result of `call` is the same for every order of the items.
pub(super) fn is_order_free_sink(call: &ExprMethodCall) -> bool {
    if call.method == "sum" || call.method == "product" {
        let result = call.turbofish.as_ref().map(|turbofish| turbofish.args.to_token_stream().to_string());
        return result.is_some_and(|result| INTEGERS.contains(&result.as_str()));
    }
    ORDER_FREE_SINKS.iter().any(|sink| call.method == sink)
}

/// Returns whether `expression` is a range, an array or a `vec!`.
pub(super) fn is_literal_sequence(expression: &Expr) -> bool {
    match expression {
        Expr::Array(_) | Expr::Range(_) | Expr::Repeat(_) => true,
        Expr::Macro(called) => called.mac.path.is_ident("vec"),
        Expr::Paren(inner) => is_literal_sequence(&inner.expr),
        Expr::Reference(inner) => is_literal_sequence(&inner.expr),
        _ => false,
    }
}

/// Returns whether `expression` may be a hash table, or a reference to one.
pub(super) fn may_be_table(expression: &Expr) -> bool {
    match expression {
        Expr::MethodCall(call) => {
            source_name(expression).is_none() && !ITEMWISE_ADAPTERS.iter().any(|adapter| call.method == adapter)
        }
        Expr::Reference(inner) => may_be_table(&inner.expr),
        Expr::Paren(inner) => may_be_table(&inner.expr),
        Expr::Group(inner) => may_be_table(&inner.expr),
        Expr::Await(_) | Expr::Call(_) | Expr::Try(_) | Expr::Verbatim(_) => true,
        other => is_place(other),
    }
}

/// Returns `name` for `&name` and `&mut name`.
pub(super) fn borrowed_variable(expression: &Expr) -> Option<&Ident> {
    let Expr::Reference(reference) = expression else { return None };
    let Expr::Path(variable) = &*reference.expr else { return None };
    variable.path.get_ident()
}

/// Returns whether later code may decide the type of `expression`.
pub(super) fn has_open_type(expression: &Expr) -> bool {
    match expression {
        Expr::Await(inner) => has_open_type(&inner.base),
        Expr::Try(inner) => has_open_type(&inner.expr),
        Expr::MethodCall(call) => match call.method.to_string().as_str() {
            "expect" | "map_err" | "or_terminal" | "unwrap" | "unwrap_or_default" => has_open_type(&call.receiver),
            name => call.turbofish.is_none() && OPEN_RESULTS.contains(&name),
        },
        Expr::Call(call) => {
            called_path(call).is_some_and(|(owner, name)| owner == "Default" || OPEN_RESULTS.contains(&name.as_str()))
        }
        Expr::Verbatim(tokens) => mentions(tokens.clone(), &|name| matches!(name, "attach" | "promise" | "signal")),
        _ => false,
    }
}

/// Returns whether `expression` names a value in memory instead of creating one.
pub(super) fn is_place(expression: &Expr) -> bool {
    match expression {
        Expr::Field(_) | Expr::Index(_) | Expr::Path(_) => true,
        Expr::Unary(inner) => matches!(inner.op, UnOp::Deref(_)),
        Expr::Paren(inner) => is_place(&inner.expr),
        Expr::Group(inner) => is_place(&inner.expr),
        _ => false,
    }
}

/// Returns whether a second evaluation of `expression` is harmless.
pub(super) fn is_repeatable(expression: &Expr) -> bool {
    match expression {
        Expr::Lit(_) | Expr::Path(_) => true,
        Expr::Field(inner) => is_repeatable(&inner.base),
        Expr::Index(inner) => is_repeatable(&inner.expr) && is_copied_index(&inner.index),
        Expr::Reference(inner) => is_repeatable(&inner.expr),
        Expr::Unary(inner) => matches!(inner.op, UnOp::Deref(_)) && is_repeatable(&inner.expr),
        Expr::Paren(inner) => is_repeatable(&inner.expr),
        Expr::Group(inner) => is_repeatable(&inner.expr),
        _ => false,
    }
}

/// A variable as an index may be moved.
fn is_copied_index(index: &Expr) -> bool {
    matches!(index, Expr::Lit(_) | Expr::Reference(_)) && is_repeatable(index)
}
