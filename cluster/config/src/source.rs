//! Merges the sources of settings into one [`Config`].
//!
//! Each source becomes a list of (key, value, origin). The struct itself defines keys and types: serializing the
//! default configuration yields the known keys. Each value is checked by deserializing a configuration that contains
//! only this value, so one error cannot hide another.

mod value;

use std::collections::BTreeMap;
use std::ffi::OsString;

use abide_api::input;
use serde::Deserialize;
use strsim::levenshtein;
use toml::{Table, Value};

use super::fault::{ConfigError, Fault};
use super::{Config, Parsed};

const PREFIX: &str = "ABIDE_";

/// Settings that have a short name, which is `ABIDE_<NAME>` and `--<name>`.
const SHORT: [(&str, &str); 6] = [
    ("data", "data"),
    ("ingress", "ingress.addr"),
    ("admin", "admin.addr"),
    ("peer", "peer.addr"),
    ("join", "cluster.join"),
    ("partitions", "partitions"),
];

/// Sections whose bare name a program may use for a variable of its own, such as `ABIDE_LOG`. The node only warns.
const UNRESERVED_SECTIONS: [&str; 7] = ["auth", "log", "tracing", "sql", "postgres", "lambda", "upgrade"];

/// Settings whose values are never printed.
const SECRETS: &[&str] = &[
    // It is a path, but an operator may put the key itself there.
    "snapshot.key",
    "snapshot.secret_access_key",
    "snapshot.session_token",
    "tracing.headers",
    "auth.jwt.client_secret",
    "postgres.url",
];

pub(super) fn parse(
    args: impl Iterator<Item = OsString>,
    env: impl Iterator<Item = (OsString, OsString)>,
) -> Result<Parsed, ConfigError> {
    let mut faults = Vec::new();
    let flags = match read_flags(args, &mut faults) {
        CommandLine::Settings(flags) => flags,
        CommandLine::Other(parsed) => return Ok(parsed),
    };
    let env: Vec<_> = env.collect();
    let variable = |wanted: &str| env.iter().find(|(name, value)| name == wanted && !value.is_empty())?.1.to_str();
    let home = variable("HOME").or_else(|| variable("USERPROFILE"));
    let environment = read_environment(env.iter().cloned(), &mut faults);
    let known = known();
    let mut merged = BTreeMap::new();
    let is_reserved_section = |key: &str| is_section(key, &known) && !UNRESERVED_SECTIONS.contains(&key);
    let is_setting = |Assignment { key, .. }: &Assignment| {
        known.contains_key(key) || is_reserved_section(key) || resembles_safeguard(key, &known)
    };
    let (named, others): (Vec<_>, Vec<_>) = environment.settings.into_iter().partition(is_setting);
    if let Some(file) = flags.file.as_ref().or(environment.file.as_ref()) {
        for setting in read_file(file, home, &mut faults) {
            setting.merge(&known, home, &mut merged, &mut faults);
        }
    }
    for setting in named.into_iter().chain(flags.settings) {
        setting.merge(&known, home, &mut merged, &mut faults);
    }
    let mut table = Table::new();
    for (key, (value, _)) in &merged {
        insert(&mut table, key, value.clone());
    }
    let mut config = Config::deserialize(table).expect("each value was checked on its own");
    config.partitions_given = merged.contains_key("partitions");
    let ignored =
        others.into_iter().map(|other| Fault::new(other.origin, Some(&other.key), unknown(&other.key, &known)));
    config.ignored = ignored.collect();
    // The operator may have meant the comment as part of the value, if the setting accepts that.
    for uncut in environment.commented {
        if known.get(&uncut.key).is_some_and(|default| uncut.read(default, home).is_ok()) {
            let message = "has a `#` with text that counts as a comment, because the value is not in quotes.";
            config.ignored.push(Fault::new(uncut.origin, Some(&uncut.key), message));
        }
    }
    for (key, message) in config.faults() {
        let origin = merged.get(key).map_or("defaults", |(_, origin)| origin);
        faults.push(Fault::new(origin, Some(key), message));
    }
    if faults.is_empty() { Ok(Parsed::Run(Box::new(config))) } else { Err(ConfigError { faults }) }
}

