//! Checks the repository's documents against its code.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::Value;

use crate::repository::{metadata, read, root, table, texts, tracked};

#[test]
fn code_map_matches_dependency_graph() {
    let metadata = metadata();
    let mut actual: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let mut folders = BTreeMap::new();
    let packages = metadata["packages"].as_array().unwrap();
    let names: BTreeSet<&str> = packages.iter().map(|package| package["name"].as_str().unwrap()).collect();
    for package in packages {
        let name = package["name"].as_str().unwrap();
        let folder = Path::new(package["manifest_path"].as_str().unwrap()).parent().unwrap();
        folders.insert(name.to_owned(), folder.strip_prefix(root()).unwrap().to_str().unwrap().to_owned());
        let used = package["dependencies"].as_array().unwrap().iter();
        // Ignore self-dependencies, which only enable features for tests.
        let used = used.map(|used| used["name"].as_str().unwrap()).filter(|used| names.contains(used) && *used != name);
        actual.insert(name.to_owned(), used.map(str::to_owned).collect());
    }
    let mut drawn = BTreeSet::new();
    for row in table(&read("ARCHITECTURE.md"), "## Code map") {
        let [name, folder, _, may_use] = row.as_slice() else {
            panic!("a row of the code map has other cells: {row:?}")
        };
        let allowed: BTreeSet<String> = may_use.split_whitespace().map(str::to_owned).collect();
        let used = actual.get(name).unwrap_or_else(|| panic!("the code map has `{name}`, the workspace has not"));
        let undrawn: Vec<_> = used.difference(&allowed).collect();
        assert!(undrawn.is_empty(), "`{name}` uses {undrawn:?}, which the code map does not draw");
        assert_eq!(folders[name], *folder, "folder of `{name}`");
        drawn.insert(name.clone());
    }
    let missing: Vec<_> = actual.keys().filter(|name| !drawn.contains(*name)).collect();
    assert!(missing.is_empty(), "the code map lacks {missing:?}");
}

#[test]
fn every_error_code_is_documented() {
    let text = read("ops/manual/src/reference/errors.md");
    let headings = ["## Requests", "## Storage", "## Data directory", "## Peers", "## Snapshots", "## Restore"];
    let documented: BTreeSet<String> =
        headings.into_iter().flat_map(|heading| table(&text, heading)).map(|row| row[0].clone()).collect();
    let mut codes: BTreeSet<String> = abide_model::error::CODES.iter().map(|(code, _)| code.to_string()).collect();
    let files = [
        "cluster/storage/src/error.rs",
        "cluster/storage/src/data_dir.rs",
        "cluster/peer/src/error.rs",
        "cluster/snapshot/src/error.rs",
        "cluster/snapshot/src/store/sealed/error.rs",
        "cluster/restore/src/error.rs",
    ];
    let is_code = |part: &str| {
        let prefixes = ["ST", "DD", "PE", "SN", "RS"];
        part.len() == 5 && prefixes.contains(&&part[..2]) && part[2..].bytes().all(|byte| byte.is_ascii_digit())
    };
    for file in files {
        codes.extend(read(file).split('"').filter(|part| is_code(part)).map(str::to_owned));
    }
    assert_eq!(documented, codes, "left: ops/manual/src/reference/errors.md, right: the code");
}

/// Returns the section and the cells of each row in the tables of `page`, except their headers.
fn rows_by_section(page: &str) -> Vec<(&str, Vec<&str>)> {
    let mut rows = Vec::new();
    for section in page.split("\n## ").skip(1) {
        let title = section.lines().next().unwrap();
        for table in section.split("\n\n").filter(|block| block.starts_with('|')) {
            rows.extend(table.lines().skip(2).map(|row| (title, row.split('|').skip(1).map(str::trim).collect())));
        }
    }
    rows
}

/// Replaces each Markdown link by its text.
fn without_links(text: &str) -> String {
    let Some((before, rest)) = text.split_once("](") else { return text.to_owned() };
    before.replace('[', "") + &without_links(rest.split_once(')').unwrap().1)
}

#[test]
fn every_claim_about_security_names_its_tests() {
    let page = read("ops/manual/src/operate/security.md");
    let rows = rows_by_section(&page);
    let mut claims: Vec<_> = rows.iter().map(|(section, cells)| (*section, without_links(cells[0]))).collect();
    assert!(claims.len() > 20, "only {} rows were found", claims.len());

    let list = read("tests/tidy/security-tests.md");
    let mut tested = Vec::new();
    for (section, cells) in rows_by_section(&list) {
        tested.extend(cells[0].split("<br>").map(|case| (section, case.to_owned())));
        let named: Vec<_> = cells[1].split('`').filter_map(|part| part.split_once("::")).collect();
        assert!(!named.is_empty(), "no test is named for: {}", cells[0]);
        for (file, test) in named {
            let source = read(file);
            let before =
                source.split_once(&format!("fn {test}(")).unwrap_or_else(|| panic!("{file} has no `{test}`")).0;
            let attributes = before.rsplit("\n\n").next().unwrap();
            assert!(
                attributes.contains("#[test]") || attributes.contains("#[tokio::test"),
                "{file}: `{test}` is no test"
            );
        }
    }
    claims.sort();
    tested.sort();
    let difference = claims.iter().zip(&tested).find(|(claim, tested)| claim != tested);
    assert!(claims == tested, "security.md and security-tests.md have different cases: {difference:?}");
}

