//! Passes the manual's command lines and settings to the real parsers. No command runs.

use std::ffi::OsString;
use std::{fs, iter};

use abide::Config;
use clap::Parser;

use crate::Cli;

const BOOK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../manual/src");

/// Returns the code of all blocks in `language`.
fn blocks(language: &str) -> Vec<String> {
    let read = |page: &str| fs::read_to_string(format!("{BOOK}/{page}")).unwrap();
    let fence = format!("```{language}\n");
    let mut blocks = Vec::new();
    for link in read("SUMMARY.md").split("](").skip(1) {
        let page = read(link.split_once(')').unwrap().0);
        blocks.extend(page.split(&fence).skip(1).map(|rest| rest.split_once("```").unwrap().0.to_owned()));
    }
    blocks
}

fn shell_lines() -> Vec<String> {
    blocks("sh").concat().replace("\\\n", " ").lines().map(|line| line.trim().to_owned()).collect()
}

/// Splits arguments like a shell, up to the first pipe, redirection or `&`.
fn split_arguments(text: &str) -> Vec<String> {
    let words = shlex::split(text).unwrap_or_else(|| panic!("unclosed quote in `{text}`"));
    words.into_iter().take_while(|word| !word.starts_with(['|', '<', '>', '&'])).collect()
}

/// Parses `line` if it runs `abide`: directly, in a substitution or in a container.
fn parse_command(line: &str) -> Option<Result<Cli, clap::Error>> {
    let nested =
        ["$(abide ", " -- abide ", "docker exec abide abide "].iter().find_map(|start| line.split_once(*start));
    let arguments = match nested {
        Some((_, arguments)) => arguments,
        None => line.strip_prefix("abide ")?,
    };
    // The guide on repairs keeps times in these variables.
    let arguments = arguments.replace("$released", "2026-05-01T12:00:00Z").replace("$stopped", "2026-05-01T12:10:00Z");
    Some(Cli::try_parse_from(iter::once("abide".to_owned()).chain(split_arguments(&arguments))))
}

#[test]
fn commands_in_the_manual_parse() {
    let mut parsed = 0;
    for line in shell_lines() {
        match parse_command(&line) {
            Some(Ok(_)) => parsed += 1,
            Some(Err(error)) => panic!("`{line}`: {error}"),
            None => {}
        }
    }
    assert!(parsed > 50, "only {parsed} commands were found");
}

#[test]
fn command_with_wrong_arguments_is_refused() {
    for line in ["abide inv describe  # no id", "text=$(abide status --request-timeout soon | cat)"] {
        assert!(parse_command(line).unwrap().is_err(), "{line}");
    }
}

#[test]
fn node_flags_in_the_manual_parse() {
    let mut parsed = 0;
    for line in shell_lines() {
        let starts_node = line.starts_with("cargo run -- ") || line.starts_with("cargo run -p samples ");
        if starts_node
            && let Some((_, flags)) = line.split_once(" -- ")
            && !flags.starts_with("--check ")
        {
            let flags = split_arguments(flags).into_iter().map(OsString::from);
            if let Err(error) = Config::parse(flags, iter::empty()) {
                panic!("`{line}`: {error}");
            }
            parsed += 1;
        }
    }
    assert!(parsed > 10, "only {parsed} commands were found");
}

#[test]
fn settings_files_in_the_manual_parse() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("abide.toml");
    let examples = blocks("toml");
    assert!(!examples.is_empty());
    for code in examples {
        fs::write(&file, &code).unwrap();
        let flags = [OsString::from("--config"), file.clone().into_os_string()];
        if let Err(error) = Config::parse(flags.into_iter(), iter::empty()) {
            panic!("{code}{error}");
        }
    }
}
