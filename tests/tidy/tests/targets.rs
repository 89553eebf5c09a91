//! Checks that `cargo test` runs every test, although the manifests turn off test discovery and empty test programs.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::repository::{metadata, root, tracked};

/// Returns the targets of all packages, as `cargo metadata` describes them.
pub(crate) fn targets() -> Vec<Value> {
    let metadata = metadata();
    let packages = metadata["packages"].as_array().unwrap();
    packages.iter().flat_map(|package| package["targets"].as_array().unwrap().clone()).collect()
}

pub(crate) fn source_files(target: &Value) -> BTreeSet<PathBuf> {
    let first = Path::new(target["src_path"].as_str().unwrap());
    let mut files = BTreeSet::new();
    add_module(first, first.parent().unwrap(), &mut files);
    files
}

/// Adds `file` and the files of its modules, which lie in `folder` unless they have a `#[path]`. Expects formatted
/// code.
fn add_module(file: &Path, folder: &Path, files: &mut BTreeSet<PathBuf>) {
    // A declaration inside a string names no file.
    let Ok(text) = fs::read_to_string(file) else { return };
    files.insert(file.canonicalize().unwrap());
    // The folders of the enclosing inline modules, by depth of indentation.
    let mut inline: Vec<PathBuf> = Vec::new();
    let mut path = None;
    for line in text.lines() {
        let code = line.trim_start();
        if let Some(rest) = code.strip_prefix("#[path = \"") {
            path = rest.strip_suffix("\"]");
        }
        let declaration = if code.starts_with("pub") { code.split_once(' ').unwrap_or_default().1 } else { code };
        let Some(module) = declaration.strip_prefix("mod ") else { continue };
        inline.truncate((line.len() - code.len()) / 4);
        let name = module.trim_start_matches("r#").trim_end_matches([';', ' ', '{']);
        let parent = inline.last().map(PathBuf::as_path);
        let explicit = path.take().map(|path| parent.unwrap_or(file.parent().unwrap()).join(path));
        let implicit = parent.unwrap_or(folder).join(name);
        if module.ends_with('{') {
            inline.push(explicit.unwrap_or(implicit));
        } else if let Some(child) = explicit {
            add_module(&child, child.parent().unwrap(), files);
        } else {
            add_module(&implicit.with_extension("rs"), &implicit, files);
            add_module(&implicit.join("mod.rs"), &implicit, files);
        }
    }
}

fn has_tests(source: &str) -> bool {
    let mut attributes = source.lines().filter_map(|line| line.trim_start().strip_prefix("#["));
    attributes.any(|attribute| attribute.split([']', '(']).next().unwrap().rsplit("::").next() == Some("test"))
}

fn has_doctests(source: &str) -> bool {
    let docs =
        source.lines().map(str::trim_start).filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let mut opening_fences = docs.filter_map(|line| line.trim_start().strip_prefix("```")).step_by(2);
    let is_rust = |word: &str| ["", "rust", "no_run", "should_panic", "compile_fail"].contains(&word);
    opening_fences.any(|language| language.split(',').any(is_rust)) || source.contains("doc = include_str!")
}

#[test]
fn every_file_with_tests_belongs_to_a_tested_target() {
    let targets = targets();
    let tested: BTreeSet<_> = targets.iter().filter(|target| target["test"] == true).flat_map(source_files).collect();
    let mut with_tests: Vec<_> = tracked("*.rs").iter().map(|file| root().join(file)).collect();
    with_tests.retain(|file| fs::read_to_string(file).is_ok_and(|source| has_tests(&source)));
    assert!(with_tests.len() > 200, "only {} files with tests were found", with_tests.len());
    with_tests.retain(|file| !tested.contains(file));
    assert!(
        with_tests.is_empty(),
        "declare these modules, or remove `test = false` from their targets: {with_tests:#?}"
    );
}

#[test]
fn libraries_with_doctests_run_them() {
    let is_library = |target: &Value| target["kind"][0] == "lib" || target["kind"][0] == "proc-macro";
    let mut documented = 0;
    for library in targets().into_iter().filter(is_library) {
        for file in source_files(&library).into_iter().filter(|file| has_doctests(&fs::read_to_string(file).unwrap())) {
            assert!(library["doctest"] == true, "{} has a doctest: remove `doctest = false`", file.display());
            documented += 1;
        }
    }
    assert!(documented > 10, "only {documented} files with doctests were found");
}
