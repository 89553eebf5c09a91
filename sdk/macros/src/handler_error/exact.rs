//! The exact form of an error, which names its variant whatever its serde attributes are.
//!
//! Serde writes that form from a *mirror*: a copy of the type without the attributes that can lose a variant or a
//! field. A type without such attributes needs no mirror, so it costs no compile time.

use proc_macro2::{Group, Literal, TokenStream, TokenTree};
use quote::{ToTokens as _, quote};
use syn::ext::IdentExt as _;
use syn::punctuated::Punctuated;
use syn::spanned::Spanned as _;
use syn::{Attribute, Data, DeriveInput, Error, Expr, ExprLit, Field, Fields, Generics, Ident, Lit, Meta, Result};
use syn::{Token, Type, Variant};

use super::{ErrorVariant, VariantKind, support};

/// The options that replace the type's own encoding. Its fields then need no `Serialize`, so it can have no mirror.
const CONVERSIONS: [&str; 4] = ["from", "try_from", "into", "remote"];
/// The options that do not affect the JSON.
const INERT: [&str; 4] = ["crate", "bound", "expecting", "borrow"];
const SKIPS: [&str; 3] = ["skip", "skip_serializing", "skip_deserializing"];
const FUNCTIONS: [&str; 3] = ["with", "serialize_with", "deserialize_with"];

/// The options of all `#[serde(…)]` attributes of one item.
struct SerdeOptions(Vec<Meta>);

impl SerdeOptions {
    /// Ignores a malformed attribute, which serde reports.
    fn of(attributes: &[Attribute]) -> Self {
        let own = attributes.iter().filter(|attribute| attribute.path().is_ident("serde"));
        let lists = own.filter_map(|it| it.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated).ok());
        Self(lists.flatten().collect())
    }

    fn find(&self, names: &[&str]) -> Option<&Meta> {
        self.0.iter().find(|option| is_one_of(option, names))
    }

    fn has(&self, names: &[&str]) -> bool {
        self.find(names).is_some()
    }
}

fn is_one_of(option: &Meta, names: &[&str]) -> bool {
    names.iter().any(|name| option.path().is_ident(name))
}

/// Returns whether `option` is one of `names`, and has the same value for writing and reading.
fn is_symmetric(option: &Meta, names: &[&str]) -> bool {
    is_one_of(option, names) && !matches!(option, Meta::List(_))
}

