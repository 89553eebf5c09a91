//! Generates the implementation of `Handlers`: a descriptor and a `match` arm for each method.

use proc_macro2::{Ident, TokenStream};
use quote::{quote, quote_spanned};
use syn::ext::IdentExt as _;
use syn::spanned::Spanned as _;
use syn::{Error, ImplItemFn, LitStr, Result, parse_quote};

use crate::names::Names;
use crate::options::{self, HandlerArgs, documentation};
use crate::signature::{self, Argument, Returns, Shape, Signature};
use crate::{awaits, outline, stream};

/// A method that is a handler.
pub(crate) struct HandlerMethod {
    pub(crate) entity: Ident,
    pub(crate) ident: Ident,
    /// The stored name, which is the first one of a renamed handler.
    pub(crate) name: LitStr,
    pub(crate) docs: String,
    pub(crate) options: HandlerArgs,
    pub(crate) signature: Signature,
    /// Whether it returns `&Log<T>`.
    is_stream: bool,
    /// Whether its block calls it like a helper. This changes only the text of errors.
    may_be_helper: bool,
    /// Whether its code cannot read the request's headers.
    is_headerless: bool,
    /// The predicates of its `#[cfg]` attributes.
    pub(crate) conditions: Vec<TokenStream>,
    pub(crate) context_calls: Vec<outline::ContextCall>,
}

