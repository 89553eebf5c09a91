//! Finds an `impl Default` next to a struct.
//!
//! An attribute receives only its own item, and a derived `Default` conflicts with a written one. So this module reads
//! the source file of the struct. The option `own_default` covers the cases that it cannot see.

use proc_macro2::Ident;
use syn::visit::{self, Visit};
use syn::{Attribute, Block, Item, ItemImpl, ItemMod, Stmt, Type};

use crate::options::conditions;

/// Marks the struct in the parsed copy of the file, which has no positions and may have other structs of the same name.
const MARKER: &str = "__AbideMarked";

/// Returns whether the module or block that defines the struct `name` also implements `Default` for it.
pub(crate) fn exists(name: &Ident) -> bool {
    let Some(file) = marked_source(name).and_then(|source| syn::parse_file(&source).ok()) else { return false };
    let mut search = DefaultSearch { name, found: false };
    search.check_scope(file.items.iter());
    search.visit_file(&file);
    search.found
}

fn marked_source(name: &Ident) -> Option<String> {
    let span = proc_macro::is_available().then(|| name.span().unwrap())?;
    let mut source = std::fs::read_to_string(span.local_file()?).ok()?;
    let name = name.to_string();
    if !source.contains(&format!("Default for {name}")) {
        return None;
    }
    let line: usize = source.split_inclusive('\n').take(span.line().checked_sub(1)?).map(str::len).sum();
    let start = line + source[line..].char_indices().nth(span.column().checked_sub(1)?)?.0;
    source[start..].starts_with(&name).then(|| {
        source.replace_range(start..start + name.len(), MARKER);
        source
    })
}

struct DefaultSearch<'a> {
    name: &'a Ident,
    found: bool,
}

impl DefaultSearch<'_> {
    fn check_scope<'a>(&mut self, mut items: impl Iterator<Item = &'a Item> + Clone) {
        let marked = items.clone().find_map(|item| match item {
            Item::Struct(item) if item.ident == MARKER => Some(predicates(&item.attrs)),
            _ => None,
        });
        let Some(enabled) = marked else { return };
        // An `impl` with a `#[cfg]` that the struct lacks may be disabled.
        let is_enabled = |item: &ItemImpl| predicates(&item.attrs).iter().all(|predicate| enabled.contains(predicate));
        self.found = items.any(|item| matches!(item, Item::Impl(item) if self.is_default(item) && is_enabled(item)));
    }

    fn is_default(&self, item: &ItemImpl) -> bool {
        let implemented = item.trait_.as_ref().and_then(|(path, _)| path.segments.last());
        implemented.is_some_and(|last| last.ident == "Default")
            && matches!(&*item.self_ty, Type::Path(ty) if ty.path.is_ident(self.name))
    }
}

fn predicates(attributes: &[Attribute]) -> Vec<String> {
    conditions(attributes).iter().map(ToString::to_string).collect()
}

impl<'a> Visit<'a> for DefaultSearch<'_> {
    fn visit_item_mod(&mut self, module: &'a ItemMod) {
        self.check_scope(module.content.iter().flat_map(|(_, items)| items));
        visit::visit_item_mod(self, module);
    }

    fn visit_block(&mut self, block: &'a Block) {
        self.check_scope(block.stmts.iter().filter_map(|statement| match statement {
            Stmt::Item(item) => Some(item),
            _ => None,
        }));
        visit::visit_block(self, block);
    }
}
