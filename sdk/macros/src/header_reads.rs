//! Finds the handlers that cannot read their request's headers, so that the ingress stores no credentials for them.
//!
//! Only the context leads to the headers. A handler reads none if it uses its context only for the methods in
//! [`HEADERLESS`], and passes it only to methods of its block that do the same. Any other use counts as a read.

use std::collections::BTreeSet;

use proc_macro2::{Delimiter, Group, Ident, TokenStream, TokenTree};
use quote::ToTokens as _;
use syn::{Attribute, ImplItem, ImplItemFn, ItemImpl, Pat};

use crate::signature;

/// The methods of `Turn`, `Read` and `Flow` that return no client's header. An extension trait may add any other one.
/// A test of `tests/tidy` compares the list with the SDK.
const HEADERLESS: &[&str] = &[
    "acquire",
    "attach",
    "awakeable",
    "call_raw",
    "caller",
    "cancel",
    "cancel_timer",
    "cancelled",
    "changed",
    "claims",
    "count",
    "delete",
    "erase",
    "erase_key",
    "erase_prefix",
    "find",
    "has_claim",
    "has_read_time",
    "id",
    "into_sends",
    "invocation",
    "join",
    "join_all",
    "key",
    "key_str",
    "keys",
    "new",
    "now",
    "object",
    "origin",
    "output",
    "promise",
    "race",
    "random",
    "random_u128",
    "reject_awakeable",
    "release",
    "resolve_awakeable",
    "run",
    "run_blocking",
    "run_streaming",
    "save",
    "select_all",
    "send_signal",
    "service",
    "shield",
    "signal",
    "sleep",
    "sleep_until",
    "take_awakeables",
    "take_cancels",
    "take_removal",
    "timeout",
    "transact",
    "transaction",
    "uncompared_read",
    "until",
    "workflow",
    "workflow_handle",
];

/// The attributes that add no code of their own to a method. Any other one may insert a read.
const PASSIVE_ATTRIBUTES: &[&str] = &[
    "allow",
    "cfg",
    "deny",
    "doc",
    "expect",
    "handler",
    "helper",
    "inline",
    "instrument",
    "must_use",
    "unchecked",
    "warn",
];

/// Returns the names of the methods that cannot read headers through their first parameter. Call it before other macros
/// rewrite the block.
pub(crate) fn headerless_methods(block: &ItemImpl) -> BTreeSet<String> {
    let names = methods(block).map(|method| method.sig.ident.to_string());
    names.filter(|name| !ReadSearch { block, visited: BTreeSet::new() }.may_read(name, 1)).collect()
}

fn methods(block: &ItemImpl) -> impl Iterator<Item = &ImplItemFn> {
    block.items.iter().filter_map(|item| if let ImplItem::Fn(method) = item { Some(method) } else { None })
}

struct ReadSearch<'a> {
    block: &'a ItemImpl,
    /// The names and parameters that the search has reached, so that it ends in recursive methods.
    visited: BTreeSet<(String, usize)>,
}

impl ReadSearch<'_> {
    /// Returns whether the method `name` may read headers through its parameter at `index`. A receiver has index 0.
    fn may_read(&mut self, name: &str, index: usize) -> bool {
        if !self.visited.insert((name.to_owned(), index)) {
            return false;
        }
        // With `#[cfg]`, several methods have one name.
        let candidates: Vec<_> = methods(self.block).filter(|method| method.sig.ident == name).collect();
        candidates.is_empty() || candidates.into_iter().any(|method| self.method_may_read(method, index))
    }

    fn method_may_read(&mut self, method: &ImplItemFn, index: usize) -> bool {
        let parameter = method.sig.inputs.iter().nth(index).and_then(signature::typed);
        let Some(parameter) = parameter.filter(|parameter| signature::context(&parameter.ty).is_some()) else {
            return true;
        };
        if !method.attrs.iter().all(is_passive) {
            return true;
        }
        let context = match &*parameter.pat {
            Pat::Wild(_) => return false,
            Pat::Ident(variable) => &variable.ident,
            _ => return true,
        };

        // Tokens also cover the arguments of macros and of attributes.
        let mut tokens: TokenStream = method.attrs.iter().map(Attribute::to_token_stream).collect();
        method.block.to_tokens(&mut tokens);
        self.tokens_may_read(&Vec::from_iter(tokens), context)
    }

    fn tokens_may_read(&mut self, tokens: &[TokenTree], context: &Ident) -> bool {
        tokens.iter().enumerate().any(|(place, token)| match token {
            TokenTree::Ident(word) => word == context && !starts_headerless_call(&tokens[place + 1..]),
            TokenTree::Group(group) => match own_callee(&tokens[..place], group) {
                Some((callee, first_index)) => self.arguments_may_read(&callee, first_index, group, context),
                None => self.tokens_may_read(&Vec::from_iter(group.stream()), context),
            },
            TokenTree::Punct(_) | TokenTree::Literal(_) => false,
        })
    }

    /// A comma inside an argument shifts the later ones to other parameters, which then count as reads.
    fn arguments_may_read(&mut self, callee: &str, first_index: usize, arguments: &Group, context: &Ident) -> bool {
        let tokens = Vec::from_iter(arguments.stream());
        (first_index..).zip(tokens.split(|token| is_punct(token, ','))).any(|(index, argument)| {
            if is_borrow_of(argument, context) {
                self.may_read(callee, index)
            } else {
                self.tokens_may_read(argument, context)
            }
        })
    }
}