impl HandlerMethod {
    /// Parses `method` if it is a handler, and rewrites the body of a flow.
    pub(crate) fn read(
        entity: &Ident,
        method: &mut ImplItemFn,
        may_be_helper: bool,
        is_headerless: bool,
    ) -> Result<Option<Self>> {
        let options = HandlerArgs::take(&mut method.attrs)?;
        let Some(mut signature) = signature::read(method, options.is_some())? else { return Ok(None) };
        let is_stream = stream::rewrite(&mut signature)?;
        let context_calls = outline::context_calls(method);
        if signature.shape == Shape::ExclusiveFlow {
            awaits::rewrite(&mut method.block, &awaits::BodyOwner::Handler);
        } else if signature.is_flow() {
            awaits::rewrite(&mut method.block, &awaits::BodyOwner::StatelessHandler);
        }
        if signature.is_flow() {
            crate::hash_order::rewrite(&mut method.block);
            // A flow is `async` by definition, also when it does not wait.
            method.attrs.push(parse_quote!(#[allow(clippy::unused_async)]));
        }
        let mut options = options.unwrap_or_default();
        if let (Some(option), false) = (&options.run.flow_option, signature.is_flow()) {
            let message = format!("`{option}` applies only to flows, and this handler is a turn");
            return Err(Error::new(option.span(), message));
        }
        let ident = method.sig.ident.clone();
        if let Some(message) = options.anonymous_conflict(signature.shape) {
            return Err(Error::new(ident.span(), message));
        }
        options.presence.check(signature.shape, is_stream, options.run.has("anonymous"))?;
        let name = options.name.clone().unwrap_or_else(|| LitStr::new(&ident.unraw().to_string(), ident.span()));
        let Names { stored: name, later } = Names::new(&options.was, name)?;
        options.run.later_names = later;
        let docs = documentation(&method.attrs);
        let conditions = options::conditions(&method.attrs);
        Ok(Some(Self {
            entity: entity.clone(),
            ident,
            name,
            docs,
            options,
            signature,
            is_stream,
            may_be_helper,
            is_headerless,
            conditions,
            context_calls,
        }))
    }

    /// Returns the names under which the handler is registered. Earlier releases registered `fn r#type` as `r#type`,
    /// and stored invocations may still use that name.
    fn names(&self) -> impl Iterator<Item = LitStr> {
        let spelled = self.ident.to_string();
        let is_raw = self.options.name.is_none() && self.options.was.is_empty() && spelled != self.name.value();
        std::iter::once(self.name.clone()).chain(is_raw.then(|| LitStr::new(&spelled, self.ident.span())))
    }

    /// Returns a name that both handlers have.
    pub(crate) fn shared_name(&self, other: &Self) -> Option<String> {
        let all = |handler: &Self| [&[handler.name.value()], &handler.options.run.later_names[..]].concat();
        let others = all(other);
        all(self).into_iter().find(|name| others.contains(name))
    }

    fn descriptor(&self, name: &LitStr) -> TokenStream {
        let support = quote!(::abide::__private::macro_support);
        let (access, form) = match self.signature.shape {
            Shape::ExclusiveTurn => (quote!(Exclusive), quote!(Turn)),
            Shape::SharedTurn | Shape::ServiceTurn => (quote!(Shared), quote!(Turn)),
            Shape::ExclusiveFlow => (quote!(Exclusive), quote!(Flow)),
            Shape::SharedFlow => (quote!(Shared), quote!(Flow)),
        };
        let entity = &self.entity;
        let access = if self.is_run() {
            quote!(#support::access_of_run(<#entity as #support::Entity>::KIND))
        } else {
            quote!(#support::Access::#access)
        };
        let conditions = &self.conditions;
        let docs = &self.docs;
        let public = if self.options.private { quote!(false) } else { quote!(<#entity as #support::Entity>::PUBLIC) };
        let options = self.options.run.expression();
        let options = if self.is_stream { quote!(#support::as_stream(#options)) } else { options };
        let options = self.options.presence.add_to(options);
        let (input, output) = self.payloads();
        quote! {
            #(#[cfg(#conditions)])*
            #support::HandlerDescriptor {
                name: #name.into(),
                access: #access,
                form: #support::Form::#form,
                options: #options,
                public: #public,
                input: #input,
                output: #output,
                documentation: #support::documentation(#docs),
            }
        }
    }

    /// Generates the input and output payloads. The reference lets method resolution detect whether a type has a
    /// schema.
    fn payloads(&self) -> (TokenStream, TokenStream) {
        let support = quote!(::abide::__private::macro_support);
        let nothing = quote!(#support::Payload::Nothing);
        let input = match &self.signature.argument {
            None => nothing.clone(),
            Some(Argument { ty, .. }) => quote!((&#support::PayloadOf::<#ty>::new()).taken()),
        };
        let output = match &self.signature.returns {
            Returns::Plain(None) => nothing,
            Returns::Plain(Some(ty)) => quote!((&#support::PayloadOf::<#ty>::new()).answered()),
            Returns::Fallible { parts: Some(parts), .. } => {
                let value = &parts.0;
                quote!((&#support::PayloadOf::<#value>::new()).answered())
            }
            Returns::Fallible { whole, parts: None } => {
                quote!((&#support::PayloadOf::<<#whole as #support::Fallible>::Value>::new()).answered())
            }
        };
        (input, output)
    }

    /// Returns whether the handler has the name and signature of a workflow's `run`. In an object, such a handler is
    /// ordinary.
    fn is_run(&self) -> bool {
        self.signature.shape == Shape::ExclusiveFlow && self.name.value() == RUN
    }

    /// Generates a trait bound whose diagnostic explains a shape that does not fit the entity. A block that
    /// `has_run` probably belongs to a workflow.
    fn requirement(&self, has_run: bool) -> TokenStream {
        let entity = Ident::new(&self.entity.to_string(), self.signature.context);
        let span = self.signature.context;
        match self.signature.shape {
            Shape::ExclusiveFlow if self.is_run() => {
                quote_spanned!(span=> ::abide::__private::macro_support::requires_keyed::<#entity>();)
            }
            Shape::SharedTurn => {
                quote_spanned!(span=> ::abide::__private::macro_support::requires_keyed::<#entity>();)
            }
            Shape::ExclusiveTurn | Shape::ExclusiveFlow if has_run => {
                quote_spanned!(span=> ::abide::__private::macro_support::requires_several_writers::<#entity>();)
            }
            Shape::ServiceTurn if self.may_be_helper => {
                quote_spanned!(span=> ::abide::__private::macro_support::requires_service_or_helper::<#entity>();)
            }
            Shape::ExclusiveTurn | Shape::ExclusiveFlow => {
                quote_spanned!(span=> ::abide::__private::macro_support::requires_object::<#entity>();)
            }
            Shape::ServiceTurn => {
                quote_spanned!(span=> ::abide::__private::macro_support::requires_service::<#entity>();)
            }
            Shape::SharedFlow => quote!(),
        }
    }

    /// Generates a trait bound whose diagnostic explains a helper with an argument that cannot be sent.
    fn helper_argument(&self) -> Option<TokenStream> {
        let Argument { ty, .. } = self.signature.argument.as_ref().filter(|_| self.may_be_helper)?;
        Some(quote!(::abide::__private::macro_support::requires_argument_or_helper::<#ty>();))
    }

    /// Generates a check that a plain return type is not an alias of `Result`. Its errors would count as successes and
    /// keep their changes.
    fn plain_answer(&self) -> TokenStream {
        let Returns::Plain(Some(ty)) = &self.signature.returns else { return quote!() };
        let name = quote!(#ty).to_string().replace(' ', "");
        let message = format!(
            "`{name}` is a `Result`: write `Result<T, E>` here, or give the alias a name that ends with `Result`"
        );
        let check = quote! {
            #[allow(unused_imports)]
            use ::abide::__private::macro_support::NoResult as _;
            ::core::assert!(!::abide::__private::macro_support::IsResult::<#ty>::YES, #message);
        };
        // `cargo check` evaluates only constant items, but only an inline constant can use `Self`.
        if name.contains("Self") {
            return quote_spanned!(ty.span()=> const { #check });
        }
        quote_spanned!(ty.span()=> const _: () = { #check };)
    }

    /// Generates the statement that decodes `input` into `argument`, or checks that there is none.
    fn read_argument(&self) -> TokenStream {
        let support = quote!(::abide::__private::macro_support);
        let name = &self.name;
        let Some(Argument { ty, .. }) = &self.signature.argument else {
            return quote!(#support::no_argument(#name, &input)?;);
        };
        // A local must not take the span of `ty`, which may come from the caller of a `macro_rules`.
        let input = quote!(input);
        let read = quote_spanned!(ty.span()=> #support::argument::<#ty>(#name, &#input)?);
        quote!(let argument = #read;)
    }

    /// Generates the `match` arm that calls the method on `receiver`.
    fn arm(&self, pattern: &TokenStream, receiver: &TokenStream) -> TokenStream {
        let support = quote!(::abide::__private::macro_support);
        let Self { entity, ident, name, conditions, .. } = self;
        if self.is_stream {
            let answered = stream::answer(name, &self.signature.returns, &quote!(#entity::#ident(&#receiver, cx)));
            return quote!(#(#[cfg(#conditions)])* #pattern => { #answered });
        }
        let replayed = self.signature.argument.as_ref().filter(|_| self.signature.is_flow());
        let mut read = replayed.map(|argument| outline::add_defaults(&argument.ty)).unwrap_or_default();
        read.extend(self.read_argument());
        let pass = self.signature.argument.is_some().then(|| quote!(, argument));
        let wait = self.signature.is_flow().then(|| quote!(.await));
        let mutable = matches!(self.signature.shape, Shape::ExclusiveTurn | Shape::ExclusiveFlow).then(|| quote!(mut));
        // A method call could resolve to a trait method, such as `Handlers::turn` or `Into::into`.
        let called = quote!(#entity::#ident(&#mutable #receiver, cx #pass)#wait);
        let answered = match &self.signature.returns {
            Returns::Plain(None) => quote!(#support::answer(#name, #called, ::core::option::Option::None)),
            Returns::Plain(Some(ty)) => {
                let variants = outline::result_check(ty);
                quote_spanned!(ty.span()=> #support::answer(#name, #called, #variants))
            }
            Returns::Fallible { parts: Some(parts), .. } => {
                let (value, error) = &**parts;
                let check = quote_spanned!(error.span()=> #support::failure_of::<#error>);
                let variants = outline::result_check(value);
                quote_spanned!(value.span()=> #support::answer_result(#name, #called, #check, #variants))
            }
            Returns::Fallible { whole, parts: None } => {
                let check =
                    quote_spanned!(whole.span()=> #support::failure_of::<<#whole as #support::Fallible>::Error>);
                let variants = outline::result_check(&quote!(<#whole as #support::Fallible>::Value));
                quote_spanned!(whole.span()=> #support::answer_result(#name, #called, #check, #variants))
            }
        };
        quote!(#(#[cfg(#conditions)])* #pattern => { #read #answered })
    }
}

/// Name of the handler that a workflow executes once per key.
const RUN: &str = "run";

/// Generates a check that fails to compile for a workflow without a valid `run`. This macro cannot see the struct's
/// attribute, so the check reads `Entity::KIND` in a constant.
pub(crate) fn check_run(entity: &Ident, handlers: &[HandlerMethod]) -> TokenStream {
    if handlers.iter().any(HandlerMethod::is_run) {
        return quote!();
    }
    let support = quote!(::abide::__private::macro_support);
    let misshaped = handlers.iter().find(|handler| handler.name.value() == RUN);
    let span = misshaped.map_or(entity.span(), |handler| handler.ident.span());
    let what = if misshaped.is_some() { "`run` has the wrong signature" } else { "there is no `run`" };
    let message = format!(
        "`{entity}` is a workflow, and {what}: declare it as \
         `async fn run(&mut self, cx: &mut Flow, …)`"
    );
    let entity = Ident::new(&entity.to_string(), span);
    quote_spanned! {span=>
        const _: () = ::core::assert!(
            !::core::matches!(<#entity as #support::Entity>::KIND, #support::Kind::Workflow),
            #message
        );
    }
}

/// The implementation of `Handlers` for `entity`, whose methods are called on `receiver`.
pub(crate) fn implementation(entity: &Ident, receiver: &TokenStream, handlers: &[HandlerMethod]) -> TokenStream {
    let support = quote!(::abide::__private::macro_support);
    let named: Vec<_> = handlers.iter().flat_map(|handler| handler.names().map(move |name| (handler, name))).collect();
    let descriptors = named.iter().map(|(handler, name)| handler.descriptor(name));
    let has_run = handlers.iter().any(HandlerMethod::is_run);
    let requirements = handlers.iter().map(|handler| {
        let conditions = &handler.conditions;
        let requirement = handler.requirement(has_run);
        let argument = handler.helper_argument();
        let answer = handler.plain_answer();
        let presence = handler.options.presence.requirement(&handler.entity);
        quote!(#(#[cfg(#conditions)])* { #requirement #argument #answer #presence })
    });
    let arms = |shapes: &[Shape]| -> Vec<TokenStream> {
        let numbered = named.iter().enumerate().filter(|(_, (handler, _))| shapes.contains(&handler.signature.shape));
        numbered.map(|(index, (handler, _))| handler.arm(&number_pattern(&named[..index]), receiver)).collect()
    };
    let turns = arms(&[Shape::ExclusiveTurn, Shape::ServiceTurn]);
    let reads = arms(&[Shape::SharedTurn]);
    let flows = arms(&[Shape::ExclusiveFlow, Shape::SharedFlow]);
    let checks = named.iter().enumerate().map(|(index, (handler, _))| {
        let conditions = &handler.conditions;
        let pattern = number_pattern(&named[..index]);
        let read = handler.read_argument();
        let compare = handler.signature.argument.as_ref().map(|argument| outline::compare_argument(&argument.ty));
        quote!(#(#[cfg(#conditions)])* #pattern => { #read #compare })
    });
    let header_reads = named.iter().map(|(handler, _)| {
        let conditions = &handler.conditions;
        let may_read = !handler.is_headerless;
        quote!(#(#[cfg(#conditions)])* #may_read)
    });
    let authorize = authorize_method(&named);
    let outline = outline::method(entity, &named);
    let turn = (!turns.is_empty()).then(|| {
        quote! {
            fn turn(&mut self, handler: usize, cx: &mut #support::Turn, input: #support::Bytes) -> #support::HandlerResult {
                match handler { #(#turns)* _ => #support::misdirected::<Self>(handler) }
            }
        }
    });
    let read = (!reads.is_empty()).then(|| {
        quote! {
            fn read(&self, handler: usize, cx: &#support::Read, input: #support::Bytes) -> #support::HandlerResult {
                match handler { #(#reads)* _ => #support::misdirected::<Self>(handler) }
            }
        }
    });
    let flow = (!flows.is_empty()).then(|| {
        quote! {
            fn flow<'a>(
                &'a mut self,
                handler: usize,
                cx: &'a mut #support::Flow,
                input: #support::Bytes,
            ) -> #support::LocalFuture<'a> {
                ::std::boxed::Box::pin(async move {
                    match handler { #(#flows)* _ => #support::misdirected::<Self>(handler) }
                })
            }
        }
    });
    quote! {
        #[allow(clippy::needless_update, clippy::needless_borrow, clippy::borrow_deref_ref)]
        impl #support::Handlers for #entity {
            fn handlers() -> ::std::vec::Vec<#support::HandlerDescriptor> {
                #[allow(unused_imports)]
                use #support::{WithSchema as _, WithoutSchema as _};
                #(#requirements)*
                ::std::vec![#(#descriptors),*]
            }

            #[allow(unused_variables, clippy::single_match, clippy::match_single_binding, clippy::match_same_arms)]
            fn __check_argument(handler: usize, input: #support::Bytes) -> ::core::result::Result<(), #support::Failure> {
                match handler { #(#checks)* _ => {} }
                ::core::result::Result::Ok(())
            }

            fn __may_read_headers(__handler: usize) -> bool {
                <[bool]>::get(&[#(#header_reads),*], __handler).is_none_or(|__may_read| *__may_read)
            }

            #authorize
            #outline
            #turn
            #read
            #flow
        }
    }
}

/// Generates the method that runs the handlers' own `authorize` functions, if there are any.
fn authorize_method(named: &[(&HandlerMethod, LitStr)]) -> Option<TokenStream> {
    let support = quote!(::abide::__private::macro_support);
    let arms = named.iter().enumerate().filter_map(|(index, (handler, _))| {
        let call = handler.options.run.authorize_call()?;
        let conditions = &handler.conditions;
        let pattern = number_pattern(&named[..index]);
        Some(quote!(#(#[cfg(#conditions)])* #pattern => ::core::option::Option::Some(#call),))
    });
    let arms: Vec<_> = arms.collect();
    (!arms.is_empty()).then(|| {
        quote! {
            #[allow(clippy::match_single_binding, clippy::match_same_arms)]
            fn __authorize_handler(
                &self,
                __handler: usize,
                __request: &#support::AccessRequest<'_>,
            ) -> ::core::option::Option<bool> {
                match __handler { #(#arms)* _ => ::core::option::Option::None }
            }
        }
    })
}

/// Returns the pattern for the number of the handler after `earlier`. Handlers that `#[cfg]` removes have no number.
fn number_pattern(earlier: &[(&HandlerMethod, LitStr)]) -> TokenStream {
    let index = earlier.len();
    let conditional =
        earlier.iter().map(|(handler, _)| &handler.conditions).filter(|conditions| !conditions.is_empty());
    let removed: Vec<_> = conditional.map(|all| quote!(usize::from(!::core::cfg!(all(#(#all),*))))).collect();
    if removed.is_empty() { quote!(#index) } else { quote!(number if number == #index #(- #removed)*) }
}
