//! Describes an `.await` whose operand borrows `self`, so that the attempt can report changes that it hides.

use std::collections::BTreeSet;

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use quote::{ToTokens as _, quote};
use syn::ext::IdentExt as _;
use syn::visit::Visit as _;
use syn::visit_mut::{self, VisitMut};
use syn::{Block, Expr, ExprAwait, parse_quote};

use super::{AwaitSearch, borrows_self, is_self, root};

/// The methods of `Flow` that poll their arguments.
const COMBINATORS: &[&str] = &["join", "race", "timeout"];

/// Generates the optional name of the code that holds `self` while `operand` waits.
pub(super) fn borrower(operand: &Expr) -> TokenStream {
    optional(find_borrower(operand).map(|name| quote!(#name)))
}

fn find_borrower(operand: &Expr) -> Option<String> {
    match operand {
        Expr::Async(_) => Some("an `async` block".to_owned()),
        Expr::Paren(inner) => find_borrower(&inner.expr),
        Expr::Group(inner) => find_borrower(&inner.expr),
        Expr::MethodCall(call) if call.method == "run_streaming" => None,
        Expr::MethodCall(call) if is_self(root(operand)) || call.args.iter().any(lends_self) => {
            find_borrower(&call.receiver).or_else(|| Some(format!("`{}`", call.method)))
        }
        Expr::MethodCall(call) if COMBINATORS.iter().any(|name| call.method == name) => {
            call.args.iter().rev().find_map(find_borrower)
        }
        Expr::MethodCall(call) => find_borrower(&call.receiver),
        Expr::Call(call) if call.args.iter().any(lends_self) => {
            Some(format!("`{}`", call.func.to_token_stream()).replace(' ', ""))
        }
        Expr::Call(call) => call.args.iter().find_map(find_borrower),
        _ => None,
    }
}

fn lends_self(argument: &Expr) -> bool {
    match argument {
        Expr::Reference(reference) => reference.mutability.is_some() && borrows_self(argument),
        other => is_self(other),
    }
}

/// Generates, for each statement, the fields that `body` names from there on. The value is `None` if it uses all of
/// `self`.
pub(super) fn later_fields(body: &Block) -> Vec<TokenStream> {
    let mut body = body.clone();
    BorrowRemover.visit_block_mut(&mut body);
    let mut uses = FieldUses::default();
    let mut lists = Vec::new();
    for statement in body.stmts.iter().rev() {
        uses.collect(statement.to_token_stream());
        let names = &uses.names;
        lists.push(optional((!uses.has_whole).then(|| quote!(&[#(#names),*]))));
    }
    lists.reverse();
    lists
}

/// Removes the operands that run right after the state is journaled. They cannot add to an earlier borrower's changes.
struct BorrowRemover;

impl VisitMut for BorrowRemover {
    fn visit_expr_await_mut(&mut self, awaited: &mut ExprAwait) {
        let mut nested = AwaitSearch { found: false };
        nested.visit_expr(&awaited.base);
        if borrows_self(&awaited.base) && !nested.found {
            *awaited.base = parse_quote!(());
        }
        visit_mut::visit_expr_await_mut(self, awaited);
    }
}

#[derive(Default)]
struct FieldUses {
    names: BTreeSet<String>,
    has_whole: bool,
}

impl FieldUses {
    /// Tokens also cover the arguments of macros.
    fn collect(&mut self, tokens: TokenStream) {
        let tokens: Vec<_> = tokens.into_iter().collect();
        for start in 0..tokens.len() {
            match &tokens[start..] {
                [TokenTree::Group(group), ..] => self.collect(group.stream()),
                [TokenTree::Ident(receiver), rest @ ..] if receiver == "self" => match field_name(rest) {
                    Some(name) => self.names.extend([name]),
                    None => self.has_whole = true,
                },
                _ => {}
            }
        }
    }
}

/// Returns the field that the tokens after `self` select.
fn field_name(tokens: &[TokenTree]) -> Option<String> {
    let [TokenTree::Punct(dot), TokenTree::Ident(name), rest @ ..] = tokens else { return None };
    let is_method = match rest.first() {
        Some(TokenTree::Group(group)) => group.delimiter() == Delimiter::Parenthesis,
        Some(TokenTree::Punct(punct)) => punct.as_char() == ':',
        _ => false,
    };
    (dot.as_char() == '.' && !is_method).then(|| name.unraw().to_string())
}

fn optional(value: Option<TokenStream>) -> TokenStream {
    value.map_or_else(|| quote!(::core::option::Option::None), |value| quote!(::core::option::Option::Some(#value)))
}
