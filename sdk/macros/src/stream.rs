//! Read handlers that return `&Log<T>`. Callers see them as handlers that take an index and return a `LogPage<T>`.

use proc_macro2::{Ident, Span, TokenStream};
use quote::quote;
use syn::spanned::Spanned as _;
use syn::{Error, GenericArgument, LitStr, PathArguments, Result, Type, parse_quote};

use crate::signature::{Argument, Returns, Shape, Signature};

/// Gives a stream the argument and result that its callers see. Returns whether `signature` is that of a stream.
pub(crate) fn rewrite(signature: &mut Signature) -> Result<bool> {
    let returned = match &mut signature.returns {
        Returns::Plain(Some(ty)) => &mut **ty,
        Returns::Fallible { parts: Some(parts), .. } => &mut parts.0,
        Returns::Plain(None) | Returns::Fallible { parts: None, .. } => return Ok(false),
    };
    let Some(entry) = entry_type(returned) else { return Ok(false) };
    if signature.shape != Shape::SharedTurn || signature.argument.is_some() {
        let message = "a stream is a read handler without an argument: `fn name(&self, cx: &Read) -> &Log<T>`";
        return Err(Error::new(returned.span(), message));
    }
    *returned = parse_quote!(::abide::__private::macro_support::LogPage<#entry>);
    signature.argument = Some(Argument { name: Ident::new("from", Span::call_site()), ty: parse_quote!(u64) });
    Ok(true)
}

/// Returns `T` for `&Log<T>`. A `&'static Log<T>` cannot borrow from the object, so it is a type of the user.
fn entry_type(ty: &Type) -> Option<Type> {
    let Type::Reference(reference) = ty else { return None };
    let Type::Path(path) = &*reference.elem else { return None };
    let is_static = reference.lifetime.as_ref().is_some_and(|lifetime| lifetime.ident == "static");
    let last = path.path.segments.last().filter(|last| last.ident == "Log" && !is_static)?;
    let PathArguments::AngleBracketed(arguments) = &last.arguments else { return None };
    match arguments.args.first()? {
        GenericArgument::Type(entry) => Some(entry.clone()),
        _ => None,
    }
}

/// Generates the body of the `match` arm. `called` evaluates to the handler's result.
pub(crate) fn answer(name: &LitStr, returns: &Returns, called: &TokenStream) -> TokenStream {
    let support = quote!(::abide::__private::macro_support);
    let check = matches!(returns, Returns::Fallible { .. }).then(|| quote!(.map_err(#support::failure_of)?));
    quote!(#support::answer_page(#called #check, #support::argument(#name, &input)?))
}
