//! The option `index(…)` of a struct, and the attribute `#[index]` of its fields.

use proc_macro2::{Ident, TokenStream};
use quote::{format_ident, quote};
use syn::ext::IdentExt as _;
use syn::meta::ParseNestedMeta;
use syn::parse::ParseStream;
use syn::{Error, Fields, ItemStruct, Meta, Result, Token, Type};

use crate::{layout, options};

/// As `INDEXES_PER_TYPE_MAX` and `INDEX_FIELDS_MAX` of `abide-model`.
const INDEXES_MAX: usize = 8;
const FIELDS_MAX: usize = 4;

/// The serde options with which an indexed field keeps one stored name and the JSON of its type.
const PLAIN_OPTIONS: [&str; 4] = ["rename", "default", "skip_serializing_if", "bound"];

const SYNTAX: &str = "start with the name and the fields of the index: `index(by_status(status, placed_at))`";

/// The arguments of one index.
pub(crate) struct IndexArgs {
    name: Ident,
    fields: Vec<Ident>,
    is_counted: bool,
    pub(crate) is_unique: bool,
    is_public: bool,
    is_anonymous: bool,
    require: Option<TokenStream>,
    authorize: Option<TokenStream>,
}

/// The protection of a type, which its public indexes must not bypass.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TypeAccess {
    Open,
    Authorized,
    Private,
}

/// The generated code of a type's indexes.
#[derive(Default)]
pub(crate) struct IndexCode {
    /// `Entity::__indexes`.
    pub(crate) declarations: TokenStream,
    /// An `impl` block with one function for each index.
    pub(crate) queries: TokenStream,
}

struct ResolvedField<'a> {
    ident: &'a Ident,
    ty: &'a Type,
    stored_name: String,
}

fn field_name(input: ParseStream<'_>) -> Result<Ident> {
    let name = input.parse()?;
    if input.peek(Token![.]) {
        return Err(input.error("an index cannot reach a nested field: keep the value in a field of this struct"));
    }
    Ok(name)
}

impl IndexArgs {
    fn new(name: Ident, fields: Vec<Ident>) -> Self {
        Self {
            name,
            fields,
            is_counted: false,
            is_unique: false,
            is_public: false,
            is_anonymous: false,
            require: None,
            authorize: None,
        }
    }

    /// Parses `index(name(field, …), option, …)`.
    pub(crate) fn parse(option: &ParseNestedMeta<'_>) -> Result<Self> {
        let mut index: Option<Self> = None;
        if option.input.peek(syn::token::Paren) {
            option.parse_nested_meta(|meta| {
                if let Some(index) = &mut index {
                    return index.read(&meta);
                }
                let name = meta.path.get_ident().filter(|_| meta.input.peek(syn::token::Paren));
                let name = name.ok_or_else(|| meta.error(SYNTAX))?;
                let fields;
                syn::parenthesized!(fields in meta.input);
                let fields = fields.parse_terminated(field_name, Token![,])?;
                index = Some(Self::new(name.clone(), fields.into_iter().collect()));
                Ok(())
            })?;
        }
        index.ok_or_else(|| option.error(SYNTAX))
    }

    /// Takes the `#[index]` attributes out of `fields`.
    pub(crate) fn take(fields: &mut Fields) -> Result<Vec<Self>> {
        let mut indexes = Vec::new();
        for field in fields {
            let Some(ident) = &field.ident else { continue };
            for attribute in field.attrs.extract_if(.., |attribute| attribute.path().is_ident("index")) {
                let mut index = Self::new(format_ident!("by_{}", ident), vec![ident.clone()]);
                if !matches!(attribute.meta, Meta::Path(_)) {
                    attribute.parse_nested_meta(|meta| index.read(&meta))?;
                }
                indexes.push(index);
            }
        }
        Ok(indexes)
    }

    fn read(&mut self, meta: &ParseNestedMeta<'_>) -> Result<()> {
        let was_set = if meta.path.is_ident("counted") {
            std::mem::replace(&mut self.is_counted, true)
        } else if meta.path.is_ident("unique") {
            std::mem::replace(&mut self.is_unique, true)
        } else if meta.path.is_ident("public") {
            std::mem::replace(&mut self.is_public, true)
        } else if meta.path.is_ident("anonymous") {
            std::mem::replace(&mut self.is_anonymous, true)
        } else if meta.path.is_ident("require") {
            self.require.replace(options::requirement(&meta.value()?.parse()?)?).is_some()
        } else if meta.path.is_ident("authorize") {
            self.authorize.replace(options::path(meta)?).is_some()
        } else {
            return Err(meta.error(
                "unknown option; an index takes `counted`, `unique`, `public`, `anonymous`, `require = \"…\"` and \
                 `authorize = path`, and each index needs its own `index(…)`",
            ));
        };
        if was_set { Err(meta.error("the option is set twice")) } else { Ok(()) }
    }

