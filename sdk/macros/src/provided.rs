//! Fields of type `abide::Provided<T>`, which hold dependencies and are not state.

use proc_macro2::TokenStream;
use quote::{ToTokens as _, quote, quote_spanned};
use syn::spanned::Spanned as _;
use syn::{Attribute, Field, GenericArgument, ItemStruct, PathArguments, Type, parse_quote};

use crate::layout::{option_name, serde_options};
use crate::options::conditions;

/// Returns `T` for `abide::Provided<T>`. The path is required, because a program may store its own `Provided<T>`.
fn value_type(mut ty: &Type) -> Option<&Type> {
    // A type from `macro_rules` arrives in a group.
    while let Type::Group(group) = ty {
        ty = &group.elem;
    }
    let Type::Path(path) = ty else { return None };
    let segments: Vec<_> = path.path.segments.iter().collect();
    let [first, last] = segments[..] else { return None };
    let PathArguments::AngleBracketed(generics) = &last.arguments else { return None };
    match generics.args.first() {
        Some(GenericArgument::Type(value)) if first.ident == "abide" && last.ident == "Provided" => Some(value),
        _ => None,
    }
}

pub(crate) fn is_provided(field: &Field) -> bool {
    value_type(&field.ty).is_some()
}

/// Hides the provided fields from serde, and thereby from all code that handles state.
pub(crate) fn skip_fields(item: &mut ItemStruct) {
    for field in item.fields.iter_mut().filter(|field| is_provided(field)) {
        let options: Vec<_> = serde_options(&field.attrs).iter().map(option_name).collect();
        if !options.iter().any(|option| option == "skip") {
            field.attrs.push(parse_quote!(#[serde(skip)]));
        }
        if !options.iter().any(|option| option == "default") {
            field.attrs.push(parse_quote!(#[serde(default = "::abide::__private::macro_support::Provided::current")]));
        }
    }
}

/// Generates `Entity::__PROVIDED`.
pub(crate) fn constant(item: &ItemStruct) -> TokenStream {
    let support = quote!(::abide::__private::macro_support);
    let fields = item.fields.iter().zip(item.fields.members()).filter_map(|(field, member)| {
        let value = value_type(&field.ty)?;
        let name = member.to_token_stream().to_string();
        let conditions = conditions(&field.attrs);
        Some(quote!(#(#[cfg(#conditions)])* #support::ProvidedField::of::<#value>(#name)))
    });
    quote!(const __PROVIDED: &'static [#support::ProvidedField] = &[#(#fields),*];)
}

/// Generates `Default` for a struct with provided fields, which the derive cannot fill.
pub(crate) fn default_impl(item: &ItemStruct) -> TokenStream {
    let ident = &item.ident;
    let fields = item.fields.iter().zip(item.fields.members()).map(|(field, member)| {
        let conditions = conditions(&field.attrs);
        let value = if is_provided(field) {
            quote!(::abide::__private::macro_support::Provided::current())
        } else {
            quote_spanned!(field.ty.span()=> ::core::default::Default::default())
        };
        quote!(#(#[cfg(#conditions)])* #member: #value)
    });
    quote! {
        #[automatically_derived]
        #[allow(deprecated, clippy::default_trait_access, clippy::init_numbered_fields)]
        impl ::core::default::Default for #ident {
            fn default() -> Self {
                Self { #(#fields),* }
            }
        }
    }
}

/// The traits that the macro implements for a struct.
#[derive(Clone, Copy)]
pub(crate) struct Generated {
    pub(crate) default: bool,
    pub(crate) serialize: bool,
}

/// Generates checks that explain a dependency in a plain field. The compiler's own advice is to derive the traits.
pub(crate) fn field_checks(item: &ItemStruct, generated: Generated) -> TokenStream {
    let support = quote!(::abide::__private::macro_support);
    let mut checks = TokenStream::new();
    for field in item.fields.iter().filter(|field| !is_provided(field)) {
        let ty = &field.ty;
        // The checks precede the struct, so that their errors come first. `Self` has no meaning there.
        if ty.to_token_stream().to_string().contains("Self") {
            continue;
        }

        let conditions = conditions(&field.attrs);
        if matches!(ty, Type::Path(ty) if ty.path.segments.last().is_some_and(|last| last.ident == "Provided")) {
            let refusal = quote_spanned! {ty.span()=>
                ::core::assert!(!<#ty>::__IS_PROVIDED, "write this type with its path, as `abide::Provided<…>`");
            };
            checks.extend(quote! {
                #(#[cfg(#conditions)])*
                {
                    #[allow(unused_imports)]
                    use #support::NotProvided as _;
                    #refusal
                }
            });
        }
        if generated.default {
            checks.extend(quote!(#(#[cfg(#conditions)])* let _ = #support::requires_initial_value::<#ty>;));
        }
        if generated.serialize && is_inert(&item.attrs) && is_inert(&field.attrs) {
            checks.extend(quote!(let _ = #support::requires_stored_value::<#ty>;));
        }
    }
    quote!(#[allow(deprecated, clippy::assertions_on_constants)] const _: () = { #checks };)
}

/// Returns whether no attribute can change how a field is encoded.
fn is_inert(attributes: &[Attribute]) -> bool {
    attributes.iter().all(|attribute| attribute.path().is_ident("doc") || attribute.path().is_ident("derive"))
}
