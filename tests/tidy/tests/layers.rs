//! Checks the imports within a crate against its table of modules in `ARCHITECTURE.md`.

use std::collections::{BTreeMap, BTreeSet};

use crate::repository::{read, table, tracked};

/// The start of a row whose modules may use each other.
const CYCLE: &str = "cycle: ";

fn leading_name(text: &str) -> String {
    text.trim_start().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()
}

/// Returns the first name of each path that follows `crate::`, as in `a::B` or `{a, b::{C, D}}`.
fn first_names(paths: &str) -> Vec<String> {
    let mut names = vec![leading_name(paths.trim_start_matches('{'))];
    let mut depth = 0;
    for (at, character) in paths.char_indices() {
        match character {
            '{' => depth += 1,
            '}' => depth -= 1,
            ',' if depth == 1 => names.push(leading_name(&paths[at + 1..])),
            _ => {}
        }
        if depth == 0 {
            break;
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

/// Returns the crate's modules that a source file uses outside its tests.
fn used_modules(source: &str) -> BTreeSet<String> {
    let before_tests = source.split("#[cfg(test)]").next().unwrap_or_default();
    let lines: Vec<_> = before_tests.lines().map(|line| line.split("//").next().unwrap_or_default()).collect();
    lines.join("\n").split("crate::").skip(1).flat_map(first_names).collect()
}

/// Checks the modules in `folder` against the table under `heading`. `foreign` names the re-exports of other crates.
fn assert_layers(heading: &str, folder: &str, foreign: &[&str]) {
    let mut rows = BTreeMap::new();
    let mut cycles = BTreeSet::new();
    for (row, cells) in table(&read("ARCHITECTURE.md"), heading).into_iter().enumerate() {
        if cells[0].starts_with(CYCLE) {
            cycles.insert(row);
        }
        rows.extend(cells[0].trim_start_matches(CYCLE).split(", ").map(|module| (module.to_owned(), row)));
    }
    let mut seen = BTreeSet::new();
    for file in tracked(folder) {
        let parts: Vec<_> = file[folder.len() + 1..].trim_end_matches(".rs").split('/').collect();
        let module = parts[0];
        if module == "lib" || parts.contains(&"tests") {
            continue;
        }
        let row = rows.get(module).unwrap_or_else(|| panic!("`{heading}` lacks `{module}`"));
        for used in used_modules(&read(&file)) {
            if used == module || foreign.contains(&used.as_str()) {
                continue;
            }
            let used_row = rows.get(&used).unwrap_or_else(|| panic!("{file}: `crate::{used}` is in no row"));
            let is_allowed = used_row < row || (used_row == row && cycles.contains(row));
            assert!(is_allowed, "{file}: `{module}` uses `{used}`, which does not stand before it");
        }
        seen.insert(module.to_owned());
    }
    assert!(rows.keys().eq(&seen), "`{heading}` has modules that are gone: {rows:?}, {seen:?}");
}

#[test]
fn grouped_imports_count_but_comments_and_tests_do_not() {
    let source =
        "use crate::{\n    a,\n    b::{C, D},\n};\nf(crate::e::G, h); // crate::i\n#[cfg(test)]\nuse crate::j;";
    assert_eq!(Vec::from_iter(used_modules(source)), ["a", "b", "e"]);
}

#[test]
fn engine_modules_respect_layers() {
    assert_layers("### Inside abide-engine", "cluster/engine/src", &["config", "delay"]);
}

#[test]
fn sdk_modules_respect_layers() {
    assert_layers("### Inside abide-sdk", "sdk/core/src", &[]);
}
