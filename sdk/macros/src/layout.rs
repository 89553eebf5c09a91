//! Reads the stored names of an object's fields from its serde attributes.

use proc_macro2::TokenStream;
use quote::quote;
use syn::ext::IdentExt as _;
use syn::punctuated::Punctuated;
use syn::{Attribute, Error, Expr, ExprLit, Field, ItemStruct, Lit, LitStr, Meta, Result, Token};

/// Generates `Entity::__LAYOUT`.
///
/// # Errors
/// Fails if `removed` names a field that the struct reads, because each load would then reset it.
pub(crate) fn constant(item: &ItemStruct, removed: &[LitStr], migrate: Option<&TokenStream>) -> Result<TokenStream> {
    let support = quote!(::abide::__private::macro_support);
    let container = SerdeOptions::of(&item.attrs);
    let mut is_complete = !container.is_opaque;
    let mut fields = Vec::new();
    for field in item.fields.iter().filter(|_| !container.is_opaque) {
        let options = SerdeOptions::of(&field.attrs);
        is_complete &= !options.is_opaque;
        let Some(ident) = field.ident.as_ref() else { continue };
        let Some(name) = stored_name(item, field) else { continue };
        let aliases: Vec<_> = options.aliases.into_iter().filter(|alias| *alias != name).collect();
        if let Some(read) = removed.iter().find(|it| it.value() == name || aliases.contains(&it.value())) {
            let message = format!("the field `{ident}` still reads `{}`: remove the field or its alias", read.value());
            return Err(Error::new(read.span(), message));
        }
        fields.push(quote!(#support::FieldNames { name: #name, aliases: &[#(#aliases),*] }));
    }
    // With `remote`, handwritten code receives the whole struct.
    let is_remote = serde_options(&item.attrs).iter().any(|option| option_name(option) == "remote");
    let has_separate_fields = is_complete && !is_remote && migrate.is_none();
    let migrate = match migrate {
        Some(migrate) => quote!({
            let migrate: fn(&mut #support::Fields) = #migrate;
            ::core::option::Option::Some(migrate)
        }),
        None => quote!(::core::option::Option::None),
    };
    Ok(quote! {
        const __LAYOUT: #support::StateLayout = #support::StateLayout {
            fields: &[#(#fields),*],
            is_complete: #is_complete,
            has_separate_fields: #has_separate_fields,
            removed: &[#(#removed),*],
            migrate: #migrate,
            reload: ::core::option::Option::Some(|fields| {
                #support::Entity::save(&<Self as #support::Entity>::load(fields)?)
            }),
        };
    })
}

/// Returns the name under which a field is stored, if it is stored and the attributes show the name.
pub(crate) fn stored_name(item: &ItemStruct, field: &Field) -> Option<String> {
    let container = SerdeOptions::of(&item.attrs);
    let options = SerdeOptions::of(&field.attrs);
    let ident = field.ident.as_ref().filter(|_| !container.is_opaque && !options.is_opaque && !options.is_skipped)?;
    Some(options.rename.unwrap_or_else(|| apply_case(&ident.unraw().to_string(), &container.rename_all)))
}

pub(crate) fn aliases(attributes: &[Attribute]) -> Vec<String> {
    SerdeOptions::of(attributes).aliases
}

/// Returns the options of all `#[serde(…)]` attributes. Ignores malformed ones, because serde reports them.
pub(crate) fn serde_options(attributes: &[Attribute]) -> Vec<Meta> {
    let lists = attributes.iter().filter(|attribute| attribute.path().is_ident("serde"));
    let parse = |list: &Attribute| list.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated).ok();
    lists.filter_map(parse).flatten().collect()
}

pub(crate) fn option_name(option: &Meta) -> String {
    option.path().get_ident().map(ToString::to_string).unwrap_or_default()
}

/// The serde options of a struct or a field that affect stored names.
#[derive(Default)]
struct SerdeOptions {
    rename: Option<String>,
    rename_all: String,
    aliases: Vec<String>,
    is_skipped: bool,
    /// Whether the attributes do not show the names.
    is_opaque: bool,
}

impl SerdeOptions {
    fn of(attributes: &[Attribute]) -> Self {
        let mut options = Self::default();
        serde_options(attributes).iter().for_each(|option| options.read(option));
        for attribute in attributes {
            let hides_serde = attribute.path().is_ident("cfg_attr") && quote!(#attribute).to_string().contains("serde");
            options.is_opaque |= hides_serde || attribute.path().is_ident("cfg");
        }
        options
    }

    fn read(&mut self, option: &Meta) {
        let text = match option.require_name_value().map(|pair| &pair.value) {
            Ok(Expr::Lit(ExprLit { lit: Lit::Str(text), .. })) => Some(text.value()),
            _ => None,
        };
        let name = option_name(option);
        match (name.as_str(), text) {
            ("rename", Some(text)) => self.rename = Some(text),
            ("rename_all", Some(text)) => self.rename_all = text,
            ("alias", Some(text)) => self.aliases.push(text),
            ("skip", _) => self.is_skipped = true,
            ("rename" | "rename_all" | "alias" | "flatten" | "transparent" | "from" | "try_from" | "into", _) => {
                self.is_opaque = true;
            }
            _ => {}
        }
    }
}

/// Spells a field as `#[serde(rename_all = case)]` does.
fn apply_case(field: &str, case: &str) -> String {
    let with_first = |word: &str, change: fn(&char) -> char| {
        let mut letters = word.chars();
        letters.next().iter().map(change).chain(letters).collect::<String>()
    };
    let pascal = || field.split('_').map(|word| with_first(word, char::to_ascii_uppercase)).collect::<String>();
    match case {
        "UPPERCASE" | "SCREAMING_SNAKE_CASE" => field.to_ascii_uppercase(),
        "PascalCase" => pascal(),
        "camelCase" => with_first(&pascal(), char::to_ascii_lowercase),
        "kebab-case" => field.replace('_', "-"),
        "SCREAMING-KEBAB-CASE" => field.to_ascii_uppercase().replace('_', "-"),
        _ => field.to_owned(),
    }
}
