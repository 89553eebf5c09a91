//! Checks that a test compiles every Rust example, and checks the syntax of other examples.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use serde_json::{Deserializer, Value};

use super::{Block, Page, assert_no_faults, join};
use crate::repository::{metadata, root};

const TYPESCRIPT: &str = "sdk/typescript/test/consumer/";

/// The text of each source file of the packages `samples`, `abide` and `e2e`, by its path.
struct CompiledFiles(BTreeMap<String, String>);

impl CompiledFiles {
    fn load() -> Self {
        let mut files = Self(BTreeMap::new());
        let metadata = metadata();
        let packages = metadata["packages"].as_array().unwrap().iter();
        for package in packages.filter(|package| matches!(package["name"].as_str(), Some("samples" | "abide" | "e2e")))
        {
            for target in package["targets"].as_array().unwrap() {
                let file = Path::new(target["src_path"].as_str().unwrap()).strip_prefix(root()).unwrap();
                files.add(file.to_str().unwrap(), file.parent().unwrap());
            }
        }
        files
    }

    /// Adds `file` and the modules that it declares, whose files are in `folder`.
    fn add(&mut self, file: &str, folder: &Path) {
        let Ok(text) = std::fs::read_to_string(root().join(file)) else { return };
        let mut explicit_path = None;
        for line in text.lines() {
            if let Some(rest) = line.strip_prefix("#[path = \"") {
                explicit_path = rest.split('"').next();
            }
            let item = line.trim_start_matches("pub(crate) ").trim_start_matches("pub ");
            let Some(name) = item.strip_prefix("mod ").and_then(|rest| rest.strip_suffix(';')) else { continue };
            if let Some(path) = explicit_path.take() {
                let module = join(Path::new(file).parent().unwrap(), path);
                self.add(&module, Path::new(&module).parent().unwrap());
            } else {
                self.add(&join(folder, &format!("{name}.rs")), &folder.join(name));
            }
        }
        self.0.insert(file.to_owned(), text);
    }

    fn has_code(&self, code: &str) -> bool {
        let code = words(code);
        self.0.values().any(|text| words(text).contains(&code))
    }

    /// Returns the first line of each block that may be Rust and is not compiled.
    fn missing(&self, page: &Page) -> Vec<String> {
        let mut missing = Vec::new();
        for block in page.blocks() {
            let may_be_rust = ["", "rs"].contains(&block.language) || block.language.starts_with("rust");
            let is_compiled = match block.source {
                Some(source) => self.0.contains_key(source.file),
                None => self.has_code(block.code),
            };
            if may_be_rust && !is_compiled {
                missing.push(block.code.lines().next().unwrap().to_owned());
            }
        }
        missing
    }
}

fn words(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn every_rust_block_is_compiled() {
    let files = CompiledFiles::load();
    assert_no_faults("take these blocks from a file that a test compiles", |page| files.missing(page));
}

#[test]
fn block_without_compiled_source_is_reported() {
    let files = CompiledFiles::load();
    let is_reported = |comment: &str| {
        let page = Page::with_text(&format!("{comment}\n```rust\ncx.sleep_forever();\n```\n"));
        !files.missing(&page).is_empty()
    };
    assert!(!is_reported("<!-- source: samples/tests/deploys.rs:gate -->"));
    assert!(is_reported("<!-- source: samples/services/rust/src/main.rs -->"));
    assert!(is_reported(""));
}

fn syntax_error(block: &Block<'_>) -> Option<String> {
    match block.language {
        "sh" => {
            // With `-n`, bash parses the commands and runs none.
            let output = Command::new("bash").args(["-n", "-c", block.code]).output().unwrap();
            (!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).into_owned())
        }
        "json" => {
            let mut values = Deserializer::from_str(block.code).into_iter::<Value>();
            values.find_map(Result::err).map(|error| error.to_string())
        }
        "ts" | "tsx" if !block.source.is_some_and(|source| source.file.starts_with(TYPESCRIPT)) => {
            Some(format!("take TypeScript from {TYPESCRIPT}, where a test compiles it"))
        }
        _ => None,
    }
}

#[test]
fn every_block_has_valid_syntax() {
    assert_no_faults("invalid examples", |page| page.blocks().filter_map(|block| syntax_error(&block)).collect());
}

#[test]
fn block_with_invalid_syntax_is_reported() {
    for (language, code) in [("sh", "echo 'open"), ("json", "{}\n[1,]"), ("ts", "let = ;")] {
        assert!(syntax_error(&Block { language, code, source: None }).is_some(), "{code}");
    }
}

#[test]
fn recipe_for_a_new_program_is_the_same_everywhere() {
    let recipes = |page: &Page| -> Vec<String> {
        let blocks = page.blocks().filter(|block| block.code.contains("cargo add abide --git"));
        blocks.map(|block| block.code.to_owned()).collect()
    };
    let tutorial = recipes(&Page::named("start/tutorial.md"));
    assert_eq!(tutorial.len(), 1);
    assert_no_faults("these recipes differ from the tutorial's", |page| {
        recipes(page).into_iter().filter(|recipe| !tutorial.contains(recipe)).collect()
    });
}