/// Returns the names under which the exact form of `variant` is read. The first is the written one.
///
/// Serde's names may be ambiguous, so the Rust name counts. The others let a renamed variant read its old form.
fn variant_names(variant: &Variant, all: &[ErrorVariant<'_>]) -> Vec<String> {
    let mut names = vec![variant.ident.unraw().to_string()];
    for option in SerdeOptions::of(&variant.attrs).0 {
        if is_one_of(&option, &["rename", "alias"])
            && let Meta::NameValue(option) = option
            && let Expr::Lit(ExprLit { lit: Lit::Str(name), .. }) = option.value
            && all.iter().all(|other| other.variant.ident.unraw() != name.value())
        {
            names.push(name.value());
        }
    }
    names
}

/// Returns the definition of the mirror `__Exact`, if `item` needs and can have one.
///
/// # Errors
/// An attribute drops a part that no form can restore.
pub(super) fn mirror(
    item: &DeriveInput,
    generics: &Generics,
    variants: &[ErrorVariant<'_>],
) -> Result<Option<TokenStream>> {
    let options = SerdeOptions::of(&item.attrs);
    if options.has(&CONVERSIONS) {
        return Ok(None);
    }
    let mut builder = MirrorBuilder { has_default: options.has(&["default"]), differs: false };
    let clause = &generics.where_clause;
    let definition = match &item.data {
        Data::Enum(_) => {
            let kept = builder.keep(&options, |option| is_symmetric(option, &["rename_all_fields"]));
            let mirrored = variants.iter().map(|variant| builder.variant(variant, variants));
            let mirrored = mirrored.collect::<Result<Vec<_>>>()?;
            quote!(#kept enum __Exact #generics #clause { #(#mirrored),* })
        }
        Data::Struct(data) => {
            let kept = builder.keep(&options, |option| is_symmetric(option, &["rename_all", "default"]));
            let fields = builder.fields(&data.fields)?;
            match data.fields {
                Fields::Named(_) => quote!(#kept struct __Exact #generics #clause #fields),
                Fields::Unnamed(_) | Fields::Unit => quote!(#kept struct __Exact #generics #fields #clause;),
            }
        }
        Data::Union(_) => return Ok(None),
    };
    if !builder.differs {
        return Ok(None);
    }

    let ident = &item.ident;
    let (_, parameters, _) = generics.split_for_impl();
    let definition = replace_self(definition, ident, &parameters.to_token_stream());
    let remote = ident.to_string();
    let serde = quote!(::abide::__private::macro_support::serde);
    Ok(Some(quote! {
        #[derive(#serde::Serialize, #serde::Deserialize)]
        #[serde(crate = "::abide::__private::macro_support::serde", remote = #remote, bound = "")]
        #definition
    }))
}

struct MirrorBuilder {
    /// Whether the struct has `#[serde(default)]`.
    has_default: bool,
    /// Whether the mirror lacks an option that affects the JSON.
    differs: bool,
}

impl MirrorBuilder {
    /// Returns the attributes with the options that are kept.
    fn keep(&mut self, options: &SerdeOptions, is_kept: impl Fn(&Meta) -> bool) -> TokenStream {
        let (kept, dropped): (Vec<&Meta>, Vec<&Meta>) = options.0.iter().partition(|option| is_kept(option));
        self.differs |= dropped.iter().any(|option| !is_one_of(option, &INERT));
        quote!(#(#[serde(#kept)])*)
    }

    fn variant(&mut self, own: &ErrorVariant<'_>, all: &[ErrorVariant<'_>]) -> Result<TokenStream> {
        let Variant { attrs, ident, fields, .. } = own.variant;
        let options = SerdeOptions::of(attrs);
        let is_terminal = matches!(own.kind, VariantKind::Terminal(_));
        if let Some(skip) = options.find(&SKIPS).filter(|_| !fields.is_empty() && !is_terminal) {
            let message = format!(
                "callers could not receive `{ident}`, because serde skips it: remove this option, and give the variant \
                 fields that serialize, such as a `String` with the cause; or put `#[serde(skip)]` on the field"
            );
            return Err(Error::new(skip.span(), message));
        }
        let kept = self.keep(&options, |option| is_symmetric(option, &["rename_all"]) || is_one_of(option, &FUNCTIONS));
        let aliases = variant_names(own.variant, all).into_iter().skip(1);
        let fields = self.fields(fields)?;
        Ok(quote!(#kept #(#[serde(alias = #aliases)])* #ident #fields))
    }

    fn fields(&mut self, fields: &Fields) -> Result<TokenStream> {
        let mirrored = fields.iter().map(|field| self.field(field)).collect::<Result<Vec<_>>>()?;
        Ok(match fields {
            Fields::Named(_) => quote!({ #(#mirrored),* }),
            Fields::Unnamed(_) => quote!((#(#mirrored),*)),
            Fields::Unit => quote!(),
        })
    }

    /// Keeps the options that hide a field, so that the exact form shows no more than the JSON would.
    fn field(&mut self, field: &Field) -> Result<TokenStream> {
        let options = SerdeOptions::of(&field.attrs);
        let is_optional = self.has_default
            || options.has(&["default", "skip", "skip_deserializing"])
            || is_option(&field.ty) && !options.has(&["with", "deserialize_with"]);
        if let Some(skip) = options.find(&["skip_serializing"]).filter(|_| !is_optional) {
            let message = "callers could not decode this error without the field: add `#[serde(default)]`";
            return Err(Error::new(skip.span(), message));
        }
        let kept = self.keep(&options, |option| {
            is_symmetric(option, &["rename", "alias", "default"])
                || is_one_of(option, &SKIPS)
                || is_one_of(option, &FUNCTIONS)
                || is_optional && is_one_of(option, &["skip_serializing_if"])
        });
        let Field { ident, colon_token, ty, .. } = field;
        Ok(quote!(#kept #ident #colon_token #ty))
    }
}

fn is_option(ty: &Type) -> bool {
    match ty {
        // A `macro_rules!` macro wraps its types in a group.
        Type::Group(group) => is_option(&group.elem),
        Type::Path(ty) => ty.path.segments.last().is_some_and(|last| last.ident == "Option"),
        _ => false,
    }
}

/// Replaces `Self` in types and in the paths of serde's options, where it would name the mirror.
fn replace_self(tokens: TokenStream, ident: &Ident, parameters: &TokenStream) -> TokenStream {
    let replace = |token| match token {
        TokenTree::Ident(name) if name == "Self" => quote!(#ident #parameters),
        TokenTree::Group(group) => {
            Group::new(group.delimiter(), replace_self(group.stream(), ident, parameters)).into_token_stream()
        }
        TokenTree::Literal(literal) => match Lit::new(literal.clone()) {
            Lit::Str(path) if path.value().starts_with("Self::") => {
                let separator = if parameters.is_empty() { "" } else { "::" };
                let owner = format!("{ident}{separator}{parameters}");
                Literal::string(&path.value().replacen("Self", &owner, 1)).into_token_stream()
            }
            _ => literal.into_token_stream(),
        },
        other => other.into_token_stream(),
    };
    tokens.into_iter().map(replace).collect()
}

/// Returns the type of the only field of `variant`, unless an option hides or converts that field.
fn inner_type(variant: &Variant) -> Option<&Type> {
    let Fields::Unnamed(fields) = &variant.fields else { return None };
    let field = fields.unnamed.first().filter(|_| fields.unnamed.len() == 1)?;
    let options = [&variant.attrs, &field.attrs].map(|attributes| SerdeOptions::of(attributes));
    options.iter().all(|options| !options.has(&SKIPS) && !options.has(&FUNCTIONS)).then_some(&field.ty)
}

/// Returns the methods of `HandlerError` that write and read the exact form.
///
/// A variant that wraps another error uses the exact form of that error. Only the compiler knows which fields are
/// errors.
pub(super) fn methods(item: &DeriveInput, variants: &[ErrorVariant<'_>], has_mirror: bool) -> TokenStream {
    let support = support();
    let mut idents = Vec::new();
    let mut names = Vec::new();
    let mut inner_errors = Vec::new();
    for own in variants.iter().filter(|own| !matches!(own.kind, VariantKind::Terminal(_))) {
        let Some(ty) = inner_type(own.variant) else { continue };
        idents.push(&own.variant.ident);
        names.push(variant_names(own.variant, variants));
        inner_errors.push(quote!((&#support::FieldOf::<#ty>(::core::marker::PhantomData)).inner_error()));
    }
    // A conversion may hide a wrapped error on purpose.
    if idents.is_empty() && !has_mirror || SerdeOptions::of(&item.attrs).has(&CONVERSIONS) {
        return quote!();
    }

    let written_names = names.iter().map(|names| &names[0]);
    let (write, read) = if has_mirror {
        let write = quote!(#support::write_exact(|__output| __Exact::serialize(self, __output)));
        (write, quote!(#support::read_exact(__exact, |__input| __Exact::deserialize(__input))))
    } else {
        (quote!(::core::option::Option::None), quote!(#support::read_json(__exact)))
    };
    let some = quote!(::core::option::Option::Some);
    let traits = quote!(use #support::{ErrorField as _, ValueField as _};);
    quote! {
        fn __to_exact(&self) -> ::core::option::Option<::std::string::String> {
            #traits
            #(if let (Self::#idents(__inner), #some(__error)) = (self, #inner_errors) {
                return (__error.wrap)(#written_names, __inner);
            })*
            #write
        }

        fn __from_exact(__exact: &str) -> #support::JsonResult<Self> {
            #traits
            #(if let #some(__error) = #inner_errors {
                if let #some(__inner) = #support::unwrap_exact(__exact, &[#(#names),*]) {
                    return (__error.from_exact)(__inner).map(Self::#idents);
                }
            })*
            #read
        }

        fn __has_variant_of(&self, __other: &Self) -> bool {
            #traits
            #(if let (Self::#idents(__one), Self::#idents(__two), #some(__error)) = (self, __other, #inner_errors) {
                return (__error.has_variant_of)(__one, __two);
            })*
            #support::has_same_variant(self, __other)
        }
    }
}
