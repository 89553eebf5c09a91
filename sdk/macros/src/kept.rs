//! `#[handlers(version = …)]`: code of an earlier version, kept beside the current one.
//!
//! The block becomes a wrapper type with the entity's name and state. Only its version distinguishes it from the
//! current code.

use proc_macro2::{Ident, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::{Error, LitStr, Result};

use crate::dispatch::{HandlerMethod, implementation};

/// The arguments of `#[handlers(version = …)]`.
pub(crate) struct KeptArgs {
    pub(crate) version: LitStr,
    pub(crate) takes_unversioned: bool,
}

pub(crate) fn expand(entity: &Ident, options: &KeptArgs, handlers: &[HandlerMethod]) -> Result<TokenStream> {
    let KeptArgs { version, takes_unversioned } = options;
    if let Some(turn) = handlers.iter().find(|handler| !handler.signature.is_flow()) {
        let message = "turns always run the current version: keep `async fn`s only";
        return Err(Error::new(turn.signature.context, message));
    }
    if let Some(handler) = handlers.iter().find(|handler| handler.options.run.authorize_call().is_some()) {
        let message =
            "the current version authorizes all requests: move `authorize` to the current handler or its type";
        return Err(Error::new(handler.ident.span(), message));
    }
    let support = quote!(::abide::__private::macro_support);
    let suffix: String = version.value().chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
    let kept = format_ident!("{entity}V{suffix}", span = entity.span());
    let implementation = implementation(&kept, &quote!(self.0), handlers);
    let docs = format!(
        "Code of version {version} of [`{entity}`], for flows that started on it: bind it with `keep::<{kept}>()`.",
        version = version.value()
    );
    let message =
        format!("version {} of `{entity}` is the current one: only earlier versions can be kept", version.value());
    let current = quote_spanned! {version.span()=>
        const _: () = ::core::assert!(
            !#support::same_text(<#entity as #support::Entity>::VERSION, #version),
            #message
        );
    };
    Ok(quote! {
        #[doc = #docs]
        #[allow(unreachable_pub, private_interfaces)]
        pub struct #kept(
            /// The entity as the earlier code sees it.
            pub #entity,
        );

        impl #support::Entity for #kept {
            const NAME: &'static str = <#entity as #support::Entity>::NAME;
            const KIND: #support::Kind = <#entity as #support::Entity>::KIND;
            const DOCUMENTATION: ::core::option::Option<&'static str> = <#entity as #support::Entity>::DOCUMENTATION;
            const VERSION: &'static str = #version;
            const __LAYOUT: #support::StateLayout = <#entity as #support::Entity>::__LAYOUT;
            const __PROVIDED: &'static [#support::ProvidedField] = <#entity as #support::Entity>::__PROVIDED;

            fn options() -> #support::Options {
                <#entity as #support::Entity>::options()
            }

            fn __receiver(&mut self) -> &mut dyn ::core::any::Any {
                &mut self.0
            }

            fn load(fields: &#support::Fields) -> ::core::result::Result<Self, #support::StateError> {
                <#entity as #support::Entity>::load(fields).map(Self)
            }

            fn save(&self) -> ::core::result::Result<#support::Fields, #support::StateError> {
                <#entity as #support::Entity>::save(&self.0)
            }
        }

        #current
        #implementation

        impl #support::KeptHandlers for #kept {
            const TAKES_UNVERSIONED: bool = #takes_unversioned;

            fn __wrap(current: ::std::boxed::Box<dyn ::core::any::Any>) -> ::core::option::Option<Self> {
                current.downcast::<#entity>().ok().map(|current| Self(*current))
            }
        }
    })
}