/// Ignoring a misspelled safeguard would leave the node open or without backups, or end a rollback for good.
fn resembles_safeguard(key: &str, known: &BTreeMap<String, Value>) -> bool {
    let switches = ["auth.required", "snapshot.key", "snapshot.to", "upgrade.hold_level"];
    let is_near_switch = switches.iter().any(|switch| levenshtein(key, switch) <= 2) || key.ends_with("hold_level");

    let protects_data = |setting: &&String| {
        setting.contains("tls") || ["auth.", "retention.", "snapshot."].iter().any(|name| setting.starts_with(name))
    };
    let letters = |name: &str| name.replace(['.', '_'], "");
    is_near_switch || known.keys().filter(protects_data).any(|setting| letters(setting) == letters(key))
}

/// The known keys with their default values.
pub(super) fn known() -> BTreeMap<String, Value> {
    let defaults = Table::try_from(Config::default()).expect("the configuration consists of TOML types");
    let mut known = BTreeMap::new();
    flatten("", defaults, &mut |key, value| {
        known.insert(key, value);
    });
    known
}

/// One value of one source.
struct Assignment {
    key: String,
    value: RawSetting,
    origin: String,
}

enum RawSetting {
    /// From a file.
    Typed(Value),
    /// From the environment or a flag: the type is that of the default.
    Text(String),
}

impl Assignment {
    fn merge(
        self,
        known: &BTreeMap<String, Value>,
        home: Option<&str>,
        merged: &mut BTreeMap<String, (Value, String)>,
        faults: &mut Vec<Fault>,
    ) {
        let Some(default) = known.get(&self.key) else {
            faults.push(Fault::new(self.origin, Some(&self.key), unknown(&self.key, known)));
            return;
        };
        match self.read(default, home) {
            Ok(value) => drop(merged.insert(self.key, (value, self.origin))),
            Err(message) => faults.push(Fault::new(self.origin, Some(&self.key), message)),
        }
    }

    /// Returns the value in a form that [`Config`] deserializes, or the message of its fault.
    fn read(&self, default: &Value, home: Option<&str>) -> Result<Value, String> {
        let value = match &self.value {
            // A key set may stand in place of its path.
            RawSetting::Text(text) | RawSetting::Typed(Value::String(text))
                if self.key == "auth.jwt.keys" && text.trim_start().starts_with('{') =>
            {
                text.clone().into()
            }
            RawSetting::Text(text) | RawSetting::Typed(Value::String(text))
                if value::PATHS.contains(&self.key.as_str()) =>
            {
                value::path(text, home)?.into()
            }
            RawSetting::Text(text) => value::convert(input::unquote(text).into(), default),
            RawSetting::Typed(typed) => value::convert(typed.clone(), default),
        };
        let check = |value: &Value| {
            let mut alone = Table::new();
            insert(&mut alone, &self.key, value.clone());
            Config::deserialize(alone).map(drop).map_err(|error| error.message().trim().to_owned())
        };
        let Err(reason) = check(&value) else { return Ok(value) };
        if SECRETS.contains(&self.key.as_str()) {
            return Err("is not a string; put it in double quotes".to_owned());
        }
        // Keywords such as `Require` are accepted in any case.
        let word = value.as_str().filter(|text| text.chars().all(char::is_alphabetic));
        if let Some(lower) = word.map(|word| Value::from(word.to_lowercase())).filter(|lower| check(lower).is_ok()) {
            return Ok(lower);
        }
        // The parsers of durations and sizes give their own examples.
        if value.is_str() && value::has_unit(default) {
            return Err(format!("= {value}: {reason}"));
        }
        Err(format!("= {value}: {reason}; write for example {}", value::example(default)))
    }
}

/// A parsed command line.
enum CommandLine {
    Settings(SettingSource),
    Other(Parsed),
}

/// The settings of the environment or of the command line.
#[derive(Default)]
struct SettingSource {
    file: Option<String>,
    settings: Vec<Assignment>,
    /// The variables that lost a comment, with their whole values.
    commented: Vec<Assignment>,
}

