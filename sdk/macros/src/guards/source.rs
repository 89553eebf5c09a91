//! Reads the file around a macro's input.
//!
//! The input shows neither whose `sleep` a flow calls, nor the methods of the type's other `impl` blocks. The file is
//! scanned only when a check needs one of these. If it is unavailable, as in some editors, those checks pass.

use std::cell::OnceCell;
use std::path::{Path, PathBuf};

use proc_macro2::{Delimiter, Group, Span, TokenStream, TokenTree};
use syn::{FnArg, ImplItemFn, ItemUse, Signature, Type};

use super::imports::{Namespace, Scope, Scopes};

/// Marks the macro's input in the text, because tokens that are parsed from a string have no positions.
pub(super) const MARKER: &str = "__abide_here";

/// The most files of one folder that are searched for a method.
const FOLDER_FILES_MAX: usize = 256;

/// The words that can precede the keyword of an item.
const MODIFIERS: [&str; 4] = ["pub", "async", "unsafe", "extern"];

#[derive(Default)]
pub(super) struct Source {
    path: Option<PathBuf>,
    /// The text, with [`MARKER`] before the input's keyword.
    text: String,
    /// The words after `as`, which include the new names of renamed imports.
    aliases: Vec<String>,
    items: OnceCell<FileItems>,
}

impl Source {
    /// Reads the file that contains `keyword`, which is the span of an `impl` or an `fn`.
    pub(super) fn around(keyword: Span) -> Self {
        let read = || {
            let span = proc_macro::is_available().then(|| keyword.unwrap())?;
            let path = span.local_file()?;
            let text = std::fs::read_to_string(&path).ok()?;
            let line_start: usize = text.split_inclusive('\n').take(span.line().checked_sub(1)?).map(str::len).sum();
            let (column, _) = text[line_start..].char_indices().nth(span.column().checked_sub(1)?)?;
            let (before, after) = text.split_at(line_start + column);
            let is_keyword = after.starts_with("impl") || after.starts_with("fn");
            is_keyword.then(|| Self::new(Some(path), format!("{before} {MARKER} {after}")))
        };
        read().unwrap_or_default()
    }

    pub(super) fn new(path: Option<PathBuf>, text: String) -> Self {
        let first_word = |rest: &str| rest.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
        let aliases = text.split(" as ").skip(1).map(first_word).collect();
        Self { path, text, aliases, items: OnceCell::new() }
    }

    /// Returns whether an import of the file may have the new name `name`. It does not scan the file.
    pub(super) fn may_be_alias(&self, name: &str) -> bool {
        self.aliases.iter().any(|alias| alias == name)
    }

    /// Returns whether the file has exactly one function `name`, and its parameter at `index` is a `&mut` reference.
    pub(super) fn takes_mutable(&self, name: &str, index: usize) -> bool {
        let start = format!("fn {name}(");
        let mut starts = self.text.match_indices(&start);
        let (Some((offset, _)), None) = (starts.next(), starts.next()) else { return false };
        let head = self.text[offset..].split('{').next().unwrap_or_default();
        let Ok(signature) = syn::parse_str::<Signature>(head) else { return false };
        let Some(FnArg::Typed(parameter)) = signature.inputs.iter().nth(index) else { return false };
        let is_mutable = matches!(&*parameter.ty, Type::Reference(reference) if reference.mutability.is_some());
        is_mutable && signature.receiver().is_none()
    }

    pub(super) fn items(&self) -> &FileItems {
        self.items.get_or_init(|| FileItems::scan(&self.text))
    }

    /// Scans the parent, sibling and child modules that mention a function `name`.
    pub(super) fn neighbours_with(&self, name: &str) -> Vec<FileItems> {
        let Some((path, folder)) = self.path.as_ref().and_then(|path| Some((path, path.parent()?))) else {
            return Vec::new();
        };
        let mut files = vec![folder.with_extension("rs")];
        files.extend(rust_files(folder));
        files.extend(rust_files(&path.with_extension("")));

        let declaration = format!("fn {name}");
        let others = files.iter().filter(|file| file.file_name() != path.file_name() || file.parent() != Some(folder));
        let texts = others.filter_map(|file| std::fs::read_to_string(file).ok());
        texts.filter(|text| text.contains(&declaration)).map(|text| FileItems::scan(&text)).collect()
    }
}

fn rust_files(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    // The parent of a bare file name is empty.
    let entries = std::fs::read_dir(Path::new(".").join(folder)).into_iter().flatten().flatten();
    let folder = folder.to_owned();
    let paths = entries.map(move |entry| folder.join(entry.file_name()));
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "rs")).take(FOLDER_FILES_MAX)
}

/// A method in an `impl` block of the file.
pub(super) struct FileMethod {
    pub(super) owner: String,
    pub(super) name: String,
    pub(super) module: usize,
    /// The words in the `#[handlers]` attribute of its block, if that has one.
    pub(super) handlers_attribute: Option<Vec<String>>,
    /// The tokens before its body.
    head: Vec<TokenTree>,
}

impl FileMethod {
    /// Returns the method with an empty body. One in a `macro_rules` may not parse.
    pub(super) fn parse(&self) -> Option<ImplItemFn> {
        let body = Group::new(Delimiter::Brace, TokenStream::new());
        syn::parse2(self.head.iter().cloned().chain([body.into()]).collect()).ok()
    }
}

/// The declarations of a file. The scan reads tokens, because parsing all bodies would slow the build.
#[derive(Default)]
pub(super) struct FileItems {
    pub(super) scopes: Scopes,
    /// The scope of the macro's input.
    pub(super) here: usize,
    /// The type whose `impl` block is, or contains, the macro's input.
    pub(super) owner: Option<String>,
    pub(super) methods: Vec<FileMethod>,
    /// The structs with the option `private`, each with its module.
    pub(super) private_types: Vec<(usize, String)>,
}

