//! Compile errors for handlers and helpers whose code would give a wrong result, and `#[abide::unchecked]`.
//!
//! A [`Survey`] walks a method once. Then `foreign`, `changes` and `calls` each judge what it found. They refuse only
//! code that the syntax shows to be wrong, so a closure that might become a step passes.

mod calls;
mod changes;
mod foreign;
mod imports;
mod source;
mod survey;
#[cfg(test)]
mod tests;
mod values;

use proc_macro2::TokenStream;
use quote::ToTokens as _;
use syn::visit_mut::VisitMut;
use syn::{Attribute, Error, ImplItem, ImplItemFn, ItemImpl, Result, parse_quote};

use self::calls::OwnMethods;
use self::source::Source;
use self::survey::Survey;
use crate::helper;

/// Checks the handlers and helpers of a `#[handlers]` block. The handlers of a block that `is_kept` get no requests.
pub(crate) fn check_block(block: &mut ItemImpl, is_kept: bool) -> Vec<Error> {
    check_block_in(&Source::around(block.impl_token.span), block, is_kept)
}

fn check_block_in(source: &Source, block: &mut ItemImpl, is_kept: bool) -> Vec<Error> {
    let own = OwnMethods::of_block(source, block, is_kept);
    let mut errors = Vec::new();
    for item in &mut block.items {
        let ImplItem::Fn(method) = item else { continue };
        let is_helper = helper::is_marked(method);
        errors.extend(check_method(source, &own, method, is_helper));
        if is_helper {
            // `#[abide::helper]` expands later, and must not repeat the errors.
            method.attrs.push(parse_quote!(#[::abide::unchecked]));
        }
    }
    errors
}

/// Checks a helper, unless its `#[handlers]` block has done so.
pub(crate) fn check_helper(method: &mut ImplItemFn) -> Vec<Error> {
    let is_from_block = |attribute: &mut Attribute| is_unchecked(attribute) && attribute.path().leading_colon.is_some();
    if method.attrs.pop_if(is_from_block).is_some() {
        return Vec::new();
    }
    let source = Source::around(method.sig.fn_token.span);
    check_method(&source, &OwnMethods::of_file(&source), method, true)
}

fn check_method(source: &Source, own: &OwnMethods<'_>, method: &mut ImplItemFn, is_helper: bool) -> Vec<Error> {
    let mut errors = Vec::new();
    if !method.attrs.iter().any(is_unchecked) {
        let survey = Survey::of(method, is_helper);
        errors.extend(calls::check(&survey, own, &method.sig));
        // Turns do not replay. A helper without a context may be the code of a step.
        if calls::takes_flow(&method.sig) {
            errors.extend(foreign::check(&survey, source));
            errors.extend(changes::check(&survey, source, &mut method.block));
        }
    }
    // Stable Rust allows no attribute macros on statements.
    UncheckedRemover.visit_block_mut(&mut method.block);
    errors
}

fn is_unchecked(attribute: &Attribute) -> bool {
    attribute.path().segments.last().is_some_and(|name| name.ident == "unchecked")
}

struct UncheckedRemover;

impl VisitMut for UncheckedRemover {
    fn visit_attributes_mut(&mut self, attributes: &mut Vec<Attribute>) {
        attributes.retain(|attribute| !is_unchecked(attribute));
    }
}

/// Expands `#[abide::unchecked]` on a method. Only the other macros give it a meaning.
pub(crate) fn expand_unchecked(options: TokenStream, item: TokenStream) -> Result<TokenStream> {
    if !options.is_empty() {
        return Err(Error::new_spanned(options, "`#[abide::unchecked]` has no options; give the reason in a comment"));
    }
    let usage = |error: Error| Error::new(error.span(), "`#[abide::unchecked]` belongs on a method or a statement");
    let mut method: ImplItemFn = syn::parse2(item).map_err(usage)?;
    if helper::is_marked(&method) {
        // Attributes expand from the top, so a later `#[abide::helper]` would not see this one.
        UncheckedRemover.visit_block_mut(&mut method.block);
        method.attrs.push(parse_quote!(#[::abide::unchecked]));
    }
    Ok(method.into_token_stream())
}
