//! `#[abide::helper]`.

use proc_macro2::TokenStream;
use quote::ToTokens as _;
use syn::ext::IdentExt as _;
use syn::{Error, ImplItemFn, Result, Type};

use crate::awaits::{self, BodyOwner};

const USAGE: &str = "`#[abide::helper]` belongs on a method that takes `&mut self` or `&self`";

pub(crate) fn expand(options: TokenStream, item: TokenStream) -> Result<TokenStream> {
    if !options.is_empty() {
        return Err(Error::new_spanned(options, "a helper has no options, because it runs with those of its handler"));
    }
    let mut method: ImplItemFn = syn::parse2(item).map_err(|error| Error::new(error.span(), USAGE))?;
    let Some(Type::Reference(receiver)) = method.sig.receiver().map(|receiver| &*receiver.ty) else {
        return Err(Error::new(method.sig.ident.span(), USAGE));
    };
    if receiver.mutability.is_some() {
        awaits::rewrite(&mut method.block, &BodyOwner::Helper { name: method.sig.ident.unraw().to_string() });
    }
    Ok(method.into_token_stream())
}

pub(crate) fn is_marked(method: &ImplItemFn) -> bool {
    let mut names = method.attrs.iter().filter_map(|attribute| attribute.path().segments.last());
    names.any(|name| name.ident == "helper")
}
