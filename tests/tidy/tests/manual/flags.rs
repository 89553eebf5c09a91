//! Checks the commands and flags that the pages name.
//!
//! A test of abide-cli generates the page that lists the flags of the `abide` command.

use std::collections::{BTreeMap, BTreeSet};

use super::names::settings;
use super::{DEVELOP, Page, assert_no_faults};
use crate::repository::{read, texts};

/// Flags of Cargo and Docker that the pages name on their own.
const FOREIGN_FLAGS: [&str; 4] = ["--env", "--features", "--no-default-features", "--publish"];
const STANDARD_FLAGS: [&str; 2] = ["--help", "--version"];

/// Returns the names of the long flags in `text`, with their dashes.
fn flags_in(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c));
    words.filter(|word| word.strip_prefix("--").is_some_and(|name| name.starts_with(|c: char| c.is_ascii_lowercase())))
}

/// Returns the flags of a node that are not the full name of a setting.
fn short_node_flags() -> BTreeSet<String> {
    let source = read("cluster/config/src/source.rs");
    let list = source.split("const SHORT").nth(1).unwrap().split("\n];").next().unwrap();
    let names = list.lines().filter_map(|line| line.split('"').nth(1));
    names.chain(["config"]).map(|name| format!("--{name}")).collect()
}

/// Returns the flags of the check before a deploy, from the arms of its parser.
fn check_flags() -> BTreeSet<String> {
    let source = read("ops/node/src/check/flags.rs");
    let arms = source.lines().filter(|line| line.trim_start().starts_with("\"--") && line.contains("=>"));
    arms.map(|line| line.split('"').nth(1).unwrap().to_owned()).collect()
}

/// Returns the flags of the simulator and the benchmarks, from the fields that clap parses.
fn tool_flags() -> BTreeSet<String> {
    let mut flags = BTreeSet::new();
    for (_, source) in texts("benches", ".rs").into_iter().chain(texts("tests/sim/src", ".rs")) {
        for attribute in source.split("#[arg(").skip(1) {
            let (options, rest) = attribute.split_once(")]\n").unwrap();
            let field = rest.split(':').next().unwrap().split_whitespace().last().unwrap();
            let quoted = options.split('"').skip(1).step_by(2);
            flags.extend(quoted.chain([field]).map(|name| format!("--{}", name.replace('_', "-"))));
        }
    }
    flags
}

#[derive(Default)]
struct CliCommand {
    aliases: Vec<String>,
    flags: BTreeSet<String>,
}

struct Programs {
    /// The commands of `abide` by their full name, such as `abide cluster status`.
    commands: BTreeMap<String, CliCommand>,
    node: BTreeSet<String>,
    tools: BTreeSet<String>,
}

impl Programs {
    fn load() -> Self {
        let mut node = short_node_flags();
        node.extend(check_flags());
        node.extend(settings().iter().map(|setting| format!("--{setting}")));
        let mut commands = BTreeMap::<String, CliCommand>::new();
        for section in Page::named("reference/command-flags.md").text.split("\n##").skip(1) {
            let name = section.lines().next().unwrap().trim_start_matches(['#', ' ']);
            let command = commands.entry(name.to_owned()).or_default();
            for line in section.lines() {
                if let Some(aliases) = line.strip_prefix("Alias: ") {
                    command.aliases.extend(aliases.split('`').skip(1).step_by(2).map(str::to_owned));
                } else if line.starts_with("| `--") {
                    command.flags.extend(flags_in(line).next().map(str::to_owned));
                }
            }
        }
        commands.get_mut("abide serve").unwrap().flags.extend(node.iter().cloned());
        Self { commands, node, tools: tool_flags() }
    }