impl FileItems {
    fn scan(text: &str) -> Self {
        let mut items = Self::default();
        let root = items.scopes.add(Scope { is_module: true, ..Scope::default() });
        items.scan_scope(text.parse().unwrap_or_default(), root);
        items
    }

    fn scan_scope(&mut self, tokens: TokenStream, scope: usize) {
        for item in Item::split(tokens) {
            let declared = match item.word(0).as_deref() {
                Some("use") => {
                    if let Ok(import) = syn::parse2::<ItemUse>(item.tokens.into_iter().collect()) {
                        self.scopes.0[scope].import(&import.tree, &[]);
                    }
                    continue;
                }
                Some("impl") => {
                    self.scan_impl(&item, scope);
                    continue;
                }
                Some("fn" | "const" | "static") => item.name().map(|name| (Namespace::Value, name)),
                Some("mod" | "struct" | "enum" | "trait" | "type") => item.name().map(|name| (Namespace::Type, name)),
                Some("macro_rules") => item.word(2).map(|name| (Namespace::Macro, name)),
                _ => None,
            };
            if let Some((Namespace::Type, name)) = &declared
                && item.attributes().any(|words| words.iter().any(|word| word == "private"))
            {
                self.private_types.push((self.scopes.module_of(scope), name.clone()));
            }
            self.scopes.0[scope].items.extend(declared);

            let is_module = item.word(0).as_deref() == Some("mod");
            for token in &item.tokens[item.keyword..] {
                let TokenTree::Group(group) = token else { continue };
                let inner = self.scopes.add(Scope { parent: Some(scope), is_module, ..Scope::default() });
                self.scan_scope(group.stream(), inner);
            }
        }
    }

    fn scan_impl(&mut self, block: &Item, scope: usize) {
        let [header @ .., TokenTree::Group(body)] = &block.tokens[block.keyword..] else { return };
        let words = header.iter().filter(|token| matches!(token, TokenTree::Ident(_))).map(ToString::to_string);
        let Some(owner) = words.take_while(|word| word != "where").last() else { return };
        let handlers_attribute = block.attributes().find(|words| words.iter().any(|word| word == "handlers"));
        let module = self.scopes.module_of(scope);

        let mut is_marked = block.is_marked;
        for mut method in Item::split(body.stream()) {
            is_marked |= method.is_marked;
            let Some(name) = method.name().filter(|_| method.word(0).as_deref() == Some("fn")) else { continue };
            method.tokens.pop();
            let handlers_attribute = handlers_attribute.clone();
            self.methods.push(FileMethod {
                owner: owner.clone(),
                name,
                module,
                handlers_attribute,
                head: method.tokens,
            });
        }
        if is_marked {
            self.here = scope;
            self.owner = Some(owner);
        }
    }
}

/// The tokens of an item or a statement.
#[derive(Default)]
struct Item {
    tokens: Vec<TokenTree>,
    /// The index of the first token after its attributes and modifiers.
    keyword: usize,
    /// Whether it had the [`MARKER`].
    is_marked: bool,
}

impl Item {
    fn split(tokens: TokenStream) -> Vec<Self> {
        let mut items = Vec::new();
        let mut item = Self::default();
        for token in tokens {
            let (is_prefix, is_last) = match &token {
                TokenTree::Ident(word) if word == MARKER => {
                    item.is_marked = true;
                    continue;
                }
                TokenTree::Ident(word) => {
                    // In `const fn`, the first word is a modifier.
                    if item.keyword + 1 == item.tokens.len() && word == "fn" {
                        item.keyword += 1;
                    }
                    (item.keyword == item.tokens.len() && MODIFIERS.iter().any(|modifier| word == modifier), false)
                }
                TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => {
                    (false, item.word(0).as_deref() != Some("use"))
                }
                TokenTree::Group(_) => (item.has_open_prefix(), false),
                TokenTree::Punct(punct) => (matches!(punct.as_char(), '#' | '!'), punct.as_char() == ';'),
                TokenTree::Literal(_) => (true, false),
            };
            if is_prefix && item.keyword == item.tokens.len() {
                item.keyword += 1;
            }
            item.tokens.push(token);
            if is_last {
                items.push(std::mem::take(&mut item));
            }
        }
        items.push(item);
        items
    }

    /// Returns whether a following group belongs to an attribute or to `pub`.
    fn has_open_prefix(&self) -> bool {
        matches!(self.tokens.last(), Some(TokenTree::Punct(_) | TokenTree::Ident(_)))
    }

    /// Returns the identifier that is `offset` tokens after the keyword.
    fn word(&self, offset: usize) -> Option<String> {
        match self.tokens.get(self.keyword + offset)? {
            TokenTree::Ident(word) => Some(word.to_string()),
            _ => None,
        }
    }

    fn name(&self) -> Option<String> {
        self.word(1)
    }

    /// Returns the identifiers of each attribute.
    fn attributes(&self) -> impl Iterator<Item = Vec<String>> {
        self.tokens[..self.keyword].iter().filter_map(|token| match token {
            TokenTree::Group(group) => Some(words(group.stream())),
            _ => None,
        })
    }
}

/// Returns the identifiers in `tokens`, at any depth.
pub(super) fn words(tokens: TokenStream) -> Vec<String> {
    let of_token = |token| match token {
        TokenTree::Ident(word) => vec![word.to_string()],
        TokenTree::Group(group) => words(group.stream()),
        _ => Vec::new(),
    };
    tokens.into_iter().flat_map(of_token).collect()
}
