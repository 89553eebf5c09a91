//! Keeps the code in the pages equal to its source.
//!
//! A plain Markdown viewer expands no includes, so each page holds a copy of its examples. A comment in the line
//! before a block names the source: a file, or the lines between two anchors in it.

use super::Page;
use crate::repository::root;

const COMMENT_START: &str = "<!-- source: ";
const COMMENT_END: &str = " -->";
const FENCE: &str = "```";
const REWRITE: &str = "BLESS=1 cargo test -p tidy sources::";

/// The origin of a block, written as `PATH` or `PATH:ANCHOR`.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    /// The path from the root of the repository.
    pub(super) file: &'a str,
    anchor: Option<&'a str>,
}

impl<'a> Source<'a> {
    /// Returns the source that the last line of `prose` names.
    pub(super) fn at_end_of(prose: &'a str) -> Option<Self> {
        let last_line = prose.strip_suffix('\n')?.rsplit('\n').next()?;
        let target = last_line.strip_prefix(COMMENT_START)?.strip_suffix(COMMENT_END)?;
        Some(match target.split_once(':') {
            Some((file, anchor)) => Self { file, anchor: Some(anchor) },
            None => Self { file: target, anchor: None },
        })
    }

    /// Returns the lines that this source selects in the file's `text`, without anchors and common indentation.
    fn select(&self, text: &str) -> Result<String, String> {
        let mut lines: Vec<_> = text.lines().collect();
        if let Some(anchor) = self.anchor {
            let start = self.find_mark(&lines, &format!("ANCHOR: {anchor}"))?;
            let end = self.find_mark(&lines, &format!("ANCHOR_END: {anchor}"))?;
            lines.truncate(end);
            lines.drain(..start.min(end));
        }
        lines.retain(|line| !line.contains("ANCHOR: ") && !line.contains("ANCHOR_END: "));

        let filled = lines.iter().filter(|line| !line.trim().is_empty());
        let Some(indent) = filled.map(|line| line.len() - line.trim_start().len()).min() else {
            return Err(format!("the selected part of {} is empty", self.file));
        };
        let lines: Vec<_> = lines.iter().map(|line| line.get(indent..).unwrap_or("")).collect();
        let code = lines.join("\n");
        if code.contains(FENCE) {
            return Err(format!("the selected part of {} would end its block with {FENCE}", self.file));
        }
        Ok(format!("{}\n", code.trim_matches('\n')))
    }

    fn find_mark(&self, lines: &[&str], mark: &str) -> Result<usize, String> {
        let found: Vec<_> = (0..lines.len()).filter(|&number| lines[number].ends_with(mark)).collect();
        match found[..] {
            [number] => Ok(number),
            _ => Err(format!("{} has `{mark}` {} times, and needs it once", self.file, found.len())),
        }
    }
}

/// Returns the text of `page`, with the current code in each block that names a source.
fn with_current_code(page: &Page, load: impl Fn(&str) -> Option<String>) -> Result<String, String> {
    let parts: Vec<_> = page.text.split(FENCE).collect();
    let mut text = String::new();
    for pair in parts.chunks(2) {
        let prose = pair[0];
        let block = pair.get(1);
        let source = block.and(Source::at_end_of(prose));

        // A reader sees no comment, so one that has lost its block would go unnoticed.
        let comments = prose.lines().filter(|line| line.trim_start().starts_with(COMMENT_START)).count();
        if comments != usize::from(source.is_some()) {
            return Err("a source comment must stand alone in the line before its block".to_owned());
        }

        text.push_str(prose);
        let Some(block) = block else { break };
        text.push_str(FENCE);
        if let Some(source) = source {
            let language = block.lines().next().unwrap_or("");
            let file = load(source.file).ok_or_else(|| format!("{} does not exist", source.file))?;
            text.push_str(&format!("{language}\n{}", source.select(&file)?));
        } else {
            text.push_str(block);
        }
        text.push_str(FENCE);
    }
    Ok(text)
}

/// Returns whether `page` has the `current` text. With `BLESS` set, it writes that text first.
fn is_current(page: &Page, current: &str) -> bool {
    if page.text != current && std::env::var_os("BLESS").is_some() {
        std::fs::write(root().join(&page.file), current).unwrap();
        return true;
    }
    page.text == current
}

#[test]
fn every_block_equals_its_source() {
    let load = |file: &str| std::fs::read_to_string(root().join(file)).ok();
    let mut faults = Vec::new();
    for page in Page::all() {
        match with_current_code(&page, load) {
            Ok(current) if is_current(&page, &current) => {}
            Ok(_) => faults.push(format!("{}: a block differs from its source; run `{REWRITE}`", page.file)),
            Err(fault) => faults.push(format!("{}: {fault}", page.file)),
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn no_page_needs_a_preprocessor() {
    let pages = Page::all().into_iter().filter(|page| page.text.contains("{{#"));
    let files: Vec<_> = pages.map(|page| page.file).collect();
    assert!(files.is_empty(), "replace the includes of mdBook with `{COMMENT_START}PATH{COMMENT_END}` in {files:#?}");
}

const SAMPLE: &str = "\
impl Card {
    // ANCHOR: top_up
    fn top_up(&mut self) {
        // ANCHOR: top
        self.cents += 2;

        // ANCHOR_END: top
    }
    // ANCHOR_END: top_up
}
";

fn with_sample(text: &str) -> Result<String, String> {
    with_current_code(&Page::with_text(text), |file| (file == "card.rs").then(|| SAMPLE.to_owned()))
}

#[test]
fn block_of_a_changed_sample_gets_the_new_code() {
    let page =
        |code: &str| format!("Top up:\n\n<!-- source: card.rs:top_up -->\n```rust\n{code}```\n\n```sh\nls\n```\n");
    let outdated = page("fn top_up(&mut self) {\n    self.cents += 1;\n}\n");
    let current = page("fn top_up(&mut self) {\n    self.cents += 2;\n\n}\n");
    assert_eq!(with_sample(&outdated).unwrap(), current);
    assert_eq!(with_sample(&current).unwrap(), current);
}

#[test]
fn comment_without_source_or_block_is_reported() {
    let fault = |text: &str| with_sample(text).unwrap_err();
    assert!(fault("<!-- source: tab.rs -->\n```rust\n```\n").contains("tab.rs does not exist"));
    assert!(fault("<!-- source: card.rs:to -->\n```rust\n```\n").contains("`ANCHOR: to` 0 times"));
    assert!(fault("<!-- source: card.rs -->\n\n```rust\n```\n").contains("must stand alone"));
    assert!(fault("<!-- source: card.rs -->\n").contains("must stand alone"));
}
