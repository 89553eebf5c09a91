//! Checks the structure of the book, and the references between it and other files.

use super::{BOOK, Page, assert_no_faults};
use crate::repository::{root, texts, tracked};

const TOP_FOLDERS: [&str; 7] = ["actors/", "benches/", "cluster/", "ops/", "samples/", "sdk/", "tests/"];

/// Returns the files that the page links to.
fn linked_files(page: &Page) -> Vec<String> {
    let links = page.prose().flat_map(|prose| prose.split("](").skip(1));
    let targets = links.map(|rest| rest.split([')', '#']).next().unwrap());
    targets.filter(|target| !target.is_empty() && !target.contains(':')).map(|target| page.resolve(target)).collect()
}

#[test]
fn every_page_is_in_the_summary() {
    let summary = Page::named("SUMMARY.md");
    let listed = linked_files(&summary);
    let pages = texts(BOOK, ".md").into_iter().map(|(file, _)| file);
    let missing: Vec<_> = pages.filter(|file| *file != summary.file && !listed.contains(file)).collect();
    assert!(missing.is_empty(), "SUMMARY.md lacks {missing:#?}");
}

/// The built book has no other files, so such links would work only in the repository.
#[test]
fn links_stay_inside_the_book() {
    assert_no_faults("write these links as plain paths", |page| {
        let mut files = linked_files(page);
        files.retain(|file| page.is_in_book() && !file.starts_with(BOOK));
        files
    });
}

fn missing_paths(page: &Page) -> Vec<String> {
    let paths = page.spans().map(|span| span.split([' ', ':']).next().unwrap());
    let paths = paths.filter(|path| TOP_FOLDERS.iter().any(|folder| path.starts_with(folder)));
    paths.filter(|path| !root().join(path).exists()).map(str::to_owned).collect()
}

#[test]
fn every_named_path_exists() {
    assert_no_faults("missing files", missing_paths);
    assert_eq!(missing_paths(&Page::with_text("`ops/abide.toml`, `ops/abide.yaml`")), ["ops/abide.yaml"]);
}

/// Alerts, error messages, the UI and comments cite pages by their path.
#[test]
fn pages_cited_outside_the_book_exist() {
    let mut broken = Vec::new();
    for file in tracked(".").into_iter().filter(|file| !file.starts_with("tests/tidy/")) {
        let Ok(text) = std::fs::read_to_string(root().join(&file)) else { continue };
        for rest in text.split("manual/src/").skip(1) {
            let cited = rest.split(|c: char| !c.is_ascii_alphanumeric() && !"/-.#".contains(c)).next().unwrap();
            // A citation may end a sentence.
            let cited = cited.trim_end_matches('.');
            let (path, anchor) = cited.split_once('#').unwrap_or((cited, ""));
            if !path.ends_with(".md") {
                continue;
            }
            let page = std::fs::read_to_string(root().join(BOOK).join(path));
            if !page.is_ok_and(|page| anchor.is_empty() || anchors(&page).any(|own| own == anchor)) {
                broken.push(format!("{file}: {cited}"));
            }
        }
    }
    assert!(broken.is_empty(), "missing pages or headings: {broken:#?}");
}

fn anchors(page: &str) -> impl Iterator<Item = String> {
    let headings = page.lines().filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches(['#', ' ']));
    headings
        .map(|heading| heading.to_lowercase().replace(' ', "-").replace(|c: char| !c.is_alphanumeric() && c != '-', ""))
}

/// Returns the commit ids and the numbered feature levels in the page's prose.
fn notes_on_releases(page: &Page) -> Vec<String> {
    let is_commit = |span: &&str| (7..=8).contains(&span.len()) && span.bytes().all(|byte| byte.is_ascii_hexdigit());
    let mut notes: Vec<_> = page.spans().filter(is_commit).map(str::to_owned).collect();
    let words: Vec<_> = page.prose().flat_map(str::split_whitespace).collect();
    for phrase in words.windows(2) {
        // The word may begin a sentence or a link.
        let noun = phrase[0].trim_start_matches(|c: char| !c.is_alphabetic()).to_lowercase();
        let number: String = phrase[1].chars().take_while(char::is_ascii_digit).collect();
        if ["level", "levels"].contains(&noun.as_str()) && !number.is_empty() {
            notes.push(format!("{noun} {number}"));
        } else if phrase == ["log", "format"] {
            notes.push(phrase.join(" "));
        }
    }
    notes
}

/// Maintainers' pages are exempt, because they describe stored formats.
#[test]
fn only_the_page_on_upgrades_names_releases() {
    assert_no_faults("move these notes to operate/upgrades.md or the changelog", |page| {
        let is_for_users = page.is_in_book() || page.file == "README.md";
        if is_for_users && !page.file.ends_with("/upgrades.md") { notes_on_releases(page) } else { Vec::new() }
    });
    let page =
        Page::with_text("Since `5a508b6`, it needs feature level 9. Below [level 14](a.md), use the level `info`.");
    assert_eq!(notes_on_releases(&page), ["5a508b6", "level 9", "level 14"]);
}
