//! Checks the manual, the maintainers' pages and the README against the code.

mod examples;
mod flags;
mod names;
mod pages;
mod routes;
mod sources;

use std::path::Path;

use self::sources::Source;
use crate::repository::{read, texts};

const BOOK: &str = "ops/manual/src";
/// The pages for maintainers, which are not part of the book.
const DEVELOP: &str = "ops/develop";

struct Page {
    /// The path from the root of the repository.
    file: String,
    text: String,
}

/// A fenced code block.
struct Block<'a> {
    language: &'a str,
    code: &'a str,
    source: Option<Source<'a>>,
}

impl Page {
    /// Returns the pages of the book, those for maintainers, and the two files at the root that readers take for pages.
    fn all() -> Vec<Self> {
        let at_root = ["README.md", "ARCHITECTURE.md"].map(|file| (file.to_owned(), read(file)));
        let in_folders = [BOOK, DEVELOP].into_iter().flat_map(|folder| texts(folder, ".md"));
        in_folders.chain(at_root).map(|(file, text)| Self { file, text }).collect()
    }

    fn is_in_book(&self) -> bool {
        self.file.starts_with(BOOK)
    }

    fn named(name: &str) -> Self {
        let file = format!("{BOOK}/{name}");
        Self { text: read(&file), file }
    }

    /// Returns a page that exists only in a test.
    fn with_text(text: &str) -> Self {
        Self { file: format!("{BOOK}/guides/example.md"), text: text.to_owned() }
    }

    fn blocks(&self) -> impl Iterator<Item = Block<'_>> {
        let fenced = self.text.split("```").skip(1).step_by(2);
        self.prose().zip(fenced).map(|(prose, block)| {
            let (language, code) = block.split_once('\n').unwrap_or(("", block));
            Block { language, code, source: Source::at_end_of(prose) }
        })
    }

    /// Returns the text outside of code blocks.
    fn prose(&self) -> impl Iterator<Item = &str> {
        self.text.split("```").step_by(2)
    }

    fn spans(&self) -> impl Iterator<Item = &str> {
        self.prose().flat_map(|prose| prose.split('`').skip(1).step_by(2))
    }

    /// Returns the code spans, and the lines of shell blocks without their comments.
    fn snippets(&self) -> Vec<String> {
        let mut snippets: Vec<_> = self.spans().map(str::to_owned).collect();
        for block in self.blocks().filter(|block| block.language == "sh") {
            let joined = block.code.replace("\\\n", " ");
            snippets.extend(joined.lines().map(|line| line.split(" # ").next().unwrap().to_owned()));
        }
        snippets
    }

    /// Returns the path from the root of the repository for a path that is relative to this page.
    fn resolve(&self, relative: &str) -> String {
        join(Path::new(&self.file).parent().unwrap(), relative)
    }
}

/// Joins two paths and removes their `..` segments.
fn join(folder: &Path, relative: &str) -> String {
    let mut segments = Vec::new();
    for segment in folder.to_str().unwrap().split('/').chain(relative.split('/')) {
        match segment {
            "" | "." => {}
            ".." => segments.truncate(segments.len().saturating_sub(1)),
            name => segments.push(name),
        }
    }
    segments.join("/")
}

/// Fails with all the faults that `check` finds on any page.
#[track_caller]
fn assert_no_faults(problem: &str, check: impl Fn(&Page) -> Vec<String>) {
    let mut faults = Vec::new();
    for page in Page::all() {
        faults.extend(check(&page).into_iter().map(|fault| format!("{}: {fault}", page.file)));
    }
    assert!(faults.is_empty(), "{problem}: {faults:#?}");
}
