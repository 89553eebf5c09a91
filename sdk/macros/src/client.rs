//! Generates the typed client of an entity.

use proc_macro2::{Ident, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::spanned::Spanned as _;

use crate::dispatch::HandlerMethod;
use crate::signature::{Returns, Shape};

pub(crate) fn expand(entity: &Ident, handlers: &[HandlerMethod]) -> TokenStream {
    let support = quote!(::abide::__private::macro_support);
    let client = format_ident!("{entity}Client", span = entity.span());
    // The type parameter must not hide a user type.
    let caller = if entity == "C" || handlers.iter().any(mentions_c) { quote!(__C) } else { quote!(C) };
    let methods = handlers.iter().map(|handler| method(handler, &caller));
    let docs = format!("Client of [`{entity}`]: a method per handler. Each gives a request, to be sent or awaited.");
    quote! {
        #[doc = #docs]
        #[allow(dead_code, unreachable_pub)]
        #[derive(Clone)]
        pub struct #client<C> {
            caller: C,
            key: ::core::option::Option<::std::string::String>,
        }

        #[allow(dead_code, unreachable_pub, private_interfaces, private_bounds, clippy::needless_pass_by_value)]
        impl<#caller: #support::Caller> #client<#caller> {
            #(#methods)*
        }

        impl #support::Callable for #entity {
            type Client<C: #support::Caller> = #client<C>;

            fn client<C: #support::Caller>(
                caller: C,
                key: ::core::option::Option<::std::string::String>,
            ) -> Self::Client<C> {
                #client { caller, key }
            }
        }
    }
}

fn mentions_c(handler: &HandlerMethod) -> bool {
    let argument = handler.signature.argument.as_ref().map(|argument| &argument.ty);
    let result = match &handler.signature.returns {
        Returns::Plain(ty) => ty.as_ref(),
        Returns::Fallible { whole, .. } => Some(whole),
    };
    let presence = &handler.options.presence.value;
    quote!(#argument, #result, #presence).to_string().split(|c: char| !c.is_alphanumeric()).any(|word| word == "C")
}

fn method(handler: &HandlerMethod, caller: &TokenStream) -> TokenStream {
    let support = quote!(::abide::__private::macro_support);
    let HandlerMethod { ident, name, docs, entity, signature, conditions, .. } = handler;
    // No local variables: they could shadow the parameter.
    let request = quote! {
        #support::typed_request(
            ::core::clone::Clone::clone(&self.caller),
            ::core::clone::Clone::clone(&self.key),
            &#support::TypedHandler {
                service: <#entity as #support::Entity>::NAME,
                handler: #name,
            },
        )
    };
    let (parameter, request) = match &signature.argument {
        Some(argument) => {
            let parameter = &argument.name;
            let ty = &argument.ty;
            let debug = crate::outline::as_debug(ty);
            let request =
                quote_spanned!(ty.span()=> #support::with_argument::<#ty, _, _, _>(#request, &#parameter, #debug));
            (quote!(, #parameter: #ty), request)
        }
        None => (quote!(), request),
    };
    // `Into::into` would be chosen before a method with `&self`. Clients of the other shapes keep their released
    // signature.
    let by_value =
        (ident == "into" || ident == "try_into") && matches!(signature.shape, Shape::ServiceTurn | Shape::SharedFlow);
    let receiver = if by_value { quote!(self) } else { quote!(&self) };
    let (value, error) = match &signature.returns {
        Returns::Plain(None) => (quote!(()), quote!(#support::NoError)),
        Returns::Plain(Some(ty)) => (quote!(#ty), quote!(#support::NoError)),
        Returns::Fallible { parts: Some(parts), .. } => {
            let (value, error) = &**parts;
            (quote!(#value), quote!(#error))
        }
        Returns::Fallible { whole, parts: None } => {
            (quote!(<#whole as #support::Fallible>::Value), quote!(<#whole as #support::Fallible>::Error))
        }
    };
    let (request_type, request) = match &handler.options.presence.value {
        Some(presence) => (
            quote!(#support::PresenceRequest<#caller, #value, #error, #presence>),
            quote!(#support::presence_request(#request)),
        ),
        None => (quote!(#support::Request<#caller, #value, #error>), request),
    };
    let docs = if docs.is_empty() { format!("Requests `{name}`.", name = name.value()) } else { docs.clone() };
    quote! {
        #[doc = #docs]
        #(#[cfg(#conditions)])*
        pub fn #ident(#receiver #parameter) -> #request_type {
            #request
        }
    }
}
