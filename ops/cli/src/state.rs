//! `abide state`: the state of objects, key by key.

mod earlier;
mod history;
mod migrate;
mod past;
pub(crate) mod progress;
mod repair;
mod source;

use std::collections::BTreeMap;
use std::io::Read;

use abide_api::{CollectionPage, Edited, EntriesChange, EntryValue, Keys, State, StateChange, input};
use abide_model::view::RawView;
use clap::{Args, Subcommand};
use serde_json::value::RawValue;
use ureq::http::Method;

use crate::api::{ParsedResponse, Path};
use crate::context::CliContext;
use crate::editor::{difference, edit};
use crate::error::CliError;
use crate::paging::{PageArgs, rest};
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, Tone, clean, count, size};

#[derive(Subcommand)]
pub(crate) enum StateCommand {
    /// List the keys of a service that have state.
    Keys {
        /// Name of the object or workflow.
        service: String,
        /// Show only keys with this prefix.
        #[arg(long)]
        prefix: Option<String>,
        #[command(flatten)]
        page: PageArgs,
    },
    /// Show the state of one key.
    Get {
        #[command(flatten)]
        object: ObjectArgs,
        #[command(flatten)]
        moment: earlier::MomentArgs,
    },
    /// List the changes of one key with their causes, from the continuous backup. `--json` prints one line for each.
    History(history::HistoryArgs),
    /// Return objects to an earlier state from the continuous backup, while the cluster serves. Shows its plan first.
    Restore(repair::RepairArgs),
    /// List the entries of a map or log, in the order of their keys.
    // `--from` is the first entry here.
    #[command(mut_arg("store", |arg| arg.long("store")), mut_arg("as_of", |arg| arg.conflicts_with("watch")))]
    Entries {
        #[command(flatten)]
        object: ObjectArgs,
        /// Name of the field.
        field: String,
        /// Start at this index or key, as JSON: `7` or `'"alice"'`.
        #[arg(long, value_name = "JSON", allow_negative_numbers = true)]
        from: Option<String>,
        #[command(flatten)]
        page: PageArgs,
        #[command(flatten)]
        moment: earlier::MomentArgs,
    },
    /// Set one entry of a map, or overwrite one of a log.
    SetEntry {
        #[command(flatten)]
        entry: EntryArgs,
        /// The new value, as JSON.
        #[arg(value_name = "JSON", allow_negative_numbers = true)]
        value: String,
    },
    /// Delete one entry of a map.
    ClearEntry {
        #[command(flatten)]
        entry: EntryArgs,
    },
    /// Set fields of one key and keep the others. The edit queues with the key's exclusive invocations.
    Set {
        #[command(flatten)]
        object: ObjectArgs,
        /// Fields with their values as JSON: `balance=100 'owner="alice"'`.
        #[arg(value_name = "FIELD=JSON")]
        fields: Vec<String>,
        /// Take more fields from a JSON object in this file; `-` is standard input.
        #[arg(long, value_name = "FILE")]
        from: Option<String>,
        /// Fail if the state no longer has this version, which `get` shows.
        #[arg(long, value_name = "VERSION")]
        if_version: Option<String>,
    },
    /// Delete fields of one key, or its whole state with --all.
    Clear {
        #[command(flatten)]
        object: ObjectArgs,
        /// Names of fields.
        #[arg(required_unless_present = "all", conflicts_with = "all")]
        fields: Vec<String>,
        /// Delete all fields.
        #[arg(long)]
        all: bool,
        /// Fail if the state no longer has this version, which `get` shows.
        #[arg(long, value_name = "VERSION")]
        if_version: Option<String>,
    },
    /// Edit the state of one key in an editor. Fails if the state changes in the meantime.
    Edit {
        #[command(flatten)]
        object: ObjectArgs,
    },
    /// Rewrite all stored objects of a type with the running code, so that its `migrate`, `removed` and aliases can go.
    Migrate {
        /// Name of the object or workflow.
        service: String,
    },
}

/// The object to read or edit.
#[derive(Args)]
pub(crate) struct ObjectArgs {
    /// Name of the object or workflow.
    service: String,
    /// The object's key.
    key: String,
}

