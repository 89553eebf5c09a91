//! Reads the files of the repository.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().expect("the repository is two folders up")
}

pub(crate) fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

pub(crate) fn tracked(folder: &str) -> Vec<String> {
    let output = Command::new("git").args(["ls-files", folder]).current_dir(root()).output().expect("there is git");
    String::from_utf8(output.stdout).expect("names are UTF-8").lines().map(str::to_owned).collect()
}

/// Returns the cells of the Markdown table under `heading`.
pub(crate) fn table(text: &str, heading: &str) -> Vec<Vec<String>> {
    let body = text.split(heading).nth(1).unwrap_or_else(|| panic!("no `{heading}`"));
    body.lines()
        .skip_while(|line| !line.starts_with("|---"))
        .skip(1)
        .take_while(|line| line.starts_with('|'))
        .map(|line| line.trim_matches('|').split('|').map(|cell| cell.trim().to_owned()).collect())
        .collect()
}

/// Returns the path and text of each tracked file with `extension`.
pub(crate) fn texts(folder: &str, extension: &str) -> Vec<(String, String)> {
    let mut texts = Vec::new();
    for file in tracked(folder) {
        if file.ends_with(extension) {
            let text = read(&file);
            texts.push((file, text));
        }
    }
    assert!(!texts.is_empty(), "{folder} has no {extension} files");
    texts
}

/// Returns the output of `cargo metadata` for the workspace's own packages.
pub(crate) fn metadata() -> Value {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--format-version", "1", "--offline"])
        .current_dir(root())
        .output()
        .unwrap();
    serde_json::from_slice(&output.stdout).unwrap()
}
