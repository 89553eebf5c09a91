//! `#[derive(HandlerError)]`.

use std::ops::RangeInclusive;

use proc_macro2::TokenStream;
use quote::quote;
use syn::spanned::Spanned as _;
use syn::{Attribute, Data, DeriveInput, Error, Expr, ExprLit, Field, Fields, Ident, Lit, Result, Type, Variant};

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
    if let Some(parameter) = item.generics.params.first() {
        let message = "`HandlerError` cannot be derived for a generic type: implement it by hand";
        return Err(Error::new(parameter.span(), message));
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
    let terminal_arms = variants.iter().filter_map(terminal_arm);
    let conversions = conversions(ident, &variants)?;
    Ok(quote! {
        #[automatically_derived]
        impl #support::HandlerError for #ident {
            fn code(&self) -> u16 {
                #code
            }

            #[allow(unreachable_patterns)]
            fn __terminal(&self) -> ::core::option::Option<&#support::Terminal> {
                match self {
                    #(#terminal_arms)*
                    _ => ::core::option::Option::None,
                }
            }
        }

        #conversions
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

fn conversions(ident: &Ident, variants: &[ErrorVariant<'_>]) -> Result<TokenStream> {
    let support = support();
    let mut terminals = Vec::new();
    let mut wrapped_types = Vec::new();
    let mut wrappers = Vec::new();
    for ErrorVariant { variant, kind } in variants {
        match kind {
            VariantKind::Own(_) => {}
            VariantKind::Terminal(field) => terminals.push((*variant, *field)),
            VariantKind::Transparent(ty) => {
                wrapped_types.push(*ty);
                wrappers.push(&variant.ident);
            }
        }
    }
    let (variant, field) = match terminals[..] {
        [] => return Ok(hint(ident)),
        [only] => only,
        [_, (second, _), ..] => {
            let message = "`?` needs one variant for `Terminal`: give this second one a code, such as `#[code(502)]`";
            return Err(Error::new(second.ident.span(), message));
        }
    };

    let name = &variant.ident;
    // With `#[from]`, thiserror or derive_more writes this conversion.
    let has_from = field.attrs.iter().chain(&variant.attrs).any(|attribute| attribute.path().is_ident("from"));
    let from_terminal = (!has_from).then(|| {
        quote! {
            #[automatically_derived]
            impl ::core::convert::From<#support::Terminal> for #ident {
                fn from(__error: #support::Terminal) -> Self {
                    Self::#name(__error)
                }
            }
        }
    });
    Ok(quote! {
        #from_terminal

        #[automatically_derived]
        impl<__E: #support::HandlerError + 'static> ::core::convert::From<#support::CallError<__E>> for #ident {
            fn from(__error: #support::CallError<__E>) -> Self {
                #support::Conversion::<Self, __E>::new(__error)
                    #(.or_wrap::<#wrapped_types>(Self::#wrappers))*
                    .finish(Self::#name)
            }
        }

        #[automatically_derived]
        impl ::core::convert::From<#support::TransactionError> for #ident {
            fn from(__error: #support::TransactionError) -> Self {
                #support::of_transaction(__error, Self::#name)
            }
        }

        #[automatically_derived]
        impl ::core::convert::From<#support::Elapsed> for #ident {
            fn from(__error: #support::Elapsed) -> Self {
                Self::#name(::core::convert::From::from(__error))
            }
        }
    })
}

/// Returns a conversion that never applies. Its bound makes the compiler name the missing variant.
fn hint(ident: &Ident) -> TokenStream {
    let support = support();
    quote! {
        #[automatically_derived]
        impl<__E: #support::NeedsTerminalVariant> ::core::convert::From<#support::CallError<__E>> for #ident {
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
                    struct E<T>(T);
                ),
                "implement it by hand",
            ),
        ];
        for (item, remedy) in cases {
            let message = expand(item).unwrap_err().to_string();
            assert!(message.contains(remedy), "{message}");
        }
    }
}
