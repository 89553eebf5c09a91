//! Resolves paths by the `use` declarations and items of one file.

use syn::UseTree;

/// The most imports that one resolution follows. It ends cycles.
const HOPS_MAX: usize = 8;

pub(super) type Segments = Vec<String>;

/// Rust keeps these kinds of names apart, so a function `rand` does not hide the crate `rand`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Namespace {
    Type,
    Value,
    Macro,
}

/// The names that a module or a block declares.
#[derive(Clone, Default)]
pub(super) struct Scope {
    pub(super) parent: Option<usize>,
    pub(super) is_module: bool,
    pub(super) items: Vec<(Namespace, String)>,
    pub(super) imports: Vec<(String, Segments)>,
    pub(super) globs: Vec<Segments>,
}

impl Scope {
    pub(super) fn import(&mut self, tree: &UseTree, prefix: &[String]) {
        let joined = |name: &syn::Ident| {
            let mut path = prefix.to_vec();
            path.extend((name != "self" || prefix.is_empty()).then(|| name.to_string()));
            path
        };
        match tree {
            UseTree::Path(path) => self.import(&path.tree, &joined(&path.ident)),
            UseTree::Name(name) => {
                let path = joined(&name.ident);
                self.imports.extend(path.last().cloned().map(|name| (name, path)));
            }
            UseTree::Rename(renamed) => self.imports.push((renamed.rename.to_string(), joined(&renamed.ident))),
            UseTree::Glob(_) => self.globs.push(prefix.to_vec()),
            UseTree::Group(group) => group.items.iter().for_each(|tree| self.import(tree, prefix)),
        }
    }
}

/// The scopes of a file. They refer to each other by index.
#[derive(Clone, Default)]
pub(super) struct Scopes(pub(super) Vec<Scope>);

impl Scopes {
    pub(super) fn add(&mut self, scope: Scope) -> usize {
        self.0.push(scope);
        self.0.len() - 1
    }

    /// Returns the full paths that `path` can mean in `scope`. An item of this file has none.
    pub(super) fn resolve(&self, scope: usize, path: &[String], namespace: Namespace) -> Vec<Segments> {
        self.follow(scope, path, namespace, HOPS_MAX)
    }

    fn follow(&self, scope: usize, path: &[String], namespace: Namespace, hops: usize) -> Vec<Segments> {
        let (Some((first, rest)), Some(hops)) = (path.split_first(), hops.checked_sub(1)) else { return Vec::new() };
        let module = self.module_of(scope);
        match (first.as_str(), self.0[module].parent) {
            ("self", _) => return self.follow(module, rest, namespace, hops),
            ("super", Some(parent)) => return self.follow(self.module_of(parent), rest, namespace, hops),
            ("super" | "crate", _) => return vec![path.to_vec()],
            _ => {}
        }

        let item = (if rest.is_empty() { namespace } else { Namespace::Type }, first.clone());
        let mut meanings = vec![path.to_vec()];
        for index in self.visible_from(scope) {
            let Scope { items, imports, globs, .. } = &self.0[index];
            if items.contains(&item) {
                return Vec::new();
            }
            let mut targets = imports.iter().filter(|(name, _)| name == first).map(|(_, target)| target).peekable();
            if targets.peek().is_some() {
                let follow = |target: &Segments| {
                    let full = [target, rest].concat();
                    // The first name of `use nanoid::nanoid` is the crate.
                    if target[0] == *first { vec![full] } else { self.follow(index, &full, namespace, hops) }
                };
                return targets.flat_map(follow).collect();
            }
            for glob in globs {
                let full = [glob, path].concat();
                if *glob != ["super"] {
                    meanings.push(full);
                    continue;
                }
                let inherited = self.follow(index, &full, namespace, hops);
                if inherited.is_empty() {
                    return inherited;
                }
                meanings.extend(inherited);
            }
        }
        meanings
    }

    /// Returns `scope` and the scopes around it, up to its module.
    fn visible_from(&self, scope: usize) -> impl Iterator<Item = usize> {
        std::iter::successors(Some(scope), |&index| self.0[index].parent.filter(|_| !self.0[index].is_module))
    }

    pub(super) fn module_of(&self, scope: usize) -> usize {
        self.visible_from(scope).last().unwrap_or(scope)
    }
}
