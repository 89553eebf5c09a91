//! Turns an `async fn` into a function that returns a boxed future.

use proc_macro2::TokenStream;
use quote::quote;
use syn::visit_mut::{self, VisitMut};
use syn::{ItemFn, Receiver, ReceiverKind, ReturnType, TypeReference, parse_quote};

/// Gives all borrowed arguments the lifetime of the future.
struct CallLifetime;

impl VisitMut for CallLifetime {
    fn visit_receiver_mut(&mut self, receiver: &mut Receiver) {
        if let ReceiverKind::Reference(_, lifetime, _) = &mut receiver.kind {
            lifetime.get_or_insert_with(|| parse_quote!('call));
        }
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        reference.lifetime.get_or_insert_with(|| parse_quote!('call));
        visit_mut::visit_type_reference_mut(self, reference);
    }
}

pub(crate) fn expand(ItemFn { attrs, vis, mut sig, block, .. }: ItemFn) -> TokenStream {
    CallLifetime.visit_signature_mut(&mut sig);
    sig.generics.params.insert(0, parse_quote!('call));
    let output = match &sig.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => quote!(#output),
    };
    sig.output = parse_quote!(-> ::futures_util::future::BoxFuture<'call, #output>);
    let asyncness = sig.asyncness.take();
    quote!(#(#attrs)* #vis #sig { Box::pin(#asyncness move #block) })
}
