//! Refuses calls of a method that needs `#[abide::helper]`: one that cannot commit, or one that clients can call too.

use std::collections::BTreeMap;

use quote::ToTokens as _;
use syn::{Error, Ident, ImplItem, ImplItemFn, ItemImpl, Signature};

use super::source::{FileItems, FileMethod, Source, words};
use super::survey::{OwnCall, Survey};
use crate::signature::{self, Context};

/// The reason why a handler or a helper must not pass its context to a method.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// It is a plain `async fn` with `&mut self`.
    CannotCommit,
    /// It is a handler, although no attribute says so.
    IsPublic,
}

/// The kind of the `impl` block that has a method.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BlockKind {
    Plain,
    Handlers,
    /// The handlers of an earlier version.
    Kept,
}

/// Finds the methods of the type whose code is checked.
pub(super) struct OwnMethods<'a> {
    source: &'a Source,
    /// The methods of the `#[handlers]` block that is being expanded.
    in_block: BTreeMap<String, Option<Fault>>,
}

impl<'a> OwnMethods<'a> {
    pub(super) fn of_file(source: &'a Source) -> Self {
        Self { source, in_block: BTreeMap::new() }
    }

    pub(super) fn of_block(source: &'a Source, block: &ItemImpl, is_kept: bool) -> Self {
        let kind = if is_kept { BlockKind::Kept } else { BlockKind::Handlers };
        let entry = |item: &ImplItem| match item {
            ImplItem::Fn(method) => Some((method.sig.ident.to_string(), fault_of(method, kind))),
            _ => None,
        };
        Self { source, in_block: block.items.iter().filter_map(entry).collect() }
    }

    fn fault(&self, name: &str) -> Option<Fault> {
        let fault = self.in_block.get(name).copied().unwrap_or_else(|| self.fault_in_files(name))?;
        (fault != Fault::IsPublic || !self.is_private_type()).then_some(fault)
    }

    /// Searches the module, then its file, then the neighbouring files. Types and methods may have namesakes, so all
    /// matches in the nearest of these must agree.
    fn fault_in_files(&self, name: &str) -> Option<Fault> {
        let file = self.source.items();
        let owner = file.owner.as_ref()?;
        let faults_in = |file: &FileItems, module: Option<usize>| -> Vec<_> {
            let methods = file.methods.iter().filter(|method| method.owner == *owner && method.name == name);
            methods.filter(|method| module.is_none_or(|module| method.module == module)).map(fault_in_file).collect()
        };

        let mut faults = faults_in(file, Some(file.scopes.module_of(file.here)));
        if faults.is_empty() {
            faults = faults_in(file, None);
        }
        if faults.is_empty() {
            faults = self.source.neighbours_with(name).iter().flat_map(|file| faults_in(file, None)).collect();
        }
        let first = *faults.first()?;
        first.filter(|_| faults.iter().all(|fault| *fault == first))
    }

    fn is_owner(&self, name: &Ident) -> bool {
        self.source.items().owner.as_ref().is_some_and(|owner| name == owner)
    }

    fn is_private_type(&self) -> bool {
        let file = self.source.items();
        let module = file.scopes.module_of(file.here);
        file.owner.as_ref().is_some_and(|owner| file.private_types.contains(&(module, owner.clone())))
    }
}

fn fault_in_file(method: &FileMethod) -> Option<Fault> {
    let kind = match &method.handlers_attribute {
        None => BlockKind::Plain,
        Some(words) if words.iter().any(|word| word == "version") => BlockKind::Kept,
        Some(_) => BlockKind::Handlers,
    };
    fault_of(&method.parse()?, kind)
}

fn fault_of(method: &ImplItemFn, block: BlockKind) -> Option<Fault> {
    // The words also cover `cfg_attr`.
    let attributes = method.attrs.iter().filter(|attribute| !attribute.path().is_ident("doc"));
    let mut words = attributes.flat_map(|attribute| words(attribute.meta.to_token_stream()));
    if words.any(|word| matches!(word.as_str(), "helper" | "handler" | "unchecked")) {
        return None;
    }
    match block {
        BlockKind::Plain => {
            let can_wait = method.sig.asyncness.is_some() && takes_flow(&method.sig);
            (can_wait && takes_mutable_self(&method.sig)).then_some(Fault::CannotCommit)
        }
        // An invalid handler has an error of its own.
        BlockKind::Handlers => matches!(signature::read(method, false), Ok(Some(_))).then_some(Fault::IsPublic),
        BlockKind::Kept => None,
    }
}

pub(super) fn takes_flow(signature: &Signature) -> bool {
    let types = signature.inputs.iter().filter_map(signature::typed).map(|input| &*input.ty);
    types.filter(|ty| signature::is_reference(ty)).any(|ty| matches!(signature::context(ty), Some((Context::Flow, ..))))
}

fn takes_mutable_self(signature: &Signature) -> bool {
    signature.receiver().and_then(signature::borrows_mutably) == Some(true)
}

pub(super) fn check(survey: &Survey, own: &OwnMethods<'_>, caller: &Signature) -> Vec<Error> {
    let refusal = |OwnCall { method, position, .. }: &OwnCall| {
        let message = match own.fault(&method.to_string())? {
            // A helper would not commit inside a step either.
            Fault::CannotCommit if position.bodies.iter().any(|&body| survey.values.is_step(body)) => return None,
            Fault::CannotCommit => format!(
                "`{method}` cannot commit `self` while it waits, not even with `cx.save()`: mark it with \
                 `#[abide::helper]`, and let it take `cx: &Flow`\n\
                 to allow this call, mark the statement or the method with `#[abide::unchecked]`"
            ),
            Fault::IsPublic => format!(
                "clients can call `{method}` directly, and skip `{}`: mark `{method}` with `#[abide::helper]`\n\
                 if clients may call it, mark it with `#[handler]`; `#[abide::unchecked]` allows only this call",
                caller.ident
            ),
        };
        Some(Error::new(method.span(), message))
    };
    let is_other_method =
        |call: &&OwnCall| call.method != caller.ident && call.owner.as_ref().is_none_or(|owner| own.is_owner(owner));
    survey.own_calls.iter().filter(is_other_method).filter_map(refusal).collect()
}
