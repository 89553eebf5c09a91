//! `#[derive(HandlerError)]`.

mod exact;

use std::ops::RangeInclusive;

use proc_macro2::TokenStream;
use quote::quote;
use syn::spanned::Spanned as _;
use syn::{Attribute, Data, DeriveInput, Error, Expr, ExprLit, Field, Fields, Generics, Ident, Lit, Result, Type};
use syn::{Variant, parse_quote};

/// The HTTP statuses of errors.
const CODES: RangeInclusive<u16> = 400..=599;

/// The source of a variant's code.
enum VariantKind<'a> {
    Own(Box<Expr>),
    /// The variant wraps another handler's error.
    Transparent(&'a Type),
    Terminal(&'a Field),
}

struct ErrorVariant<'a> {
    variant: &'a Variant,
    kind: VariantKind<'a>,
}

pub(crate) fn expand(item: TokenStream) -> Result<TokenStream> {
    let item: DeriveInput = syn::parse2(item)?;
    let ident = &item.ident;
    if let Some(lifetime) = item.generics.lifetimes().next() {
        return Err(Error::new(lifetime.span(), "an error is stored, so it cannot borrow: use owned fields"));
    }
    let support = support();
    let default_code = code_of(&item.attrs)?;
    if let Some(code) = default_code.as_ref().filter(|code| is_transparent(code)) {
        return Err(Error::new(code.span(), "`#[code(transparent)]` belongs on a variant that wraps another error"));
    }

    let mut variants = Vec::new();
    let code = if let Data::Enum(data) = &item.data {
        for variant in &data.variants {
            variants.push(ErrorVariant { variant, kind: kind_of(variant, default_code.as_ref())? });
        }
        let arms = variants.iter().map(code_arm);
        quote!(match *self { #(#arms)* })
    } else {
        let code = default_code.ok_or_else(|| missing_code(ident))?;
        quote!(#code)
    };
    let owned = owned_generics(&item.generics, &variants);
    let mirror = exact::mirror(&item, &owned, &variants)?;
    let exact_methods = exact::methods(&item, &variants, mirror.is_some());
    let convert = convert_method(&variants);
    let terminal_arms = variants.iter().filter_map(terminal_arm);

    let generics = with_supertraits(ident, owned);
    let conversions = conversions(ident, &generics, &variants)?;
    let (parameters, arguments, clause) = generics.split_for_impl();
    Ok(quote! {
        #[allow(dead_code, unreachable_patterns, unused_imports, clippy::needless_borrow, clippy::collapsible_if)]
        const _: () = {
            #mirror

            #[automatically_derived]
            impl #parameters #support::HandlerError for #ident #arguments #clause {
                fn code(&self) -> u16 {
                    #code
                }

                fn __terminal(&self) -> ::core::option::Option<&#support::Terminal> {
                    match self {
                        #(#terminal_arms)*
                        _ => ::core::option::Option::None,
                    }
                }

                #convert
                #exact_methods
            }
        };

        #conversions
    })
}

/// Adds the bounds that the fields of a generic error need.
fn owned_generics(declared: &Generics, variants: &[ErrorVariant<'_>]) -> Generics {
    let support = support();
    let serde = quote!(::abide::__private::macro_support::serde);
    let mut generics = declared.clone();
    for parameter in declared.type_params() {
        let name = &parameter.ident;
        let bound = parse_quote!(#name: #serde::Serialize + #serde::de::DeserializeOwned + 'static);
        generics.make_where_clause().predicates.push(bound);
    }
    if !declared.params.is_empty() {
        for (_, ty) in wrappers(variants) {
            generics.make_where_clause().predicates.push(parse_quote!(#ty: #support::HandlerError));
        }
    }
    generics
}

/// Limits a generic error to the parameters for which it has the supertraits of `HandlerError`.
fn with_supertraits(ident: &Ident, mut generics: Generics) -> Generics {
    if !generics.params.is_empty() {
        let serde = quote!(::abide::__private::macro_support::serde);
        let (_, arguments, _) = generics.split_for_impl();
        let supertraits = quote!(#serde::Serialize + #serde::de::DeserializeOwned + ::core::fmt::Display);
        let bound = parse_quote!(#ident #arguments: #supertraits);
        generics.make_where_clause().predicates.push(bound);
    }
    generics
}

/// Returns the name and the wrapped type of each `transparent` variant.
fn wrappers<'a>(variants: &[ErrorVariant<'a>]) -> Vec<(&'a Ident, &'a Type)> {
    let wrapper = |own: &ErrorVariant<'a>| match own.kind {
        VariantKind::Transparent(ty) => Some((&own.variant.ident, ty)),
        VariantKind::Own(_) | VariantKind::Terminal(_) => None,
    };
    variants.iter().filter_map(wrapper).collect()
}

fn convert_method(variants: &[ErrorVariant<'_>]) -> Option<TokenStream> {
    let support = support();
    let (names, types): (Vec<_>, Vec<_>) = wrappers(variants).into_iter().unzip();
    (!names.is_empty()).then(|| {
        quote! {
            fn __convert(__stored: #support::StoredError<'_>) -> ::core::option::Option<Self> {
                __stored.identify()#(.or_else(|| #support::identify_wrapped::<#types>(__stored).map(Self::#names)))*
            }
        }
    })
}

fn support() -> TokenStream {
    quote!(::abide::__private::macro_support::error)
}

fn code_of(attributes: &[Attribute]) -> Result<Option<Expr>> {
    let mut codes = attributes.iter().filter(|attribute| attribute.path().is_ident("code"));
    let Some(attribute) = codes.next() else { return Ok(None) };
    if let Some(second) = codes.next() {
        return Err(Error::new(second.span(), "an error has one code: remove this one"));
    }
    let code: Expr = attribute.parse_args()?;
    if let Expr::Lit(ExprLit { lit: Lit::Int(number), .. }) = &code
        && !number.base10_parse::<u16>().is_ok_and(|number| CODES.contains(&number))
    {
        return Err(Error::new(number.span(), "the code becomes the HTTP status, so choose one from 400 to 599"));
    }
    Ok(Some(code))
}

fn is_transparent(code: &Expr) -> bool {
    matches!(code, Expr::Path(name) if name.path.is_ident("transparent"))
}

fn is_terminal(field: &Field) -> bool {
    matches!(&field.ty, Type::Path(ty) if ty.path.segments.last().is_some_and(|last| last.ident == "Terminal"))
}

fn missing_code(ident: &Ident) -> Error {
    Error::new(ident.span(), format!("`{ident}` needs an HTTP status: add one such as `#[code(409)]`"))
}

fn kind_of<'a>(variant: &'a Variant, default_code: Option<&Expr>) -> Result<VariantKind<'a>> {
    let only_field = match &variant.fields {
        Fields::Unnamed(fields) if fields.unnamed.len() == 1 => fields.unnamed.first(),
        _ => None,
    };
    match (code_of(&variant.attrs)?, only_field) {
        (Some(code), _) if !is_transparent(&code) => Ok(VariantKind::Own(Box::new(code))),
        (_, Some(field)) if is_terminal(field) => Ok(VariantKind::Terminal(field)),
        (Some(_), Some(field)) => Ok(VariantKind::Transparent(&field.ty)),
        (Some(code), None) => {
            Err(Error::new(code.span(), "`#[code(transparent)]` needs a variant such as `Stock(StockError)`"))
        }
        (None, _) => {
            let code = default_code.ok_or_else(|| missing_code(&variant.ident))?;
            Ok(VariantKind::Own(Box::new(code.clone())))
        }
    }
}

fn code_arm(ErrorVariant { variant, kind }: &ErrorVariant<'_>) -> TokenStream {
    let name = &variant.ident;
    let support = support();
    match kind {
        VariantKind::Own(code) => quote!(Self::#name { .. } => #code,),
        VariantKind::Transparent(_) | VariantKind::Terminal(_) => {
            quote!(Self::#name(ref __inner) => #support::HandlerError::code(__inner),)
        }
    }
}

fn terminal_arm(ErrorVariant { variant, kind }: &ErrorVariant<'_>) -> Option<TokenStream> {
    let name = &variant.ident;
    let support = support();
    match kind {
        VariantKind::Own(_) => None,
        VariantKind::Transparent(_) => {
            Some(quote!(Self::#name(__inner) => #support::HandlerError::__terminal(__inner),))
        }
        VariantKind::Terminal(_) => Some(quote!(Self::#name(__inner) => ::core::option::Option::Some(__inner),)),
    }
}

fn conversions(ident: &Ident, generics: &Generics, variants: &[ErrorVariant<'_>]) -> Result<TokenStream> {
    let support = support();
    let (wrappers, wrapped_types): (Vec<_>, Vec<_>) = wrappers(variants).into_iter().unzip();
    let mut terminals = Vec::new();
    for ErrorVariant { variant, kind } in variants {
        if let VariantKind::Terminal(field) = kind {
            terminals.push((*variant, *field));
        }
    }
    let (variant, field) = match terminals[..] {
        [] => return Ok(hint(ident, generics)),
        [only] => only,
        [_, (second, _), ..] => {
            let message = "`?` needs one variant for `Terminal`: give this second one a code, such as `#[code(502)]`";
            return Err(Error::new(second.ident.span(), message));
        }
    };

    let (parameters, arguments, clause) = generics.split_for_impl();
    let with_callee = with_callee(generics, &quote!(#support::HandlerError + 'static));
    let (callee_parameters, _, _) = with_callee.split_for_impl();
    let name = &variant.ident;
    // With `#[from]`, thiserror or derive_more writes this conversion.
    let has_from = field.attrs.iter().chain(&variant.attrs).any(|attribute| attribute.path().is_ident("from"));
    let from_terminal = (!has_from).then(|| {
        quote! {
            #[automatically_derived]
            impl #parameters ::core::convert::From<#support::Terminal> for #ident #arguments #clause {
                fn from(__error: #support::Terminal) -> Self {
                    #support::of_terminal(__error, Self::#name)
                }
            }
        }
    });
    Ok(quote! {
        #from_terminal

        #[automatically_derived]
        impl #callee_parameters ::core::convert::From<#support::CallError<__E>> for #ident #arguments #clause {
            fn from(__error: #support::CallError<__E>) -> Self {
                #support::Conversion::<Self, __E>::new(__error)
                    #(.or_wrap::<#wrapped_types>(Self::#wrappers))*
                    .finish(Self::#name)
            }
        }

        #[automatically_derived]
        impl #parameters ::core::convert::From<#support::TransactionError> for #ident #arguments #clause {
            fn from(__error: #support::TransactionError) -> Self {
                #support::of_transaction(__error, Self::#name)
            }
        }

        #[automatically_derived]
        impl #parameters ::core::convert::From<#support::Elapsed> for #ident #arguments #clause {
            fn from(__error: #support::Elapsed) -> Self {
                Self::#name(::core::convert::From::from(__error))
            }
        }
    })
}

/// Adds the parameter `__E` for the error of a callee.
fn with_callee(generics: &Generics, bounds: &TokenStream) -> Generics {
    let mut generics = generics.clone();
    generics.params.push(parse_quote!(__E: #bounds));
    generics
}

/// Returns a conversion that never applies. Its bound makes the compiler name the missing variant.
fn hint(ident: &Ident, generics: &Generics) -> TokenStream {
    let support = support();
    let (_, arguments, clause) = generics.split_for_impl();
    let with_callee = with_callee(generics, &quote!(#support::NeedsTerminalVariant));
    let (parameters, _, _) = with_callee.split_for_impl();
    quote! {
        #[automatically_derived]
        impl #parameters ::core::convert::From<#support::CallError<__E>> for #ident #arguments #clause {
            fn from(_: #support::CallError<__E>) -> Self {
                match __E::IMPOSSIBLE {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_type_is_refused_with_its_remedy() {
        let cases = [
            (
                quote!(
                    enum E {
                        Busy,
                    }
                ),
                "`Busy` needs an HTTP status",
            ),
            (
                quote!(
                    struct E;
                ),
                "`E` needs an HTTP status",
            ),
            (
                quote!(
                    enum E {
                        #[code(200)]
                        Busy,
                    }
                ),
                "from 400 to 599",
            ),
            (
                quote!(
                    enum E {
                        #[code(409)]
                        #[code(410)]
                        Busy,
                    }
                ),
                "one code",
            ),
            (
                quote!(
                    enum E {
                        #[code(transparent)]
                        Busy,
                    }
                ),
                "needs a variant such as",
            ),
            (
                quote!(
                    #[code(transparent)]
                    struct E(Other);
                ),
                "belongs on a variant",
            ),
            (
                quote!(
                    enum E {
                        A(Terminal),
                        B(abide::Terminal),
                    }
                ),
                "give this second one a code",
            ),
            (
                quote!(
                    #[code(409)]
                    struct E<'a>(&'a str);
                ),
                "use owned fields",
            ),
        ];
        for (item, remedy) in cases {
            let message = expand(item).unwrap_err().to_string();
            assert!(message.contains(remedy), "{message}");
        }
    }

    fn expand_text(item: &str) -> Result<String> {
        expand(format!("#[code(409)] {item}").parse().unwrap()).map(|tokens| tokens.to_string())
    }

    #[test]
    fn attribute_that_loses_a_part_is_refused_with_its_remedy() {
        let cases = [
            ("enum E { #[serde(skip)] Io(std::io::Error) }", "fields that serialize"),
            ("enum E { #[serde(skip_serializing)] Io { cause: String } }", "fields that serialize"),
            (r#"enum E { #[serde(rename = "io", skip_deserializing)] Io(u8, u8) }"#, "fields that serialize"),
            ("enum E { Io { #[serde(skip_serializing)] cause: String } }", "add `#[serde(default)]`"),
            ("struct E { #[serde(skip_serializing)] cause: String }", "add `#[serde(default)]`"),
        ];
        for (item, remedy) in cases {
            let message = expand_text(item).unwrap_err().to_string();
            assert!(message.contains(remedy), "{item}: {message}");
        }
    }

    #[test]
    fn type_whose_json_is_exact_or_converted_gets_no_mirror() {
        let items = [
            "enum E { Busy, Low { by: u8 }, Terminal(Terminal) }",
            "enum E { Low { #[serde(default, alias = \"of\")] by: u8, #[serde(skip)] cause: Option<Error> } }",
            "struct E { #[serde(skip_serializing)] cause: Option<String> }",
            r#"#[serde(from = "Wire", into = "Wire")] enum E { #[serde(skip)] Io(std::io::Error) }"#,
        ];
        for item in items {
            assert!(!expand_text(item).unwrap().contains("__Exact"), "{item}");
        }
    }
}
