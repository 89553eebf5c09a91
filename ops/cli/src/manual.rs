//! Generates the manual's list of commands and flags from the clap definitions.

mod examples;

use std::fmt::Write as _;

use clap::{Arg, Command, CommandFactory};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../manual/src/reference/command-flags.md");
const INTRODUCTION: &str = "# Commands and flags\n\n\
    This page is generated from the help of [the command](command.md). The flags of `abide` itself apply to every command.\n";

/// Escapes the characters that would end a table cell or start an HTML tag.
fn escape(text: &str) -> String {
    text.replace('|', "\\|").replace('<', "&lt;")
}

fn row(argument: &Arg) -> String {
    let value = argument.get_value_names().and_then(|names| names.first()).map(ToString::to_string).unwrap_or_default();
    let usage = match argument.get_long() {
        Some(long) if argument.get_action().takes_values() => format!("--{long} {value}"),
        Some(long) => format!("--{long}"),
        None => value,
    };
    let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
    format!("| `{}` | {} |\n", usage.replace('|', "\\|"), escape(&help))
}

fn describe(command: &Command, path: &str, page: &mut String) {
    let level = if path.split(' ').count() <= 2 { "##" } else { "###" };
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    write!(page, "\n{level} {path}\n\n{}.\n", escape(&about)).unwrap();
    let aliases: Vec<_> = command.get_visible_aliases().collect();
    if !aliases.is_empty() {
        writeln!(page, "Alias: `{}`.", aliases.join("`, `")).unwrap();
    }
    let mut rows: Vec<_> = command.get_arguments().filter(|argument| !argument.is_hide_set()).map(row).collect();
    // Positional arguments keep their order, and precede the sorted flags.
    rows.sort_by_key(|row| row.starts_with("| `--").then(|| row.clone()));
    if !rows.is_empty() {
        write!(page, "\n| argument | meaning |\n|---|---|\n{}", rows.concat()).unwrap();
    }
    for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
        describe(subcommand, &format!("{path} {}", subcommand.get_name()), page);
    }
}

#[test]
fn page_of_flags_equals_the_clap_definitions() {
    let mut page = INTRODUCTION.to_owned();
    describe(&crate::Cli::command(), "abide", &mut page);
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(PAGE, &page).unwrap();
    }
    let committed = std::fs::read_to_string(PAGE).unwrap();
    let difference = committed.lines().zip(page.lines()).find(|(committed, current)| committed != current);
    assert!(committed == page, "{PAGE} is not current; run the tests with BLESS=1: {difference:?}");
}
