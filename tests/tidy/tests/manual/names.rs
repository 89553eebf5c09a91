//! Checks the settings, metrics and error codes that the pages name.
//!
//! Other tests compare the lists in the manual with the code: they generate `ops/abide.toml` and the page of
//! metrics, and `documents.rs` checks the page of error codes.

use std::collections::BTreeSet;

use super::{Page, assert_no_faults};
use crate::repository::{metadata, read, table};

/// Schemas, tables, JSON fields and JWT claims that look like metrics.
const NOT_METRICS: [&str; 5] =
    ["abide_steps", "abide_steps.results", "abide_code", "abide_key_prefixes", "abide_services"];
/// JWT algorithms that look like error codes.
const NOT_CODES: [&str; 3] = ["RS256", "RS384", "RS512"];
const FILE_EXTENSIONS: [&str; 7] = ["html", "json", "md", "py", "rs", "sh", "txt"];

/// Returns the sections and keys that a TOML text assigns, as dotted names.
fn assigned_names(toml: &str) -> Vec<String> {
    let mut names = Vec::new();
    let mut prefix = String::new();
    for line in toml.lines().map(str::trim).filter(|line| !line.starts_with('#')) {
        if let Some(section) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            names.push(section.to_owned());
            prefix = format!("{section}.");
        } else if let Some((key, _)) = line.split_once(" = ") {
            names.push(format!("{prefix}{key}"));
        }
    }
    names
}

/// Returns the node's settings and their sections.
pub(super) fn settings() -> BTreeSet<String> {
    assigned_names(&read("ops/abide.toml")).into_iter().collect()
}

/// Splits `text` into identifiers that may contain dots.
fn dotted_words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != '.').map(|word| word.trim_end_matches('.'))
}

fn unknown_settings(page: &Page, settings: &BTreeSet<String>) -> Vec<String> {
    let is_section = |name: &str| settings.iter().any(|setting| setting.starts_with(&format!("{name}.")));
    let mut named = Vec::new();
    for snippet in page.snippets() {
        for word in dotted_words(&snippet) {
            if let Some(variable) = word.strip_prefix("ABIDE_").filter(|variable| variable.contains("__")) {
                named.push(variable.to_lowercase().replace("__", "."));
            } else if let Some((section, key)) = word.split_once('.') {
                let is_call = snippet.contains(&format!("{word}("));
                // Google's roles and permissions, such as `storage.objects.get`.
                let is_google_name = word.starts_with("storage.object");
                if is_section(section) && !is_call && !is_google_name && !FILE_EXTENSIONS.contains(&key) {
                    named.push(word.to_owned());
                }
            }
        }
    }
    let files = page.blocks().filter(|block| block.language == "toml" && !block.code.contains("dependencies]"));
    named.extend(files.flat_map(|block| assigned_names(block.code)));
    named.retain(|name| !settings.contains(name));
    named
}

#[test]
fn every_named_setting_exists() {
    let settings = settings();
    assert_no_faults("ops/abide.toml lacks these settings", |page| unknown_settings(page, &settings));
}

#[test]
fn misspelt_setting_is_reported_in_every_form() {
    let page =
        Page::with_text("`peer.tls`, `peer.tsl = 1`, `ABIDE_SQL__TIME=1`\n```toml\n[auth]\nneeded = true\n```\n");
    assert_eq!(unknown_settings(&page, &settings()), ["peer.tsl", "sql.time", "auth.needed"]);
}

#[test]
fn page_of_settings_lists_every_setting() {
    let page = Page::named("reference/settings.md");
    assert!(page.blocks().any(|block| block.source.is_some_and(|source| source.file == "ops/abide.toml")));
    let rows = table(&page.text, "## Cluster settings");
    let listed: BTreeSet<_> = rows.iter().map(|row| (row[0].trim_matches('`'), row[1].as_str())).collect();
    let actual = abide_model::setting::SETTINGS.iter().map(|setting| (setting.name, setting.default)).collect();
    assert_eq!(listed, actual, "left: reference/settings.md, right: the code");
}

fn unknown_cluster_settings(page: &Page) -> Vec<String> {
    let snippets = page.snippets();
    let named = snippets.iter().filter_map(|snippet| snippet.split_once("cluster config set ")?.1.split(' ').next());
    named.filter(|name| abide_model::setting::Setting::named(name).is_none()).map(str::to_owned).collect()
}

#[test]
fn every_cluster_setting_in_a_command_exists() {
    assert_no_faults("unknown cluster settings", unknown_cluster_settings);
    assert_eq!(unknown_cluster_settings(&Page::with_text("`abide cluster config set replicas 5`")), ["replicas"]);
}

/// Returns the names that may start with `abide_`. Log filters name crates in that form.
fn metrics_and_crates() -> BTreeSet<String> {
    let metrics = table(&Page::named("reference/metrics.md").text, "# Metrics");
    let mut names: BTreeSet<_> = metrics.iter().map(|row| row[0].trim_matches('`').to_owned()).collect();
    for package in metadata()["packages"].as_array().unwrap() {
        names.insert(package["name"].as_str().unwrap().replace('-', "_"));
    }
    names.extend(NOT_METRICS.map(str::to_owned));
    names
}

fn unknown_metrics(page: &Page, known: &BTreeSet<String>) -> Vec<String> {
    let is_known = |word: &str| {
        let mut names = ["", "_bucket", "_count", "_sum"].into_iter().filter_map(|suffix| word.strip_suffix(suffix));
        names.any(|name| known.contains(name))
    };
    let words = dotted_words(&page.text).filter(|word| word.starts_with("abide_") && *word != "abide_");
    words.filter(|word| !is_known(word)).map(str::to_owned).collect()
}

#[test]
fn every_named_metric_exists() {
    let known = metrics_and_crates();
    assert_no_faults("unknown metrics", |page| unknown_metrics(page, &known));
    assert_eq!(unknown_metrics(&Page::with_text("`abide_ready`, `max(abide_steady)`"), &known), ["abide_steady"]);
}

fn unknown_error_codes(page: &Page, list: &Page) -> Vec<String> {
    let is_code = |word: &&str| {
        let number = ["AB", "ST", "DD", "PE", "SN", "RS"].into_iter().find_map(|prefix| word.strip_prefix(prefix));
        number.is_some_and(|number| number.len() >= 3 && number.bytes().all(|byte| byte.is_ascii_digit()))
    };
    let codes = dotted_words(&page.text).filter(is_code).filter(|code| !NOT_CODES.contains(code));
    codes.filter(|code| !list.text.contains(&format!("\n| {code} |"))).map(str::to_owned).collect()
}

#[test]
fn every_named_error_code_exists() {
    let list = Page::named("reference/errors.md");
    assert_no_faults("unknown error codes", |page| unknown_error_codes(page, &list));
    assert_eq!(unknown_error_codes(&Page::with_text("AB0504 or AB0999."), &list), ["AB0999"]);
}