/// These lints keep clocks, randomness and threads out of the core.
#[test]
fn pure_crates_share_clippy_bans() {
    let machine = read("actors/machine/clippy.toml");
    for word in ["HashMap", "HashSet", "Instant", "SystemTime", "thread::spawn"] {
        assert!(machine.contains(word), "actors/machine/clippy.toml does not ban {word}");
    }
    for pure in ["actors/model", "actors/schedule", "cluster/partition", "cluster/placement"] {
        assert_eq!(read(&format!("{pure}/clippy.toml")), machine, "{pure}/clippy.toml");
    }
}

#[test]
fn tracked_files_name_no_machine() {
    for file in tracked(".") {
        let Ok(text) = std::fs::read_to_string(root().join(&file)) else { continue };
        for word in [concat!("/ro", "ot/"), concat!("/wo", "rk/"), concat!("/ho", "me/")] {
            assert!(!text.contains(word), "{file} contains `{word}`");
        }
    }
}

#[test]
fn every_route_of_the_admin_api_is_described() {
    let shape = |path: &str| {
        let segments = path.split('/').map(|segment| if segment.starts_with('{') { "" } else { segment });
        segments.collect::<Vec<_>>().join("/")
    };
    let document: Value = serde_json::from_str(&read("ops/openapi.json")).unwrap();
    let described: BTreeSet<_> = document["paths"].as_object().unwrap().keys().map(|path| shape(path)).collect();
    let mut served = BTreeSet::new();
    for (_, text) in texts("ops/admin/src", ".rs") {
        let routes =
            text.split(".route(").skip(1).filter_map(|route| route.trim_start().strip_prefix('"')?.split('"').next());
        served.extend(routes.filter(|path| !path.starts_with("/v1/") && !path.starts_with("/ui/")).map(shape));
    }
    assert_eq!(served, described, "left: served, right: actors/api/src/route.rs");
}

#[test]
fn cited_decision_pages_exist() {
    let pages = tracked("ops/develop/decisions");
    let mut missing = Vec::new();
    for (file, text) in texts(".", ".rs").into_iter().chain(texts(".", ".md")) {
        let text = text.to_lowercase();
        for prefix in ["decisions/", "decisions ", "decision "] {
            for rest in text.split(prefix).skip(1) {
                let number: String = rest.chars().take_while(char::is_ascii_digit).collect();
                let start = format!("ops/develop/decisions/{number:0>4}-");
                if !number.is_empty() && !pages.iter().any(|page| page.starts_with(&start)) {
                    missing.push(format!("{file}: {number}"));
                }
            }
        }
    }
    assert!(missing.is_empty(), "cited decisions without a page: {missing:#?}");
}

#[test]
fn relative_markdown_links_resolve() {
    let mut broken = Vec::new();
    for (file, text) in texts(".", ".md") {
        let page = root().join(&file);
        let prose: String = text.split("```").step_by(2).collect();
        for rest in prose.split("](").skip(1) {
            let target = rest.split([')', '#', ' ']).next().unwrap();
            if !target.contains(':') && !page.parent().unwrap().join(target).exists() {
                broken.push(format!("{file}: {target}"));
            }
        }
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

/// Returns whether `line` is a comment in which a sentence begins with a noun clause.
fn has_noun_clause(line: &str) -> bool {
    let Some(comment) = line.trim_start().strip_prefix("//") else { return false };
    let comment = comment.strip_prefix(['/', '!']).unwrap_or(comment);
    let comment = comment.strip_prefix(' ').unwrap_or(comment);
    let mut found = ["What ", "Who ", "Whoever ", "Whom "].into_iter().flat_map(|word| comment.match_indices(word));
    found.any(|(at, _)| at == 0 || [". ", ": ", "; "].into_iter().any(|end| comment[..at].ends_with(end)))
}

#[test]
fn noun_clauses_count_only_at_sentence_starts_in_comments() {
    assert!(has_noun_clause("    /// What is stored."));
    assert!(has_noun_clause("//! A queue. Whoever waits is served."));
    assert!(!has_noun_clause("// Whole rows, as in the What column."));
    assert!(!has_noun_clause("let title = \"Done. What next?\";"));
}

#[test]
fn comments_start_sentences_with_their_subject() {
    let mut found = Vec::new();
    for (file, text) in ["actors", "cluster", "sdk", "ops"].into_iter().flat_map(|folder| texts(folder, ".rs")) {
        for (index, line) in text.lines().enumerate() {
            if has_noun_clause(line) {
                found.push(format!("{file}:{}", index + 1));
            }
        }
    }
    assert!(found.is_empty(), "name the subject instead of What, Who, Whoever or Whom: {found:#?}");
}