fn read_flags(args: impl Iterator<Item = OsString>, faults: &mut Vec<Fault>) -> CommandLine {
    let mut source = SettingSource::default();
    let mut args = args.peekable();
    while let Some(arg) = args.next() {
        let Some(arg) = arg.to_str().map(str::to_owned) else {
            faults.push(Fault::new("flags", None, format!("{arg:?} is not UTF-8")));
            continue;
        };
        let (name, given) = match arg.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (arg.as_str(), None),
        };
        let Some(flag) = name.strip_prefix("--") else {
            match name {
                "-h" => return CommandLine::Other(Parsed::Help),
                "-V" => return CommandLine::Other(Parsed::Version),
                _ if source.settings.last().is_some_and(|last| SECRETS.contains(&last.key.as_str())) => {
                    faults.push(Fault::new(
                        "flags",
                        source.settings.last().map(|last| last.key.as_str()),
                        "is followed by more than one word; put it in quotes",
                    ));
                }
                _ => faults.push(Fault::new(arg.as_str(), None, "is not a flag; see --help")),
            }
            continue;
        };
        let flag = flag.replace('-', "_");
        match flag.as_str() {
            "help" => return CommandLine::Other(Parsed::Help),
            "version" => return CommandLine::Other(Parsed::Version),
            _ => {}
        }
        let is_value = |next: &OsString| next.to_str().is_some_and(|next| !next.starts_with("--"));
        let Some(value) = given.or_else(|| args.next_if(is_value).and_then(|value| value.into_string().ok())) else {
            faults.push(Fault::new(name, None, "needs a value in UTF-8"));
            continue;
        };
        if flag == "config" {
            source.file = Some(value);
            continue;
        }
        let key = SHORT.iter().find(|(short, _)| *short == flag).map_or(flag.as_str(), |(_, key)| key);
        source.settings.push(Assignment {
            key: key.to_owned(),
            value: RawSetting::Text(value),
            origin: name.to_owned(),
        });
    }
    CommandLine::Settings(source)
}

fn read_environment(env: impl Iterator<Item = (OsString, OsString)>, faults: &mut Vec<Fault>) -> SettingSource {
    let mut source = SettingSource::default();
    let mut named: Vec<_> = env
        .filter_map(|(name, value)| {
            // The byte-order mark of an environment file ends up in the name of its first variable.
            let name = abide_model::text::without_bom(name.to_str()?).trim().to_owned();
            (name.starts_with(PREFIX) && !is_service_link(&name)).then_some((name, value))
        })
        .collect();
    // Sort by name, so faults have a stable order.
    named.sort();
    for (name, value) in named {
        let Ok(value) = value.into_string() else {
            faults.push(Fault::new(name, None, "is not UTF-8"));
            continue;
        };
        let short = name[PREFIX.len()..].to_ascii_lowercase();
        // `ABIDE_COMMIT` is an input of the build.
        if short == "commit" || is_for_cli(&short, input::without_comment(&value)) {
            continue;
        }
        if short == "config" {
            source.file = Some(value);
            continue;
        }
        let key = match SHORT.iter().find(|(known, _)| *known == short) {
            Some((_, key)) => (*key).to_owned(),
            None => short.replace("__", "."),
        };
        // A path is refused instead, because a node may already keep its data in a folder with that name.
        let is_path = value::PATHS.contains(&key.as_str());
        let is_literal = is_path || SECRETS.contains(&key.as_str());
        let meant = if is_literal { value.clone() } else { input::without_comment(&value).to_owned() };
        let is_quoted = input::unquote(&meant) != meant.trim();
        if meant != value && !is_quoted {
            source.commented.push(Assignment {
                key: key.clone(),
                value: RawSetting::Text(value),
                origin: name.clone(),
            });
        }
        source.settings.push(Assignment { key, value: RawSetting::Text(meant), origin: name });
    }
    source
}

/// Returns whether a variable is meant for the `abide` CLI, which uses the same names to locate nodes. A node started
/// from an operator's shell ignores such values, because they are not listen addresses.
fn is_for_cli(short: &str, value: &str) -> bool {
    matches!(short, "token" | "token_file" | "ca")
        || (matches!(short, "admin" | "ingress") && (value.contains("://") || value.contains(',')))
}