/// The entry to edit.
#[derive(Args)]
pub(crate) struct EntryArgs {
    #[command(flatten)]
    object: ObjectArgs,
    /// Name of the field.
    field: String,
    /// The entry's index or key, as JSON: `7` or `'"alice"'`.
    #[arg(value_name = "ENTRY", allow_negative_numbers = true)]
    entry_key: String,
    /// Fail if the state no longer has this version, which `get` shows.
    #[arg(long, value_name = "VERSION")]
    if_version: Option<String>,
}

impl ObjectArgs {
    fn path(&self) -> Path {
        Path::of(["services", &self.service, "state", &self.key])
    }

    fn shown(&self) -> String {
        clean(&format!("{}/{}", self.service, self.key))
    }
}

pub(crate) fn run(context: &CliContext, command: StateCommand) -> Result<(), CliError> {
    match command {
        StateCommand::Keys { service, prefix, page } => {
            let path = page.of(Path::of(["services", &service, "keys"]).with("prefix", prefix.as_deref()));
            context.show(&path, page.watch.watch, keys)
        }
        StateCommand::Get { object, moment } => {
            if let Some(state) = moment.read(context, &object, earlier::state)? {
                return context.output.result(&state, |style| describe(&object.shown(), &state, style));
            }
            let state = context.admin.get::<State>(&object.path())?;
            context.output.result(&state, |style| describe(&object.shown(), &state, style))
        }
        StateCommand::History(args) => history::run(context, &args),
        StateCommand::Restore(args) => repair::run(context, &args),
        StateCommand::Entries { object, field, from, page, moment } => {
            let read = |view: &dyn RawView, id| earlier::entries(view, &id, &field, from.as_deref(), &page);
            if let Some(page) = moment.read(context, &object, read)? {
                return context.output.result(&page, |style| entries(&page, style));
            }
            let path = Path::of(["services", &object.service, "state", &object.key, "entries", &field]);
            context.show(&page.of(path.with("from", from.as_deref())), page.watch.watch, entries)
        }
        StateCommand::SetEntry { entry, value } => {
            let set = vec![EntryValue { key: json_argument(&entry.entry_key)?, value: json_argument(&value)? }];
            let change = EntriesChange { version: entry.if_version.clone(), set, remove: Vec::new() };
            patch_entries(context, &entry, &change, "1 entry set")
        }
        StateCommand::ClearEntry { entry } => {
            let remove = vec![json_argument(&entry.entry_key)?];
            let key = clean(&entry.entry_key);
            let field = clean(&entry.field);
            context.output.confirm(&format!("Delete {key} in {field} of {}?", entry.object.shown()))?;
            let change = EntriesChange { version: entry.if_version.clone(), set: Vec::new(), remove };
            patch_entries(context, &entry, &change, "1 entry cleared")
        }
        StateCommand::Set { object, fields, from, if_version } => {
            let set = members(&fields, from.as_deref())?;
            if set.is_empty() {
                return Err(CliError::Usage("nothing to set: pass FIELD=JSON or --from FILE".to_owned()));
            }
            let summary = format!("{} set", count(set.len() as u64, "field"));
            patch(context, &object, &StateChange { version: if_version, set, clear: Vec::new() }, &summary)
        }
        StateCommand::Clear { object, all: true, if_version, .. } => {
            context.output.confirm(&format!("Delete the whole state of {}?", object.shown()))?;
            let path = object.path().with("version", if_version);
            let answer = context.admin.request(&Method::DELETE, &path)?;
            done(context, &object, &answer, "cleared")
        }
        StateCommand::Clear { object, fields, if_version, .. } => {
            let names = fields.iter().map(|name| clean(name)).collect::<Vec<_>>().join(", ");
            context.output.confirm(&format!("Delete {names} of {}?", object.shown()))?;
            let summary = format!("{} cleared", count(fields.len() as u64, "field"));
            patch(context, &object, &StateChange { version: if_version, set: BTreeMap::new(), clear: fields }, &summary)
        }
        StateCommand::Migrate { service } => migrate::run(context, &service),
        StateCommand::Edit { object } => edit_object(context, &object),
    }
}

