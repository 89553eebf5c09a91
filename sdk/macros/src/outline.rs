//! Generates `Handlers::__outline`, which describes the arguments and operations of handlers for the check before a
//! deploy.

use proc_macro2::{Delimiter, Ident, TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::{FnArg, ImplItemFn, LitStr, Pat};

use crate::dispatch::HandlerMethod;

/// Methods of `Flow` that add nothing to a journal.
const UNJOURNALED: &[&str] = &[
    "key",
    "key_str",
    "id",
    "caller",
    "headers",
    "random",
    "random_u128",
    "join",
    "join_all",
    "race",
    "select_all",
    "delete",
    "erase",
    "erase_key",
    "erase_prefix",
];
/// Methods of `Flow` whose first argument names the operation.
const NAMED: &[&str] = &["run", "run_streaming", "changed", "signal", "promise"];

/// A call of a context method.
pub(crate) struct ContextCall {
    method: String,
    /// The name of the step, gate, signal or promise. Empty unless it is a literal.
    name: String,
}

/// Returns the calls on the context in the text of `method`, in order. Calls in other functions are not visible.
pub(crate) fn context_calls(method: &ImplItemFn) -> Vec<ContextCall> {
    let mut calls = Vec::new();
    if let Some(FnArg::Typed(parameter)) = method.sig.inputs.iter().nth(1)
        && let Pat::Ident(context) = &*parameter.pat
    {
        // Tokens also cover the arguments of macros such as `join!`.
        collect(method.block.to_token_stream(), &context.ident, &mut calls);
    }
    calls
}

fn collect(tokens: TokenStream, context: &Ident, calls: &mut Vec<ContextCall>) {
    let tokens: Vec<_> = tokens.into_iter().collect();
    for start in 0..tokens.len() {
        match &tokens[start..] {
            [TokenTree::Group(group), ..] => collect(group.stream(), context, calls),
            [TokenTree::Ident(receiver), TokenTree::Punct(dot), TokenTree::Ident(method), rest @ ..]
                if receiver == context && dot.as_char() == '.' =>
            {
                // Both write the same journal entry, so a deploy may replace one with the other.
                let method = if method == "run_blocking" { "run".to_owned() } else { method.to_string() };
                let name = NAMED.contains(&method.as_str()).then(|| literal_argument(rest)).flatten();
                if !UNJOURNALED.contains(&method.as_str()) {
                    calls.push(ContextCall { method, name: name.unwrap_or_default() });
                }
            }
            _ => {}
        }
    }
}

/// Returns the first argument of the call whose type parameters or arguments begin `tokens`, if it is a string literal.
fn literal_argument(tokens: &[TokenTree]) -> Option<String> {
    // A type parameter such as `()` has parentheses too.
    let mut open_angles = 0;
    let arguments = tokens.iter().find_map(|token| {
        match token {
            TokenTree::Punct(punct) if punct.as_char() == '<' => open_angles += 1,
            TokenTree::Punct(punct) if punct.as_char() == '>' => open_angles -= 1,
            TokenTree::Group(group) if group.delimiter() == Delimiter::Parenthesis && open_angles == 0 => {
                return Some(group.stream());
            }
            _ => {}
        }
        None
    })?;
    let first = arguments.into_iter().next()?;
    syn::parse2::<LitStr>(first.into()).ok().map(|literal| literal.value())
}

/// Generates the statement that reports the losses of `input`. The argument of a kept flow may lack `Serialize`.
pub(crate) fn compare_argument(ty: &syn::Type) -> TokenStream {
    let support = quote!(::abide::__private::macro_support);
    quote!({
        #[allow(unused_imports)]
        use #support::{NotRecodable as _, Recodable as _};
        (&#support::TypeOf::<#ty>(::core::marker::PhantomData)).report_losses(&input);
    })
}

/// Generates the statement that adds the random defaults of `ty` to the `input` of a flow.
pub(crate) fn add_defaults(ty: &syn::Type) -> TokenStream {
    let support = quote!(::abide::__private::macro_support);
    quote! {
        let input = {
            #[allow(unused_imports)]
            use #support::{NotRecodable as _, Recodable as _};
            (&#support::TypeOf::<#ty>(::core::marker::PhantomData)).with_defaults(input)
        };
    }
}

/// Generates the expression that gives the check of an argument the `Debug` of `ty`.
pub(crate) fn as_debug(ty: &impl ToTokens) -> TokenStream {
    let support = quote!(::abide::__private::macro_support);
    quote!({
        #[allow(unused_imports)]
        use #support::{Unchecked as _, WithDebug as _};
        (&#support::TypeOf::<#ty>(::core::marker::PhantomData)).as_debug()
    })
}

/// Generates the expression for the check of a result of the type `ty`.
pub(crate) fn result_check(ty: &impl ToTokens) -> TokenStream {
    let support = quote!(::abide::__private::macro_support);
    quote!({
        #[allow(unused_imports)]
        use #support::{Unchecked as _, WithCheck as _, WithDebug as _};
        let __type = &#support::TypeOf::<#ty>(::core::marker::PhantomData);
        __type.result_check(__type.as_debug())
    })
}

/// Generates the method for `entity`. `named` pairs each handler with a name under which it is registered.
pub(crate) fn method(entity: &Ident, named: &[(&HandlerMethod, LitStr)]) -> TokenStream {
    let support = quote!(::abide::__private::macro_support);
    let value_type = |ty: TokenStream| quote!((&#support::TypeOf::<#ty>(::core::marker::PhantomData)).value_type());
    let handlers = named.iter().map(|(handler, name)| {
        let conditions = &handler.conditions;
        let argument = match &handler.signature.argument {
            Some(argument) => value_type(argument.ty.to_token_stream()),
            None => quote!(::core::option::Option::None),
        };
        let calls = handler.context_calls.iter().filter(|_| handler.signature.is_flow());
        let operations = calls.map(|ContextCall { method, name }| quote!((#method, #name)));
        quote! {
            #(#[cfg(#conditions)])*
            #support::HandlerOutline { name: #name, argument: #argument, operations: &[#(#operations),*] }
        }
    });
    let state = value_type(quote!(#entity));
    quote! {
        fn __outline() -> ::core::option::Option<#support::ServiceOutline> {
            #[allow(unused_imports)]
            use #support::{Decodable as _, NotDecodable as _};
            ::core::option::Option::Some(#support::ServiceOutline { state: #state, handlers: ::std::vec![#(#handlers),*] })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocking_step_has_the_outline_of_a_plain_one() {
        let method: ImplItemFn = syn::parse_quote! {
            async fn print(&self, cx: &mut Flow) {
                cx.run_blocking("render", render).await;
            }
        };
        let ContextCall { method, name } = &context_calls(&method)[0];
        assert_eq!([method, name], ["run", "render"]);
    }

    #[test]
    fn queries_are_operations() {
        let method: ImplItemFn = syn::parse_quote! {
            async fn report(&self, cx: &mut Flow) {
                cx.join(cx.find(Order::by_status()), cx.count(Order::by_status())).await;
                cx.keys::<Order>(None).await;
            }
        };
        let methods: Vec<_> = context_calls(&method).into_iter().map(|call| call.method).collect();
        assert_eq!(methods, ["find", "count", "keys"]);
    }

    #[test]
    fn deletions_and_erasures_are_not_operations() {
        let method: ImplItemFn = syn::parse_quote! {
            async fn close(&mut self, cx: &mut Flow) {
                cx.delete();
                cx.erase();
                cx.erase_key::<Ticket>("a");
                cx.erase_prefix::<Ticket>("a.");
                cx.sleep(HOUR).await;
            }
        };
        let methods: Vec<_> = context_calls(&method).into_iter().map(|call| call.method).collect();
        assert_eq!(methods, ["sleep"]);
    }
}
