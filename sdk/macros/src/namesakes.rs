//! Distinguishes user types named `Turn`, `Read` or `Flow` from the contexts of handlers.
//!
//! A macro sees only names. It decides by their use, and has the compiler check the decision, so a handler with a
//! mistake in its signature never turns into a plain method unnoticed.

use proc_macro2::TokenStream;
use quote::{ToTokens as _, quote, quote_spanned};
use syn::{ImplItem, ImplItemFn, ItemImpl, Pat, PatType};

use crate::options::conditions;
use crate::signature::{self, context, referent, typed};

/// The spellings that denote user types in one `impl` block.
pub(crate) struct Namesakes(Vec<String>);

impl Namesakes {
    /// Collects the types that a method takes by value: a context is always borrowed.
    pub(crate) fn of(block: &ItemImpl) -> Self {
        let methods = block.items.iter().filter_map(|item| match item {
            ImplItem::Fn(method) => Some(method),
            _ => None,
        });
        let inputs = methods.flat_map(candidates).filter(|input| !is_named_context(input));
        Self(inputs.filter(|input| !signature::is_reference(&input.ty)).map(spelling).collect())
    }

    /// If `method` is no handler despite the names of its parameter types, returns the assertions that confirm it.
    pub(crate) fn plain_method(&self, method: &ImplItemFn, may_be_helper: bool) -> Option<TokenStream> {
        let is_marked = method.attrs.iter().any(|attribute| attribute.path().is_ident("handler"));
        if is_marked || candidates(method).any(is_named_context) {
            return None;
        }
        let (span, message) = match signature::read(method, false) {
            Err(error) if may_be_helper => (error.span(), crate::helper::advice(method, &error).to_string()),
            Err(error) => (error.span(), error.to_string()),
            Ok(Some(signature)) if candidates(method).all(|input| self.0.contains(&spelling(input))) => {
                (signature.context, "another method takes this context by value: borrow it there".to_owned())
            }
            Ok(_) => return None,
        };
        let support = quote!(::abide::__private::macro_support);
        let conditions = conditions(&method.attrs);
        let types = candidates(method).map(|input| referent(&input.ty));
        Some(quote_spanned! {span=>
            #(#[cfg(#conditions)])*
            const _: () = {
                #[allow(unused_imports)]
                use #support::NoContext as _;
                #(::core::assert!(!#support::IsContext::<#types>::YES, "{}", #message);)*
            };
        })
    }
}

/// Returns the parameters whose type has the name of a context.
fn candidates(method: &ImplItemFn) -> impl Iterator<Item = &PatType> {
    method.sig.inputs.iter().filter_map(typed).filter(|input| context(&input.ty).is_some())
}

fn spelling(input: &PatType) -> String {
    referent(&input.ty).to_token_stream().to_string()
}

fn is_named_context(input: &PatType) -> bool {
    let Pat::Ident(pattern) = &*input.pat else { return false };
    matches!(pattern.ident.to_string().trim_start_matches('_'), "cx" | "ctx" | "context")
}
