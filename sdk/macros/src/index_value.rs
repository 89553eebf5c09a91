//! `#[derive(IndexValue)]`.

use proc_macro2::TokenStream;
use quote::quote;
use syn::spanned::Spanned as _;
use syn::{Attribute, Data, DataStruct, DeriveInput, Error, Fields, Result, Variant};

use crate::layout;

/// The serde options with which each value keeps a known JSON.
const NAMING_OPTIONS: [&str; 8] =
    ["rename", "rename_all", "alias", "transparent", "crate", "bound", "expecting", "deny_unknown_fields"];

pub(crate) fn expand(item: TokenStream) -> Result<TokenStream> {
    let item: DeriveInput = syn::parse2(item)?;
    let ident = &item.ident;
    if let Some(parameter) = item.generics.params.first() {
        return Err(Error::new(parameter.span(), "an indexed type cannot be generic: write a newtype for each use"));
    }
    let support = quote!(::abide::__private::macro_support);
    let order = match &item.data {
        Data::Enum(data) => {
            check_options(&item.attrs, &[])?;
            let variants = data.variants.iter().map(with_aliases).collect::<Result<Vec<_>>>()?;
            quote!(#support::ValueOrder::of_enum::<#ident>(::std::vec![#(#variants),*]))
        }
        Data::Struct(DataStruct { fields: Fields::Unnamed(fields), .. }) if fields.unnamed.len() == 1 => {
            // Newtypes validate their content with `try_from`, which leaves the stored JSON as it is.
            check_options(&item.attrs, &["try_from"])?;
            check_options(&fields.unnamed[0].attrs, &[])?;
            let content = &fields.unnamed[0].ty;
            quote!(#support::ValueOrder::of_newtype::<#content, #ident>(Self))
        }
        _ => {
            let message = "`IndexValue` is for enums without fields and newtypes such as `struct Cents(u64)`; to sort \
                           by several values, make them fields of the object and list them in one index";
            return Err(Error::new(ident.span(), message));
        }
    };
    Ok(quote! {
        #[automatically_derived]
        impl #support::IndexValue for #ident {
            fn __order() -> ::core::result::Result<#support::ValueOrder, #support::UnfitValue> {
                #order
            }
        }
    })
}

fn with_aliases(variant: &Variant) -> Result<TokenStream> {
    let ident = &variant.ident;
    if !matches!(variant.fields, Fields::Unit) {
        let message = format!("the variant `{ident}` has fields, so it cannot be indexed: move them to the object");
        return Err(Error::new(ident.span(), message));
    }
    check_options(&variant.attrs, &[])?;
    let aliases = layout::aliases(&variant.attrs);
    Ok(quote!((Self::#ident, ::std::vec![#(#aliases),*])))
}

fn check_options(attributes: &[Attribute], also_allowed: &[&str]) -> Result<()> {
    for option in layout::serde_options(attributes) {
        let name = layout::option_name(&option);
        if NAMING_OPTIONS.contains(&name.as_str()) || also_allowed.contains(&name.as_str()) {
            continue;
        }
        let advice = match name.as_str() {
            "other" => "a query would miss the objects that store other names, so list those with `alias`",
            _ => "an index sorts the stored JSON, so remove the option or index another field",
        };
        return Err(Error::new(option.span(), format!("a type with serde's `{name}` cannot be indexed: {advice}")));
    }
    Ok(())
}