    fn subcommands<'a>(&'a self, parent: &'a str) -> impl Iterator<Item = (&'a String, &'a CliCommand)> {
        self.commands.iter().filter(move |(name, _)| name.rsplit_once(' ').is_some_and(|(own, _)| own == parent))
    }

    /// Returns the unknown subcommand or flags in the `arguments` of `abide`.
    fn unknown_in_command(&self, arguments: &str) -> Vec<String> {
        let mut name = "abide".to_owned();
        for word in arguments.split_whitespace().take_while(|word| word.starts_with(|c: char| c.is_ascii_lowercase())) {
            if self.subcommands(&name).next().is_none() {
                break;
            }
            let full_name = format!("{name} {word}");
            let is_named = |(own, command): &(&String, &CliCommand)| {
                **own == full_name || command.aliases.iter().any(|alias| alias == word)
            };
            let Some(found) = self.subcommands(&name).find(is_named).map(|(own, _)| own.clone()) else {
                return vec![full_name];
            };
            name = found;
        }
        let is_known = |flag: &str| {
            STANDARD_FLAGS.contains(&flag)
                || ["abide", &name].iter().any(|name| self.commands[*name].flags.contains(flag))
        };
        flags_in(arguments).filter(|flag| !is_known(flag)).map(|flag| format!("{name} {flag}")).collect()
    }

    fn unknown(&self, page: &Page) -> Vec<String> {
        let describes_tools = page.file.starts_with(DEVELOP) || page.file.ends_with("/benchmarks.md");
        let is_node_flag = |flag: &str| {
            STANDARD_FLAGS.contains(&flag) || self.node.contains(flag) || (describes_tools && self.tools.contains(flag))
        };
        let is_any_flag = |flag: &str| {
            let is_cli_flag = self.commands.values().any(|command| command.flags.contains(flag));
            is_cli_flag || is_node_flag(flag) || FOREIGN_FLAGS.contains(&flag)
        };
        let mut unknown = Vec::new();
        for snippet in page.snippets() {
            for command in snippet.split(" | ").flat_map(|part| part.split("$(")).map(str::trim) {
                if let Some(arguments) = command.strip_prefix("abide ") {
                    unknown.extend(self.unknown_in_command(arguments));
                } else if command.starts_with("--") {
                    unknown.extend(flags_in(command).filter(|flag| !is_any_flag(flag)).map(str::to_owned));
                } else if let Some((_, arguments)) = command.split_once("--bin bank-check -- ") {
                    let parser = read("samples/src/bin/bank-check.rs");
                    let is_parsed = |flag: &str| parser.contains(&format!("\"{flag}\""));
                    unknown.extend(flags_in(arguments).filter(|flag| !is_parsed(flag)).map(str::to_owned));
                } else if let Some(arguments) = program_arguments(command) {
                    unknown.extend(flags_in(arguments).filter(|flag| !is_node_flag(flag)).map(str::to_owned));
                }
            }
        }
        unknown
    }
}

/// Returns the arguments if `command` runs a node, a benchmark or the simulator.
fn program_arguments(command: &str) -> Option<&str> {
    if command.starts_with("cargo run") {
        return Some(command.split_once(" -- ")?.1);
    }
    (command.starts_with("./") || command.starts_with("bench-")).then_some(command)
}

#[test]
fn every_named_command_and_flag_exists() {
    let programs = Programs::load();
    assert_no_faults("unknown commands or flags", |page| programs.unknown(page));
}

#[test]
fn wrong_command_or_flag_is_reported() {
    let page = Page::with_text(
        "`abide inv list --json`, `abide inv halt`, `abide status --force`, `--froce`, `cargo run -- --data d --seeds 1`",
    );
    let expected = ["abide invocations halt", "abide status --force", "--froce", "--seeds"];
    assert_eq!(Programs::load().unknown(&page), expected);
}

#[test]
fn every_flag_of_a_node_is_on_its_page() {
    for (name, flags) in [("reference/settings.md", short_node_flags()), ("reference/deploys.md", check_flags())] {
        let page = Page::named(name);
        let named: BTreeSet<_> = page.spans().flat_map(flags_in).collect();
        assert!(flags.len() > 5, "only {flags:?} were found");
        let missing: Vec<_> = flags.iter().filter(|flag| !named.contains(flag.as_str())).collect();
        assert!(missing.is_empty(), "{name} lacks {missing:?}");
    }
}
