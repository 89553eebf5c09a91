//! Compares the manual's handler options with the parsers of the macros.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

fn path(relative: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(relative)
}

fn leading_name(text: &str) -> String {
    text.chars().take_while(|c| c.is_ascii_lowercase() || *c == '_').collect()
}

/// Returns the names in the first column of each table with the heading `option`.
fn documented_options() -> BTreeSet<String> {
    let page = std::fs::read_to_string(path("ops/manual/src/reference/handler-options.md")).unwrap();
    let tables = page.split("\n\n").filter(|block| block.starts_with("| option |"));
    tables.flat_map(str::lines).filter_map(|row| row.strip_prefix("| `")).map(leading_name).collect()
}

/// Returns the options that one line of a parser accepts.
fn parsed_in_line(file: &str, line: &str) -> Vec<String> {
    let line = line.trim_start();
    let names = match file {
        // An arm of the `match` on the option's name.
        "test.rs" if line.starts_with('"') && line.contains("=>") => line.split('"').skip(1).step_by(2).collect(),
        // A row of `RUN_OPTIONS`.
        "options.rs" if line.starts_with("(\"") => vec![&line[2..]],
        _ => line.split("meta.path.is_ident(\"").skip(1).collect(),
    };
    names.into_iter().map(leading_name).collect()
}

#[test]
fn handler_options_in_the_manual_match_the_macros() {
    let mut parsed = BTreeSet::new();
    for file in ["entity.rs", "handlers.rs", "indexes.rs", "options.rs", "test.rs"] {
        let source = std::fs::read_to_string(path("sdk/macros/src").join(file)).unwrap();
        let parser = source.lines().take_while(|line| *line != "#[cfg(test)]");
        parsed.extend(parser.flat_map(|line| parsed_in_line(file, line)));
    }
    assert_eq!(documented_options(), parsed, "left: reference/handler-options.md, right: sdk/macros");
}
