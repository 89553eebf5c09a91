//! `#[handlers]`.

use proc_macro2::{Ident, TokenStream};
use quote::quote;
use syn::spanned::Spanned as _;
use syn::{Error, ImplItem, ImplItemFn, ItemImpl, PathArguments, Result, Type, parse_quote};

use crate::dispatch::{HandlerMethod, check_run, implementation};
use crate::helper::CalledMethods;
use crate::kept::KeptArgs;
use crate::namesakes::Namesakes;
use crate::{client, guards, header_reads, helper, kept, options, presence};

pub(crate) fn expand(options: TokenStream, item: TokenStream) -> Result<TokenStream> {
    let kept = kept_options(options)?;
    let mut item: ItemImpl = syn::parse2(item)
        .map_err(|error| Error::new(error.span(), "`#[handlers]` belongs on an `impl Type { … }` block"))?;
    let entity = entity(&item)?;
    let mut handlers: Vec<HandlerMethod> = Vec::new();
    let mut faults = Faults(None);
    let namesakes = Namesakes::of(&item);
    let called = CalledMethods::of(&item);
    let headerless = header_reads::headerless_methods(&item);
    let mut assertions = TokenStream::new();
    for fault in guards::check_block(&mut item, kept.is_some()) {
        faults.add(fault);
    }
    for method in item.items.iter_mut().filter_map(method).filter(|method| !helper::is_marked(method)) {
        let may_be_helper = called.may_be_helper(method);
        if let Some(assertion) = namesakes.plain_method(method, may_be_helper) {
            assertions.extend(assertion);
            continue;
        }
        let is_headerless = headerless.contains(&method.sig.ident.to_string());
        let read = match HandlerMethod::read(&entity, method, may_be_helper, is_headerless) {
            Err(reason) if may_be_helper => Err(helper::advice(method, &reason)),
            read => read,
        };
        match read.and_then(|handler| distinct(handler, &handlers, &mut assertions)) {
            Ok(handler) => handlers.extend(handler),
            Err(fault) => {
                faults.add(fault);
                leave_signature(method);
            }
        }
    }
    // A faulty turn is missing from `handlers`, and its own error is enough.
    if faults.0.is_none()
        && let Err(fault) = link_occupied(&mut handlers)
    {
        faults.add(fault);
    }
    // Generate the valid handlers despite errors. Otherwise the compiler would report missing handlers at every use of
    // the type.
    let generated = match kept {
        Some(kept) => kept::expand(&entity, &kept, &handlers).unwrap_or_else(|fault| {
            faults.add(fault);
            TokenStream::new()
        }),
        None => {
            let implementation = implementation(&entity, &quote!(*self), &handlers);
            let run = faults.0.is_none().then(|| check_run(&entity, &handlers));
            let client = client::expand(&entity, &handlers);
            quote!(#implementation #run #client)
        }
    };
    let faults = faults.0.map(Error::into_compile_error);
    Ok(quote!(#item #generated #assertions #faults))
}

/// Checks the turn that each `occupied` names, and records its stored name.
fn link_occupied(handlers: &mut [HandlerMethod]) -> Result<()> {
    for index in 0..handlers.len() {
        let Some(method) = &handlers[index].options.presence.occupied else { continue };

        let turn = handlers.iter().find(|handler| handler.ident == *method);
        let turn = turn.ok_or_else(|| presence::unknown_turn(method))?;
        presence::check_turn(method, &turn.signature, turn.options.private)?;

        let name = turn.name.clone();
        handlers[index].options.presence.occupied_name = Some(name);
    }
    Ok(())
}

/// Combines all errors of a block into one.
struct Faults(Option<Error>);

impl Faults {
    fn add(&mut self, fault: Error) {
        match &mut self.0 {
            Some(faults) => faults.combine(fault),
            None => self.0 = Some(fault),
        }
    }
}

/// Reduces an invalid handler to its signature, so that its callers still compile and its body causes no further
/// errors.
fn leave_signature(method: &mut ImplItemFn) {
    method.attrs.retain(|attribute| !attribute.path().is_ident("handler"));
    method.attrs.push(parse_quote!(#[allow(unused)]));
    method.block = parse_quote!({ ::core::unreachable!() });
}

/// Parses the options of `#[handlers(…)]`. A version marks the block as kept code.
fn kept_options(options: TokenStream) -> Result<Option<KeptArgs>> {
    let mut version = None;
    let mut unversioned = None;
    let parser = syn::meta::parser(|meta| {
        if meta.path.is_ident("version") {
            version = Some(options::version(&meta)?);
            return Ok(());
        }
        if meta.path.is_ident("unversioned") {
            unversioned = Some(meta.path.span());
            return Ok(());
        }
        Err(meta.error(
            "unknown option; use `version = 1` for code of an earlier version; handlers have options of \
             their own: `#[handler(…)]`",
        ))
    });
    syn::parse::Parser::parse2(parser, options)?;
    if let (None, Some(span)) = (&version, unversioned) {
        return Err(Error::new(span, "`unversioned` belongs on kept code: `#[handlers(version = 1, unversioned)]`"));
    }
    Ok(version.map(|version| KeptArgs { version, takes_unversioned: unversioned.is_some() }))
}

fn method(item: &mut ImplItem) -> Option<&mut ImplItemFn> {
    match item {
        ImplItem::Fn(method) => Some(method),
        _ => None,
    }
}

fn entity(item: &ItemImpl) -> Result<Ident> {
    if let Some((path, _)) = &item.trait_ {
        let message = "handlers are inherent methods: write `impl Type { … }` without a trait";
        return Err(Error::new(path.span(), message));
    }
    let Type::Path(path) = &*item.self_ty else {
        return Err(Error::new(
            item.self_ty.span(),
            "handlers are written for a struct with `#[object]` or `#[service]`",
        ));
    };
    let last = path.path.segments.last().filter(|last| matches!(last.arguments, PathArguments::None));
    match (path.path.get_ident(), last) {
        (Some(ident), Some(_)) if item.generics.params.is_empty() => Ok(ident.clone()),
        _ => Err(Error::new(path.span(), "name the struct alone, without path and generics: `impl Account { … }`")),
    }
}

/// Returns `handler`, unless one of `others` has its name. With `#[cfg]`, the compiler decides through `assertions`.
fn distinct(
    handler: Option<HandlerMethod>,
    others: &[HandlerMethod],
    assertions: &mut TokenStream,
) -> Result<Option<HandlerMethod>> {
    let Some(handler) = handler else { return Ok(None) };
    for other in others {
        let Some(name) = handler.shared_name(other) else { continue };
        let message = format!("there is another handler named `{name}`");
        let error = Error::new(handler.name.span(), message);
        let conditions: Vec<_> = handler.conditions.iter().chain(&other.conditions).collect();
        if conditions.is_empty() {
            return Err(error);
        }
        let error = error.into_compile_error();
        assertions.extend(quote!(#(#[cfg(#conditions)])* #error));
    }
    Ok(Some(handler))
}