    pub(crate) fn error(&self, message: impl std::fmt::Display) -> Error {
        Error::new(self.name.span(), message)
    }

    /// Returns the name if the index has the option `anonymous`.
    pub(crate) fn anonymous_name(&self) -> Option<String> {
        self.is_anonymous.then(|| self.name.unraw().to_string())
    }

    fn check_access(&self, access: TypeAccess) -> Result<()> {
        if self.is_anonymous && (!self.is_public || self.require.is_some()) {
            return Err(self.error("`anonymous` admits every outside caller: it needs `public` and excludes `require`"));
        }
        if !self.is_public && (self.require.is_some() || self.authorize.is_some()) {
            return Err(self.error("`require` and `authorize` apply only to outside callers: add `public`"));
        }
        if self.is_public && access == TypeAccess::Private {
            return Err(self.error("a `private` type cannot have a public index: remove `public`"));
        }
        if self.is_public && access == TypeAccess::Authorized && self.authorize.is_none() {
            return Err(self.error(
                "the type's `authorize` does not run for queries, so this index would show every object: give it \
                 its own `authorize = path` to a `fn(&abide::IndexRequest) -> bool`",
            ));
        }
        Ok(())
    }

    fn check_unique(&self, fields: &[ResolvedField<'_>]) -> Result<()> {
        match fields {
            _ if !self.is_unique => Ok(()),
            [field] if is_option(field.ty) => Ok(()),
            [field] => Err(Error::new_spanned(
                field.ty,
                "a unique field must be an `Option`, because all new objects would share any other default: write \
                 `Option<…>`, without a type alias",
            )),
            _ => Err(self.error(
                "a unique index has one field: join the values in an `Option<String>`, and mark that field with \
                 `#[index(unique)]`",
            )),
        }
    }

    fn resolve<'a>(&self, item: &'a ItemStruct) -> Result<Vec<ResolvedField<'a>>> {
        if !(1..=FIELDS_MAX).contains(&self.fields.len()) {
            return Err(self.error(format!("an index has 1 to {FIELDS_MAX} fields")));
        }
        let mut resolved = Vec::new();
        for (position, name) in self.fields.iter().enumerate() {
            if self.fields[..position].contains(name) {
                return Err(Error::new(name.span(), format!("the index lists the field `{name}` twice")));
            }
            resolved.push(resolve_field(item, name)?);
        }
        Ok(resolved)
    }

    /// Generates an `IndexDeclaration` from the local `__empty`.
    fn declaration(&self, fields: &[ResolvedField<'_>]) -> TokenStream {
        let support = quote!(::abide::__private::macro_support);
        let Self { is_counted, is_unique, is_public, .. } = self;
        let options = quote!(#support::StoredIndexOptions { is_counted: #is_counted, is_unique: #is_unique });
        let name = self.name.unraw().to_string();
        let fields = fields.iter().map(|ResolvedField { ident, ty, stored_name }| {
            quote!(__empty.field::<#ty>(#stored_name, |__state| &__state.#ident)?)
        });
        let optional = |value: Option<&TokenStream>| match value {
            Some(value) => quote!(::core::option::Option::Some(#value)),
            None => quote!(::core::option::Option::None),
        };
        let require = optional(self.require.as_ref());
        let authorize = optional(self.authorize.as_ref());
        quote! {
            #support::IndexDeclaration {
                definition: #support::define_index::<Self>(#name, ::std::vec![#(#fields),*], #options)?,
                is_public: #is_public,
                require: #require,
                authorize: #authorize,
            }
        }
    }

    fn query(&self, item: &ItemStruct, fields: &[ResolvedField<'_>]) -> TokenStream {
        let support = quote!(::abide::__private::macro_support);
        let visibility = &item.vis;
        let function = &self.name;
        let name = function.unraw().to_string();
        let types = fields.iter().map(|field| field.ty);
        let listed: Vec<_> = fields.iter().map(|field| format!("`{}`", field.ident.unraw())).collect();
        let stored_names = fields.iter().map(|field| field.stored_name.as_str()).collect::<Vec<_>>().join(",");
        let docs = format!("Starts a query of the index on {}.", listed.join(", "));
        quote! {
            #[doc = #docs]
            #visibility fn #function() -> #support::TypedQuery<(#(#types,)*)> {
                #support::TypedQuery::__new(<Self as #support::Entity>::NAME, #name, #stored_names)
            }
        }
    }
}

fn is_option(ty: &Type) -> bool {
    match ty {
        Type::Path(ty) => ty.path.segments.last().is_some_and(|segment| segment.ident == "Option"),
        // A declarative macro wraps the types that it passes on.
        Type::Group(group) => is_option(&group.elem),
        _ => false,
    }
}

/// Finds a field, and checks that replicas can read its value without the user's code.
fn resolve_field<'a>(item: &'a ItemStruct, name: &Ident) -> Result<ResolvedField<'a>> {
    let error = |message: String| Error::new(name.span(), message);
    let named = || item.fields.iter().filter_map(|field| Some((field.ident.as_ref()?, field)));
    let Some((ident, field)) = named().find(|(ident, _)| ident.unraw() == name.unraw()) else {
        let known: Vec<_> = named().map(|(ident, _)| format!("`{ident}`")).collect();
        return Err(error(format!("`{}` has no field `{name}`; it has {}", item.ident, known.join(", "))));
    };
    let options = layout::serde_options(&field.attrs).into_iter().map(|option| layout::option_name(&option));
    let adapter = field.attrs.iter().any(|it| it.path().is_ident("serde_as")).then(|| "serde_as".to_owned());
    if let Some(option) = options.chain(adapter).find(|option| !PLAIN_OPTIONS.contains(&option.as_str())) {
        let advice = match option.as_str() {
            "alias" => "an index reads one stored name, so keep the old one with `#[serde(rename = \"…\")]`",
            _ => "an index reads the stored JSON of the field's type, so index a plain field with the same value",
        };
        return Err(error(format!("the field `{name}` cannot be indexed with `{option}`: {advice}")));
    }
    let stored_name = layout::stored_name(item, field).ok_or_else(|| {
        error(format!(
            "the stored name of `{name}` is unknown, so it cannot be indexed: remove `cfg`, `cfg_attr`, and serde's \
             `transparent`, conversions and one-way renames from the field and its struct"
        ))
    })?;
    Ok(ResolvedField { ident, ty: &field.ty, stored_name })
}

pub(crate) fn expand(item: &ItemStruct, indexes: &[IndexArgs], access: TypeAccess) -> Result<IndexCode> {
    if indexes.is_empty() {
        return Ok(IndexCode::default());
    }
    if let Some(excess) = indexes.get(INDEXES_MAX) {
        return Err(excess.error(format!(
            "a type has up to {INDEXES_MAX} indexes; an index also serves the queries of its leading fields"
        )));
    }
    let mut declarations = Vec::new();
    let mut queries = Vec::new();
    for (position, index) in indexes.iter().enumerate() {
        if indexes[..position].iter().any(|earlier| earlier.name.unraw() == index.name.unraw()) {
            return Err(index.error(format!("there is another index named `{}`: rename one", index.name)));
        }
        index.check_access(access)?;
        let fields = index.resolve(item)?;
        index.check_unique(&fields)?;
        declarations.push(index.declaration(&fields));
        queries.push(index.query(item, &fields));
    }
    let support = quote!(::abide::__private::macro_support);
    let ident = &item.ident;
    Ok(IndexCode {
        declarations: quote! {
            fn __indexes() -> #support::IndexDeclarations {
                static __INDEXES: ::std::sync::OnceLock<#support::IndexDeclarations> = ::std::sync::OnceLock::new();
                ::core::clone::Clone::clone(__INDEXES.get_or_init(|| {
                    let __empty = #support::EmptyStates::<Self>::load()?;
                    ::core::result::Result::Ok(::std::vec![#(#declarations),*])
                }))
            }
        },
        queries: quote! {
            #[allow(dead_code, unreachable_pub, private_interfaces, clippy::type_complexity)]
            impl #ident {
                #(#queries)*
            }
        },
    })
}

#[cfg(test)]
mod tests;
