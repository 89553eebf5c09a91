//! `#[abide::helper]`.

use std::collections::BTreeSet;

use proc_macro2::{TokenStream, TokenTree};
use quote::{ToTokens as _, quote};
use syn::ext::IdentExt as _;
use syn::{Error, ImplItemFn, ItemImpl, Receiver, ReceiverKind, Result, parse_quote};

use crate::awaits::{self, BodyOwner};
use crate::guards;

const USAGE: &str = "`#[abide::helper]` belongs on a function, or on a method that takes `&mut self` or `&self`";

pub(crate) fn expand(options: TokenStream, item: TokenStream) -> Result<TokenStream> {
    if !options.is_empty() {
        return Err(Error::new_spanned(options, "a helper has no options, because it runs with those of its handler"));
    }
    let mut method: ImplItemFn = syn::parse2(item).map_err(|error| Error::new(error.span(), USAGE))?;
    let is_exclusive = match method.sig.receiver() {
        Some(receiver) => {
            crate::signature::borrows_mutably(receiver).ok_or_else(|| Error::new(method.sig.ident.span(), USAGE))?
        }
        None => false,
    };
    let errors = guards::check_helper(&mut method).into_iter().map(Error::into_compile_error);
    if is_exclusive {
        awaits::rewrite(&mut method.block, &BodyOwner::Helper { name: method.sig.ident.unraw().to_string() });
    }
    crate::hash_order::rewrite_helper(&mut method);
    // A free function cannot commit an object that it borrows, so the checks of a plain function still apply.
    if method.sig.asyncness.is_some() && method.sig.receiver().is_some() {
        let guard = parse_quote!(let __abide_helper = ::abide::__private::macro_support::enter_helper(););
        method.block.stmts.insert(0, guard);
    }
    Ok(quote!(#method #(#errors)*))
}

/// The methods that an `impl` block calls on `self` or `Self`. One that is no valid handler was meant as a helper, and
/// the advice for handlers would publish it.
pub(crate) struct CalledMethods(BTreeSet<String>);

impl CalledMethods {
    pub(crate) fn of(block: &ItemImpl) -> Self {
        let mut called = Self(BTreeSet::new());
        called.search(block.to_token_stream());
        called
    }

    /// Reads tokens, so that it also finds the calls inside of macros.
    fn search(&mut self, tokens: TokenStream) {
        let tokens: Vec<_> = tokens.into_iter().collect();
        for (place, token) in tokens.iter().enumerate() {
            let TokenTree::Group(group) = token else { continue };
            self.search(group.stream());

            let [before @ .., TokenTree::Ident(name)] = &tokens[..place] else { continue };
            let is_own = match before {
                [.., TokenTree::Ident(owner), TokenTree::Punct(dot)] => owner == "self" && dot.as_char() == '.',
                [.., TokenTree::Ident(owner), TokenTree::Punct(_), TokenTree::Punct(_)] => owner == "Self",
                _ => false,
            };
            if is_own && group.delimiter() == proc_macro2::Delimiter::Parenthesis {
                self.0.insert(name.to_string());
            }
        }
    }

    /// Returns whether the block calls `method`, and no attribute declares it a handler.
    pub(crate) fn may_be_helper(&self, method: &ImplItemFn) -> bool {
        let is_handler = method.attrs.iter().any(|attribute| attribute.path().is_ident("handler"));
        !is_handler && self.0.contains(&method.sig.ident.to_string())
    }
}

/// Returns the error for a method that its block calls, and that is no valid handler for `reason`.
pub(crate) fn advice(method: &ImplItemFn, reason: &Error) -> Error {
    let remedy = match method.sig.receiver() {
        Some(Receiver { kind: ReceiverKind::Reference(..), .. }) => "mark it with `#[abide::helper]`",
        _ => "move it to an `impl` block without `#[handlers]`",
    };
    let message = format!(
        "if `{}` is a helper, {remedy}; its context makes it a handler, which clients can call\n\
         if it is a handler: {}",
        method.sig.ident,
        reason.to_string().trim_end_matches("; mark a method that is no handler with `#[abide::helper]`")
    );
    Error::new(reason.span(), message)
}

pub(crate) fn is_marked(method: &ImplItemFn) -> bool {
    let mut names = method.attrs.iter().filter_map(|attribute| attribute.path().segments.last());
    names.any(|name| name.ident == "helper")
}
