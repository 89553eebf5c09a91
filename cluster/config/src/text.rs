//! Renders the annotated default file and the usage text from the doc comments of [`Config`].

use schemars::generate::SchemaSettings;
use serde_json::Value;

use super::Config;
use super::source::known;

/// Returns the key and description of every setting, in declaration order. TOML needs the top-level keys before the
/// first section, so [`Config`] declares them first.
pub(super) fn descriptions() -> Vec<(String, String)> {
    let settings = SchemaSettings::default().for_serialize().with(|settings| settings.inline_subschemas = true);
    let schema = settings.into_generator().into_root_schema_for::<Config>();
    describe_section("", schema.as_value())
}

fn describe_section(prefix: &str, section: &Value) -> Vec<(String, String)> {
    let mut descriptions = Vec::new();
    // `properties` is sorted by name, but `required` keeps the order of the fields.
    for name in section["required"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        let field = &section["properties"][name];
        if field["type"] == "object" {
            descriptions.extend(describe_section(&format!("{prefix}{name}."), field));
        } else {
            let summary = field["description"].as_str().and_then(|text| text.split("\n\n").next());
            descriptions.push((format!("{prefix}{name}"), summary.unwrap_or_default().to_owned()));
        }
    }
    descriptions
}

/// Returns the default configuration as commented TOML. `ops/abide.toml` is a copy.
#[must_use]
pub fn annotated_defaults() -> String {
    let mut known = known();
    // The file must be the same on every machine.
    known.insert("partitions".to_owned(), super::drivers::PARTITIONS_SMALL.into());
    let mut out = String::from(
        "# The settings of an Abide node with their defaults. Later sources win: this file (--config FILE or\n\
         # ABIDE_CONFIG), the environment (ABIDE_SECTION__KEY), flags (--section.key VALUE).\n",
    );
    let mut section = "";
    for (key, doc) in &descriptions() {
        let (parent, name) = key.rsplit_once('.').unwrap_or(("", key));
        out.push('\n');
        if parent != section {
            out.push_str(&format!("[{parent}]\n"));
            section = parent;
        }
        for line in wrapped(doc, 118) {
            out.push_str(&format!("# {line}\n"));
        }
        out.push_str(&format!("{name} = {}\n", known[key]));
    }
    out
}

/// The text for `-h`.
pub const SHORT_USAGE: &str = "\
Runs an Abide node.

Options:
  --data DIR         folder of the databases
  --ingress ADDR     address for requests
  --admin ADDR       address for operators and the web UI
  --peer ADDR        address for the other nodes of a cluster
  --join ADDR,...    join the cluster of the nodes with these peer addresses
  --partitions N     number of partitions of a new data folder
  --config FILE      read settings from a TOML file
  --check SOURCE     check this build against a cluster or its snapshots, and exit; see --check --help
  -h                 print these options
  --help             print these options and every setting
  --version, -V      print the version";

/// The text for `--help`.
#[must_use]
pub fn usage() -> String {
    let known = known();
    let mut out = format!(
        "{SHORT_USAGE}\n\n\
         Every setting can be given in the file, as ABIDE_SECTION__KEY in the environment, or as --section.key VALUE:\n",
    );
    for (key, doc) in &descriptions() {
        out.push_str(&format!("  {key} = {}\n", known[key]));
        for line in wrapped(doc, 110) {
            out.push_str(&format!("      {line}\n"));
        }
    }
    out
}

fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = vec![String::new()];
    for word in text.split_whitespace() {
        let line = lines.last_mut().expect("the list starts with one line");
        if line.is_empty() {
            line.push_str(word);
        } else if line.len() + 1 + word.len() <= width {
            line.push(' ');
            line.push_str(word);
        } else {
            lines.push(word.to_owned());
        }
    }
    lines
}
