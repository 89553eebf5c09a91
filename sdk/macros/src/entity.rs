//! `#[object]`, `#[service]` and `#[workflow]`.

use proc_macro2::{TokenStream, TokenTree};
use quote::{quote, quote_spanned};
use syn::spanned::Spanned as _;
use syn::{Attribute, Error, Fields, ItemStruct, LitStr, Result};

use crate::indexes::{self, IndexArgs, IndexCode, TypeAccess};
use crate::names::{self, Names};
use crate::options::{self, RunOptions, documentation};
use crate::provided;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Object,
    Service,
    Workflow,
}

impl Role {
    /// Returns the role with its article, for messages.
    fn what(self) -> &'static str {
        match self {
            Self::Object => "an object",
            Self::Service => "a service",
            Self::Workflow => "a workflow",
        }
    }
}

pub(crate) fn expand(role: Role, options: TokenStream, item: TokenStream) -> Result<TokenStream> {
    let mut options = EntityArgs::parse(role, options)?;
    let what = role.what();
    let mut item: ItemStruct = syn::parse2(item)
        .map_err(|error| Error::new(error.span(), format!("{what} is a struct: `struct Name {{ … }}`")))?;
    if let Some(parameter) = item.generics.params.first() {
        return Err(Error::new(parameter.span(), format!("{what} cannot be generic: its name has to mean one type")));
    }
    if role != Role::Service && matches!(item.fields, Fields::Unnamed(_)) {
        let message =
            format!("the fields of {what} need names, under which they are stored: `struct Name {{ field: Type }}`");
        return Err(Error::new(item.fields.span(), message));
    }
    let mut derives = Derives::of(&item.attrs);
    let has_provided_fields = item.fields.iter().any(provided::is_provided);
    if has_provided_fields && derives.default {
        let message = format!("remove `Default` from the derives: {what} with a `Provided` field implements it itself");
        return Err(Error::new(item.ident.span(), message));
    }
    derives.default = derives.default || options.own_default || crate::own_default::exists(&item.ident);
    let needs_default = !derives.default && !options.bound_with;
    if role == Role::Service && needs_default {
        check_defaults(&item.fields)?;
    }
    if role != Role::Service {
        provided::skip_fields(&mut item);
    }
    let serialize = role != Role::Service && !derives.serialize;
    let field_checks = provided::field_checks(&item, provided::Generated { default: needs_default, serialize });
    let default_impl = (needs_default && has_provided_fields).then(|| provided::default_impl(&item));
    let provided_fields = has_provided_fields.then(|| provided::constant(&item));
    derives.default |= default_impl.is_some();
    if !derives.index_operator {
        options.indexes.extend(IndexArgs::take(&mut item.fields)?);
    }
    let IndexCode { declarations, queries } = options.index_code(role, &item)?;
    let ident = &item.ident;
    let name = options.name.take().unwrap_or_else(|| LitStr::new(&ident.to_string(), ident.span()));
    let Names { stored: name, later } = Names::new(&options.was, name)?;
    options.run.later_names = later;
    options.run.set_anonymous_indexes(options.indexes.iter().filter_map(IndexArgs::anonymous_name));
    let docs = documentation(&item.attrs);
    let docs = if docs.is_empty() {
        quote!(::core::option::Option::None)
    } else {
        quote!(::core::option::Option::Some(#docs))
    };
    let support = quote!(::abide::__private::macro_support);
    let keyed = || {
        // Locals must not take the hygiene of `ident`, which may come from the caller of a `macro_rules`.
        let span = proc_macro2::Span::call_site().located_at(ident.span());
        let fields = quote_spanned!(span=> fields);
        let this = quote_spanned!(span=> self);
        let load = quote_spanned!(ident.span()=> #support::load::<Self>(#fields));
        let encode = quote_spanned!(ident.span()=> #support::save::<Self>(#this));
        (state_attributes(&item, &derives), load, crate::save::body(&item, &encode))
    };
    let (kind, (attributes, load, save)) = match role {
        Role::Object => (quote!(Object), keyed()),
        Role::Workflow => (quote!(Workflow), keyed()),
        Role::Service => (quote!(Service), unkeyed(&derives, options.bound_with)),
    };
    let keyed = (role != Role::Service).then(|| quote!(impl #support::Keyed for #ident {}));
    let state_schema = (role != Role::Service).then(|| crate::state_schema::method(&item));
    let comparison = (role != Role::Service).then(|| crate::save::comparison(&item));
    let layout = (role != Role::Service)
        .then(|| crate::layout::constant(&item, &options.removed, options.migrate.as_ref()))
        .transpose()?;
    let version = match &options.version {
        Some(version) => quote!(#version),
        None => quote!(""),
    };
    let private = options.private.then(|| {
        quote!(
            const PUBLIC: bool = false;
        )
    });
    let run_options = (!options.run.is_empty()).then(|| {
        let run_options = options.run.expression();
        quote! {
            #[allow(clippy::needless_update)]
            fn options() -> #support::Options {
                #run_options
            }
        }
    });
    let authorize = options.run.authorize_call().map(|call| {
        quote! {
            fn __authorize(&self, __request: &#support::AccessRequest<'_>) -> bool {
                #call
            }
        }
    });
    let mut declaration = item.clone();
    if role != Role::Service && derives.has_serde() {
        // A derive must precede its attributes.
        declaration.attrs.extend(default_attribute(&item));
    }
    Ok(quote! {
        #field_checks
        #attributes
        #declaration

        impl #support::Entity for #ident {
            const NAME: &'static str = #name;
            const KIND: #support::Kind = #support::Kind::#kind;
            const DOCUMENTATION: ::core::option::Option<&'static str> = #docs;
            const VERSION: &'static str = #version;
            #private
            #layout
            #provided_fields

            #run_options
            #state_schema
            #comparison
            #authorize
            #declarations

            fn load(fields: &#support::Fields) -> ::core::result::Result<Self, #support::StateError> {
                #load
            }

            fn save(&self) -> ::core::result::Result<#support::Fields, #support::StateError> {
                #save
            }
        }

        impl #support::#kind for #ident {}
        #default_impl
        #keyed
        #queries
    })
}

/// Rejects fields with trait objects, which have no default value. The compiler's own error would mention only
/// `Default`.
fn check_defaults(fields: &Fields) -> Result<()> {
    let is_object = |ty: &syn::Type| quote!(#ty).into_iter().any(contains_dyn);
    match fields.iter().find(|field| is_object(&field.ty) && !provided::is_provided(field)) {
        None => Ok(()),
        Some(field) => Err(Error::new(
            field.ty.span(),
            "this field is a dependency: write its type as `abide::Provided<…>`, and pass the value to `provide` \
             where the server is built",
        )),
    }
}

fn contains_dyn(token: TokenTree) -> bool {
    match token {
        TokenTree::Ident(ident) => ident == "dyn",
        TokenTree::Group(group) => group.stream().into_iter().any(contains_dyn),
        TokenTree::Punct(_) | TokenTree::Literal(_) => false,
    }
}

/// Attributes, `load` and `save` of a service.
fn unkeyed(derives: &Derives, bound_with: bool) -> (TokenStream, TokenStream, TokenStream) {
    let support = quote!(::abide::__private::macro_support);
    let default = (!derives.default && !bound_with).then(|| quote!(#[derive(::core::default::Default)]));
    let load = if bound_with {
        quote!({ let _ = fields; #support::not_bound_with::<Self>() })
    } else {
        quote!({
            let _ = fields;
            ::core::result::Result::Ok(<Self as ::core::default::Default>::default())
        })
    };
    (quote!(#default), load, quote!(::core::result::Result::Ok(::core::default::Default::default())))
}

/// Adds the derives that stored state needs.
fn state_attributes(item: &ItemStruct, derives: &Derives) -> TokenStream {
    let span = item.ident.span();
    let mut missing = Vec::new();
    if !derives.default {
        missing.push(quote_spanned!(span=> ::core::default::Default));
    }
    if !derives.serialize {
        missing.push(quote_spanned!(span=> ::abide::__private::macro_support::serde::Serialize));
    }
    if !derives.deserialize {
        missing.push(quote_spanned!(span=> ::abide::__private::macro_support::serde::Deserialize));
    }
    let default = default_attribute(item);
    let options =
        (!derives.has_serde()).then(|| quote!(#[serde(crate = "::abide::__private::macro_support::serde")] #default));
    quote!(#[derive(#(#missing),*)] #options)
}

fn default_attribute(item: &ItemStruct) -> Option<Attribute> {
    (!matches!(item.fields, Fields::Unit)).then(|| syn::parse_quote!(#[serde(default)]))
}

#[derive(Default)]
struct Derives {
    default: bool,
    serialize: bool,
    deserialize: bool,
    /// Whether `ops::Index` is derived. The attribute `#[index]` then belongs to that derive.
    index_operator: bool,
}

impl Derives {
    fn has_serde(&self) -> bool {
        self.serialize && self.deserialize
    }

    fn of(attributes: &[Attribute]) -> Self {
        let mut derives = Self::default();
        for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("derive")) {
            // A malformed derive is reported by the compiler itself.
            let _ = attribute.parse_nested_meta(|meta| {
                match meta.path.segments.last().map(|segment| segment.ident.to_string()).as_deref() {
                    Some("Default") => derives.default = true,
                    Some("Serialize") => derives.serialize = true,
                    Some("Deserialize") => derives.deserialize = true,
                    Some("Index") => derives.index_operator = true,
                    _ => {}
                }
                Ok(())
            });
        }
        derives
    }
}

#[derive(Default)]
struct EntityArgs {
    name: Option<LitStr>,
    /// The earlier names, oldest first.
    was: Vec<LitStr>,
    bound_with: bool,
    own_default: bool,
    private: bool,
    version: Option<LitStr>,
    /// Path of the function that brings stored fields up to date.
    migrate: Option<TokenStream>,
    /// The stored fields to delete.
    removed: Vec<LitStr>,
    indexes: Vec<IndexArgs>,
    run: RunOptions,
}

impl EntityArgs {
    fn index_code(&self, role: Role, item: &ItemStruct) -> Result<IndexCode> {
        if let Some(index) = self.indexes.first().filter(|_| role == Role::Service) {
            return Err(index.error("a service has no state: remove the index, or use `#[object]`"));
        }
        if let Some(index) = self.indexes.iter().find(|index| index.is_unique && role == Role::Workflow) {
            return Err(index.error(
                "only a turn can set a unique field, and a workflow has none: use the value as the workflow's key, or \
                 keep the field in an `#[object]`",
            ));
        }
        let access = match self.run.authorize_call() {
            _ if self.private => TypeAccess::Private,
            Some(_) => TypeAccess::Authorized,
            None => TypeAccess::Open,
        };
        indexes::expand(item, &self.indexes, access)
    }

    fn parse(role: Role, tokens: TokenStream) -> Result<Self> {
        let mut options = Self::default();
        let parser = syn::meta::parser(|meta| {
            if meta.path.is_ident("name") {
                options.name = Some(meta.value()?.parse()?);
                Ok(())
            } else if meta.path.is_ident("was") {
                options.was.extend(names::earlier(&meta)?);
                Ok(())
            } else if meta.path.is_ident("version") {
                options.version = Some(options::version(&meta)?);
                Ok(())
            } else if meta.path.is_ident("index") {
                options.indexes.push(IndexArgs::parse(&meta)?);
                Ok(())
            } else if meta.path.is_ident("own_default") {
                options.own_default = true;
                Ok(())
            } else if meta.path.is_ident("private") {
                options.private = true;
                Ok(())
            } else if meta.path.is_ident("bound_with") && role == Role::Service {
                options.bound_with = true;
                Ok(())
            } else if meta.path.is_ident("migrate") && role != Role::Service {
                options.migrate = Some(options::path(&meta)?);
                Ok(())
            } else if meta.path.is_ident("removed") && role != Role::Service {
                let input = meta.value()?;
                if !input.peek(syn::token::Bracket) {
                    return Err(input.error("list the stored names: `removed = [\"old_field\"]`"));
                }
                let names;
                syn::bracketed!(names in input);
                options.removed.extend(names.parse_terminated(<LitStr as syn::parse::Parse>::parse, syn::Token![,])?);
                Ok(())
            } else if meta.path.is_ident("state_ttl") && role == Role::Object {
                options.run.read_state_ttl(&meta)
            } else if meta.path.is_ident("state_ttl") && role == Role::Workflow {
                Err(meta.error("a workflow's state expires with its result: write `retention = \"…\"`"))
            } else if meta.path.is_ident("state_ttl") {
                Err(meta.error("a service has no state: remove `state_ttl`, or use `#[object]`"))
            } else if options.run.read(&meta)? {
                Ok(())
            } else {
                let own = match role {
                    Role::Object => "`index(…)`, `migrate = …`, `removed = [\"…\"]`, `state_ttl = \"30d\"`, ",
                    Role::Workflow => "`index(…)`, `migrate = …`, `removed = [\"…\"]`, ",
                    Role::Service => "`bound_with`, ",
                };
                let known = RunOptions::examples();
                Err(meta.error(format!(
                    "unknown option; the options are `name = \"…\"`, `was = \"…\"`, `version = 2`, `private`, {own}{known}"
                )))
            }
        });
        syn::parse::Parser::parse2(parser, tokens)?;
        Ok(options)
    }
}