fn edit_object(context: &CliContext, object: &ObjectArgs) -> Result<(), CliError> {
    let state = context.admin.get::<State>(&object.path())?;
    let edited = edit("state", &state.fields)?;
    let (set, clear) = difference(&state.fields, &edited.document);
    if set.is_empty() && clear.is_empty() {
        return context.output.result(&state, |_| format!("{} is unchanged\n", object.shown()));
    }
    let summary = format!("{} set, {} cleared", set.len(), clear.len());
    let body = StateChange { version: Some(state.version.clone()), set, clear };
    patch(context, object, &body, &summary).inspect_err(|_| context.output.note(&edited.keep()))
}

fn patch(context: &CliContext, object: &ObjectArgs, body: &StateChange, summary: &str) -> Result<(), CliError> {
    let answer = context.admin.request_with(&Method::PATCH, &object.path(), body)?;
    done(context, object, &answer, summary)
}

fn patch_entries(context: &CliContext, entry: &EntryArgs, body: &EntriesChange, summary: &str) -> Result<(), CliError> {
    let object = &entry.object;
    let path = Path::of(["services", &object.service, "state", &object.key, "entries", &entry.field]);
    let answer = context.admin.request_with(&Method::PATCH, &path, body)?;
    done(context, object, &answer, summary)
}

fn json_argument(text: &str) -> Result<Box<RawValue>, CliError> {
    serde_json::from_str(text)
        .map_err(|error| CliError::Usage(format!("`{text}` is not JSON: {error}; strings need quotes: '\"{text}\"'")))
}

fn done(
    context: &CliContext,
    object: &ObjectArgs,
    answer: &ParsedResponse<Edited>,
    summary: &str,
) -> Result<(), CliError> {
    context.output.result(answer, |_| {
        if answer.applied {
            return format!("{}: {summary}\n", object.shown());
        }
        let id = clean(&answer.invocation_id);
        format!("{}: accepted as {id}; it is queued after earlier invocations\n", object.shown())
    })
}

/// Merges the fields of the file and the command line. The command line takes precedence.
fn members(fields: &[String], from: Option<&str>) -> Result<BTreeMap<String, Box<RawValue>>, CliError> {
    let mut members: BTreeMap<_, _> = match from {
        None => BTreeMap::new(),
        Some(file) => serde_json::from_str(&read(file)?)
            .map_err(|error| CliError::Usage(format!("{file} is not a JSON object: {error}")))?,
    };
    for word in fields {
        let (name, value) =
            word.split_once('=').ok_or_else(|| CliError::Usage(format!("`{word}`: expected FIELD=JSON")))?;
        let value = serde_json::from_str(value).map_err(|error| {
            CliError::Usage(format!(
                "the value of `{name}` is not JSON: {error}; strings need quotes: '{name}=\"{value}\"'"
            ))
        })?;
        members.insert(name.to_owned(), value);
    }
    Ok(members)
}

fn read(file: &str) -> Result<String, CliError> {
    let mut bytes = Vec::new();
    let read = match file {
        "-" => std::io::stdin().lock().read_to_end(&mut bytes).map(drop),
        path => std::fs::read(path).map(|content| bytes = content),
    };
    let text =
        read.map_err(|error| error.to_string()).and_then(|()| input::decode(&bytes).map_err(|error| error.to_string()));
    text.map_err(|error| CliError::Local(format!("cannot read {file}: {error}")))
}

const KEYS: &[TableColumn] = &[TableColumn::new("KEY").shrinks(20)];

fn keys(page: &Keys, style: &Style) -> String {
    let rows = page.keys.iter().map(|key| vec![clean(key).into()]);
    table::render_or("No keys have state.", KEYS, rows, style) + &rest(page.next.as_deref(), style)
}

const ENTRIES: &[TableColumn] = &[TableColumn::new("KEY").shrinks(20), TableColumn::new("VALUE").shrinks(20)];

fn entries(page: &CollectionPage, style: &Style) -> String {
    if page.entries.is_empty() {
        return format!("No entries here; the field is a {}.\n", page.collection.words());
    }
    let cells = page.entries.iter().map(|entry| [clean(&entry.key.to_string()), clean(entry.value.get())]);
    let rows = cells.map(|cells| cells.map(Into::into).into());
    table::render(ENTRIES, rows, style) + &rest(page.next.as_deref(), style)
}

const FIELDS: &[TableColumn] = &[TableColumn::new("FIELD").shrinks(12), TableColumn::new("VALUE").shrinks(20)];