fn is_passive(attribute: &Attribute) -> bool {
    let name = attribute.path().segments.last();
    name.is_some_and(|name| PASSIVE_ATTRIBUTES.iter().any(|known| name.ident == known))
}

fn is_punct(token: &TokenTree, character: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == character)
}

fn starts_headerless_call(tokens: &[TokenTree]) -> bool {
    let [dot, TokenTree::Ident(method), ..] = tokens else { return false };
    is_punct(dot, '.') && HEADERLESS.iter().any(|known| method == known)
}

/// Returns the method that `self.name` or `Self::name` calls with `arguments`, and the index of its first argument.
fn own_callee(before: &[TokenTree], arguments: &Group) -> Option<(String, usize)> {
    if arguments.delimiter() != Delimiter::Parenthesis {
        return None;
    }
    match before {
        [.., TokenTree::Ident(owner), dot, TokenTree::Ident(name)] if owner == "self" && is_punct(dot, '.') => {
            Some((name.to_string(), 1))
        }
        [.., TokenTree::Ident(owner), _, colon, TokenTree::Ident(name)] if owner == "Self" && is_punct(colon, ':') => {
            Some((name.to_string(), 0))
        }
        _ => None,
    }
}

/// Returns whether `argument` is `cx`, `&cx`, `&mut *cx` or the like.
fn is_borrow_of(argument: &[TokenTree], context: &Ident) -> bool {
    let [operators @ .., TokenTree::Ident(variable)] = argument else { return false };
    variable == context && operators.iter().all(|token| matches!(token.to_string().as_str(), "&" | "*" | "mut"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELPERS: &str = "
        #[abide::helper] async fn wait(&self, n: u32, flow: &mut Flow) { flow.sleep(n).await; self.wait(n, flow).await }
        fn session(&self, flow: &Flow) { flow.headers(); }
        fn indirect(&self, flow: &Flow) { self.session(flow) }
        fn generic(&self, flow: &impl Session) { flow.key() }
        fn plain(flow: &Flow) { flow.id() }";

    fn is_headerless(attribute: &str, body: &str) -> bool {
        let block = format!("impl Shop {{ {attribute} async fn h(&self, cx: &mut Flow) {{ {body} }} {HELPERS} }}");
        headerless_methods(&syn::parse_str(&block).unwrap()).contains("h")
    }

    #[test]
    fn handler_whose_context_stays_in_sight_reads_no_header() {
        for body in [
            "",
            "cx.sleep(HOUR).await?; cx.signal::<bool>(\"go\").await",
            "cx.run(\"get\", || async { response.headers().get(cx.key()) }).await",
            "join!(self.wait(1, cx), self.wait(cx.random(), &mut *cx)); Self::plain(&cx); Self::wait(self, 1, cx)",
        ] {
            assert!(is_headerless("/// Text.\n#[handler(private)]", body), "{body}");
        }
    }

    #[test]
    fn handler_with_any_other_use_of_its_context_may_read_headers() {
        for body in [
            "cx.headers()",
            "println!(\"{:?}\", cx.header(\"cookie\"))",
            "cx.session_of_an_extension_trait()",
            "Flow::headers(cx)",
            "let other = &*cx; other.headers()",
            "free_function(cx)",
            "self.indirect(cx)",
            "self.generic(cx)",
            "self.in_another_block(cx)",
            "self.inner.wait(1, cx)",
            "self.wait(user(cx), cx)",
        ] {
            assert!(!is_headerless("", body), "{body}");
        }
        assert!(!is_headerless("#[require_login]", ""));
        assert!(!is_headerless("#[instrument(fields(user = user(cx)))]", ""));
    }
}