/// Kubernetes sets such names in every container of a namespace that has a Service called `abide`.
fn is_service_link(name: &str) -> bool {
    !name.contains("__")
        && (name.ends_with("_SERVICE_HOST")
            || name.contains("_SERVICE_PORT")
            || name.ends_with("_PORT")
            || name.contains("_PORT_"))
}

fn read_table(path: &str, home: Option<&str>) -> Result<Table, String> {
    let bytes = std::fs::read(value::path(path, home)?).map_err(|error| error.to_string());
    let text = bytes
        .and_then(|bytes| input::decode(&bytes).map_err(|error| error.to_string()))
        .map_err(|error| format!("the file cannot be read: {error}"))?;
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    text.parse().map_err(|error| syntax_fault(&text, &error))
}

/// Describes a syntax error without quoting the file, because any line may hold a secret.
fn syntax_fault(text: &str, error: &toml::de::Error) -> String {
    let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or(text);
    let number = before.matches('\n').count() + 1;
    let line = text.lines().nth(number - 1).unwrap_or_default();
    let name = line.split(['=', ':']).next().unwrap_or_default().trim();
    let is_setting = known().keys().any(|key| key == name || key.ends_with(&format!(".{name}")));
    let setting = if is_setting { format!(" (`{name}`)") } else { String::new() };
    let reason = if line.contains(['“', '”', '„', '‘', '’']) {
        "it has typographic quotes"
    } else if line.contains('\u{a0}') {
        "it has a no-break space"
    } else if error.message().starts_with("invalid type") {
        // This message repeats the value.
        "the number is too large"
    } else {
        error.message().trim()
    };
    format!(
        "the file is not TOML at line {number}{setting}: {reason}; write values as `\"text\"`, `'C:\\path'`, `true`, `10000` or `1.5`"
    )
}

fn read_file(path: &str, home: Option<&str>, faults: &mut Vec<Fault>) -> Vec<Assignment> {
    let table = read_table(path, home).unwrap_or_else(|message| {
        faults.push(Fault::new(path.trim(), None, message));
        Table::new()
    });
    let mut settings = Vec::new();
    flatten("", table, &mut |key, value| {
        settings.push(Assignment { key, value: RawSetting::Typed(value), origin: path.to_owned() });
    });
    settings
}

fn flatten(prefix: &str, table: Table, emit: &mut impl FnMut(String, Value)) {
    for (name, value) in table {
        let key = if prefix.is_empty() { name } else { format!("{prefix}.{name}") };
        match value {
            Value::Table(inner) => flatten(&key, inner, emit),
            value => emit(key, value),
        }
    }
}

fn insert(table: &mut Table, key: &str, value: Value) {
    match key.split_once('.') {
        Some((section, rest)) => {
            let inner = table.entry(section).or_insert_with(|| Value::Table(Table::new()));
            if let Value::Table(inner) = inner {
                insert(inner, rest, value);
            }
        }
        None => {
            table.insert(key.to_owned(), value);
        }
    }
}

fn is_section(key: &str, known: &BTreeMap<String, Value>) -> bool {
    let section = format!("{key}.");
    known.keys().any(|candidate| candidate.starts_with(&section))
}

fn unknown(key: &str, known: &BTreeMap<String, Value>) -> String {
    if is_section(key, known) {
        let section = format!("{key}.");
        let keys: Vec<_> = known.keys().filter(|candidate| candidate.starts_with(&section)).cloned().collect();
        return format!("is a section, not a setting; it has `{}`", keys.join("`, `"));
    }
    let short = SHORT.iter().map(|(short, _)| *short);
    let names = known.keys().map(String::as_str).chain(short);
    let lacks_only_section =
        |candidate: &str| candidate.strip_suffix(key).is_some_and(|section| section.ends_with('.'));
    let distance = |candidate: &str| levenshtein(key, candidate);
    let is_near = |candidate: &str| distance(candidate) <= (key.len() / 3).max(2);
    let rank = |candidate: &&str| (!is_near(candidate), !lacks_only_section(candidate), distance(candidate));
    let nearest = names.min_by_key(rank).expect("there are settings");
    if is_near(nearest) {
        format!("is unknown; did you mean `{nearest}`?")
    } else {
        format!("is unknown; the nearest setting is `{nearest}`, --help lists all")
    }
}