fn describe(object: &str, state: &State, style: &Style) -> String {
    let mut out = format!("{}\n", style.paint(Tone::Strong, object));
    let facts = [
        ("version", Some(clean(&state.version))),
        ("queued", Some(state.queued.to_string())),
        ("expires", state.expires_at.map(|at| style.time(at))),
    ];
    out += &table::facts(9, facts);
    let fields = state.fields.iter().map(|(name, value)| match state.collections.get(name) {
        Some(collection) => (name, format!("{}, {}", collection.words(), size(collection.bytes))),
        None => (name, value.get().to_owned()),
    });
    let binary = state.binary.iter().map(|(name, value)| (name, format!("base64 {value}")));
    let rows: Vec<Vec<TableCell>> =
        fields.chain(binary).map(|(name, value)| vec![clean(name).into(), clean(&value).into()]).collect();
    if rows.is_empty() {
        return out + "It has no state.\n";
    }
    out.push('\n');
    out.push_str(&table::render(FIELDS, rows, style));
    if !state.collections.is_empty() {
        out.push_str(&style.paint(Tone::Faint, "`abide state entries SERVICE KEY FIELD` lists the entries."));
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use serde_json::{Value, json};

    use super::*;

    const PLAIN: Style = Style { width: None, colors: false, absolute: false, now: SystemTime::UNIX_EPOCH };

    fn state(fields: &Value, binary: &Value) -> State {
        let document = json!({
            "service": "A", "key": "k", "version": "1.2", "queued": 3, "fields": fields, "binary": binary,
        });
        serde_json::from_value(document).unwrap()
    }

    #[test]
    fn values_are_json() {
        let read = |words: &[&str]| members(&words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>(), None);
        assert_eq!(
            serde_json::to_value(read(&["a=1", "b=\"x=y\"", "c=null"]).unwrap()).unwrap(),
            json!({"a": 1, "b": "x=y", "c": null})
        );
        assert!(read(&["a=x"]).unwrap_err().to_string().contains("'a=\"x\"'"));
        assert!(read(&["a"]).unwrap_err().to_string().contains("FIELD=JSON"));
    }

    #[test]
    fn state_renders_as_a_table() {
        assert_eq!(
            describe("A/k", &state(&json!({"balance": 5, "owner": "a\u{1b}b"}), &json!({})), &PLAIN),
            "A/k\n  version  1.2\n  queued   3\n\nFIELD    VALUE\nbalance  5\nowner    \"a\\u001bb\"\n"
        );
        assert!(describe("A/k", &state(&json!({}), &json!({})), &PLAIN).ends_with("\nIt has no state.\n"));
    }

    #[test]
    fn collection_renders_as_its_counts_and_pages() {
        let log = json!({ "kind": "log", "entries": 2, "first": 7, "closed": true, "bytes": 2048 });
        let mut state = state(&json!({"chat": {"$collection": "1"}}), &json!({}));
        state.collections = serde_json::from_value(json!({ "chat": log })).unwrap();
        let text = describe("A/k", &state, &PLAIN);
        assert!(
            text.contains("\nchat   closed log of 2 entries from index 7, 2.0 KiB\n`abide state entries"),
            "{text}"
        );
        let page = json!({ "collection": log, "entries": [{ "key": "a\u{9b}", "value": [1] }], "next": "n" });
        let text = entries(&serde_json::from_value(page).unwrap(), &PLAIN);
        assert_eq!(text, "KEY        VALUE\n\"a\\u{9b}\"  [1]\nNext page: --after n\n");
    }

    #[test]
    fn keys_render_with_a_paging_hint() {
        let page = Keys { keys: vec!["a".into(), "b\u{7}".into()], next: Some("n".into()), ..Keys::default() };
        assert_eq!(keys(&page, &PLAIN), "KEY\na\nb\\u{7}\nNext page: --after n\n");
        assert_eq!(keys(&Keys::default(), &PLAIN), "No keys have state.\n");
    }

    #[test]
    fn binary_fields_render_as_base64() {
        let text = describe("A/k", &state(&json!({}), &json!({"raw": "AAE="})), &PLAIN);
        assert!(text.ends_with("\n\nFIELD  VALUE\nraw    base64 AAE=\n"), "{text}");
    }
}
