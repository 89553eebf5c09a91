//! Generates the parts of a save that reach the fields directly.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Attribute, Expr, ExprLit, ExprPath, ItemStruct, Lit, Meta};

use crate::layout::{option_name, serde_options, stored_name};

/// The options after which a field's own `Serialize` and `Deserialize` do not decide on its value.
const OVERRIDES: [&str; 5] = ["with", "serialize_with", "deserialize_with", "skip_serializing", "skip_deserializing"];

/// The options of a field that is not stored.
const SKIPS: [&str; 2] = ["skip", "skip_serializing"];

/// Returns the body of `save`. `encode` is the expression that encodes the struct.
pub(crate) fn body(item: &ItemStruct, encode: &TokenStream) -> TokenStream {
    let support = quote!(::abide::__private::macro_support);
    let mut omitted = Vec::new();
    let mut described = Vec::new();
    for field in &item.fields {
        let options = serde_options(&field.attrs);
        let is_overridden = options.iter().any(|option| OVERRIDES.contains(&option_name(option).as_str()));
        let Some(name) = stored_name(item, field).filter(|_| !is_overridden && !is_packed(item)) else { continue };
        let ident = &field.ident;
        described.push(quote!((&#support::TypedField(&self.#ident)).describe_field();));
        if let Some(is_omitted) = options.iter().find_map(skip_condition) {
            omitted.push(quote! {
                #support::store_omitted::<Self, _>(&mut __fields, #name, &self.#ident, |__value| #is_omitted(__value));
            });
        }
    }
    if described.is_empty() {
        return encode.clone();
    }
    let store_omitted = (!omitted.is_empty()).then(|| {
        quote! {
            let mut __fields = __fields;
            if #support::stores_omitted::<Self>(&__fields) {
                #(#omitted)*
            }
        }
    });
    quote! {
        #[allow(unused_imports)]
        use #support::{DescribedField as _, OtherField as _};
        let __fields = #encode?;
        #store_omitted
        #[allow(deprecated)]
        if #support::describes_fields() {
            #(#described)*
        }
        ::core::result::Result::Ok(__fields)
    }
}

/// Returns the items of `Entity` that compare the stored fields with their copies, and exchange them.
pub(crate) fn comparison(item: &ItemStruct) -> TokenStream {
    let support = quote!(::abide::__private::macro_support);
    let mut can_swap = true;
    let mut comparisons = Vec::new();
    let mut swaps = Vec::new();
    for field in &item.fields {
        let is_skipped = serde_options(&field.attrs).iter().any(|option| SKIPS.contains(&option_name(option).as_str()));
        let Some(ident) = field.ident.as_ref().filter(|_| !is_skipped) else { continue };
        if is_packed(item) || field.attrs.iter().any(may_skip) {
            can_swap = false;
            continue;
        }
        let name = stored_name(item, field).unwrap_or_else(|| ident.to_string());
        let conditions: Vec<_> = field.attrs.iter().filter(|attribute| attribute.path().is_ident("cfg")).collect();
        comparisons.push(quote! {
            #(#conditions)*
            {
                let __pair = &#support::FieldPair([&self.#ident, &__copy.#ident]);
                __visit(#name, &|| __pair.are_equal(), __pair.values(__pair.as_debug()));
            }
        });
        swaps.push(quote! {
            #(#conditions)*
            if __names.contains(&#name) {
                ::core::mem::swap(&mut self.#ident, &mut __copy.#ident);
            }
        });
    }
    quote! {
        const __CAN_SWAP: ::core::primitive::bool = #can_swap;

        #[allow(deprecated, unused_imports)]
        fn __compare(&self, __copy: &Self, __visit: #support::FieldVisitor<'_>) {
            use #support::{DebugPair as _, EncodablePair as _, EquatablePair as _, OpaquePair as _};
            #(#comparisons)*
        }

        #[allow(deprecated)]
        fn __swap(&mut self, __copy: &mut Self, __names: &[&::core::primitive::str]) {
            #(#swaps)*
        }
    }
}

/// Returns whether `attribute` is a `cfg_attr` that can skip or remove its field.
fn may_skip(attribute: &Attribute) -> bool {
    let text = quote!(#attribute).to_string();
    let mut words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
    attribute.path().is_ident("cfg_attr") && words.any(|word| word == "cfg" || SKIPS.contains(&word))
}

/// Returns whether the struct forbids references to its fields.
fn is_packed(item: &ItemStruct) -> bool {
    item.attrs.iter().any(|it| it.path().is_ident("repr") && quote!(#it).to_string().contains("packed"))
}

fn skip_condition(option: &Meta) -> Option<ExprPath> {
    let mut value = &option.require_name_value().ok().filter(|pair| pair.path.is_ident("skip_serializing_if"))?.value;
    // A literal from `macro_rules` arrives in a group.
    while let Expr::Group(group) = value {
        value = &group.expr;
    }
    match value {
        Expr::Lit(ExprLit { lit: Lit::Str(path), .. }) => path.parse().ok(),
        _ => None,
    }
}
