//! `abide indexes`: lists, creates, drops and queries indexes.

use std::cell::LazyCell;

use abide_api::{IndexBody, IndexColumn, IndexList, IndexMatch, IndexMatches, IndexStatus, IndexSummary, IndexTotal};
use clap::{Args, Subcommand};
use serde_json::json;
use ureq::http::Method;

use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::paging::{PageArgs, WatchArgs, rest};
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, Tone, clean, count, yes_no};

#[derive(Subcommand)]
pub(crate) enum IndexesCommand {
    /// List the versions of all indexes, with their progress.
    #[command(visible_alias = "ls")]
    List {
        /// Show only the indexes of this service.
        service: Option<String>,
        #[command(flatten)]
        watch: WatchArgs,
    },
    /// Index the JSON state of a deployment's service. Rust types declare their indexes in the code.
    Create {
        #[command(flatten)]
        named: IndexNameArgs,
        /// One to four state fields. A name may end in `:bool`, `:number`, `:text`, `:time` or `:millis`.
        #[arg(required = true, value_name = "FIELD")]
        fields: Vec<String>,
        /// Store a count for each value of the first field.
        #[arg(long)]
        counted: bool,
        /// Let every client that may call the service query the index on the ingress.
        #[arg(long)]
        public: bool,
    },
    /// Remove the versions of an index that no running node declares. The state stays.
    Drop(IndexNameArgs),
    /// List the objects that match, in the order of the index.
    Find {
        #[command(flatten)]
        query: IndexQueryArgs,
        /// Start with the highest values.
        #[arg(long)]
        desc: bool,
        #[command(flatten)]
        page: PageArgs,
    },
    /// Count the objects that match.
    Count {
        #[command(flatten)]
        query: IndexQueryArgs,
        #[command(flatten)]
        watch: WatchArgs,
    },
}

#[derive(Args)]
pub(crate) struct IndexNameArgs {
    /// The object type or workflow.
    service: String,
    /// The name of the index.
    index: String,
}

impl IndexNameArgs {
    fn path(&self) -> Path {
        Path::of(["indexes", &self.service, &self.index])
    }

    fn fields(&self, context: &CliContext) -> Option<Vec<IndexColumn>> {
        let all = context.admin.get::<IndexList>(&Path::of(["indexes"]).with("service", Some(&self.service))).ok()?;
        all.indexes.iter().find(|index| index.current && index.name == self.index).map(|index| index.fields.clone())
    }
}

#[derive(Args)]
pub(crate) struct IndexQueryArgs {
    #[command(flatten)]
    named: IndexNameArgs,
    /// The value of the first field; repeat it for the next ones. Values are JSON, and strings need no quotes.
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    eq: Vec<String>,
    /// The field after those of --eq is greater than this.
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true, conflicts_with = "gte")]
    gt: Option<String>,
    /// The field after those of --eq is at least this.
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    gte: Option<String>,
    /// The field after those of --eq is less than this.
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true, conflicts_with = "lte")]
    lt: Option<String>,
    /// The field after those of --eq is at most this.
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    lte: Option<String>,
    /// Search this scope instead of the keys without a scope.
    #[arg(long)]
    scope: Option<String>,
}

impl IndexQueryArgs {
    fn of(&self, path: Path) -> Path {
        let path = self.eq.iter().fold(path, |path, value| path.with("eq", Some(value)));
        path.with("gt", self.gt.as_ref())
            .with("gte", self.gte.as_ref())
            .with("lt", self.lt.as_ref())
            .with("lte", self.lte.as_ref())
            .with("scope", self.scope.as_ref())
    }
}

pub(crate) fn run(context: &CliContext, command: IndexesCommand) -> Result<(), CliError> {
    let CliContext { admin, output, .. } = context;
    match command {
        IndexesCommand::List { service, watch } => {
            let path = Path::of(["indexes"]).with("service", service);
            context.show(&path, watch.watch, |all: &IndexList, style| list(&all.indexes, style))
        }
        IndexesCommand::Create { named, fields, counted, public } => {
            let body = IndexBody { fields, counted, public };
            let created = admin.request_with::<IndexSummary>(&Method::PUT, &named.path(), &body)?;
            output.result(&created, |style| list(std::slice::from_ref(&*created), style))?;
            if created.status != IndexStatus::Ready {
                output.note("Queries fail until the index is ready. Follow it with `abide indexes list --watch`.");
            }
            Ok(())
        }
        IndexesCommand::Drop(named) => {
            let name = clean(&format!("{}/{}", named.service, named.index));
            output.confirm(&format!("Drop the versions of {name} that no running node declares?"))?;
            admin.send(&Method::DELETE, &named.path())?.success()?;
            output.result(&json!({ "service": named.service, "name": named.index }), |_| format!("Dropping {name}\n"))
        }
        IndexesCommand::Find { query, desc, page } => {
            let path = page.of(query.of(query.named.path())).with("order", desc.then_some("desc"));
            // `--json` needs no fields. Without them, times appear as numbers.
            let fields = LazyCell::new(|| query.named.fields(context).unwrap_or_default());
            context.show(&path, page.watch.watch, |found: &IndexMatches, style| {
                hits(found, &fields, style) + &caveats(found.other_kinds, found.unmigrated)
            })
        }
        IndexesCommand::Count { query, watch } => {
            let path = query.of(Path::of(["indexes", &query.named.service, &query.named.index, "count"]));
            context.show(&path, watch.watch, |found: &IndexTotal, _| {
                total(found) + &caveats(found.other_kinds, found.unmigrated)
            })
        }
    }
}

const LIST_COLUMNS: &[TableColumn] = &[
    TableColumn::new("SERVICE").shrinks(12),
    TableColumn::new("INDEX").shrinks(12),
    TableColumn::new("FIELDS").shrinks(12),
    TableColumn::new("UNIQUE").optional(2),
    TableColumn::new("COUNTED").optional(3),
    TableColumn::new("PUBLIC").optional(2),
    TableColumn::new("USAGE"),
    TableColumn::new("STATUS"),
    TableColumn::new("PROGRESS").shrinks(20),
    TableColumn::new("DIFFERENCES").shrinks(20).optional(1),
];

fn list(indexes: &[IndexSummary], style: &Style) -> String {
    let row = |index: &IndexSummary| -> Vec<TableCell> {
        vec![
            clean(&index.service).into(),
            clean(&index.name).into(),
            clean(&index.field_list()).into(),
            yes_no(index.unique).into(),
            yes_no(index.counted).into(),
            yes_no(index.public).into(),
            index.usage.word().into(),
            status(index.status),
            index.progress().into(),
            clean(&index.differences.join(", ")).into(),
        ]
    };
    table::render_or("No indexes.", LIST_COLUMNS, indexes.iter().map(row), style)
}

pub(crate) fn status(status: IndexStatus) -> TableCell {
    match status {
        IndexStatus::Ready => TableCell::toned("ready", Tone::Good),
        IndexStatus::Building => TableCell::toned("building", Tone::Calm),
        IndexStatus::Missing => TableCell::toned("missing", Tone::Warning),
        IndexStatus::Dropping => TableCell::toned("dropping", Tone::Faint),
        IndexStatus::Unknown => TableCell::toned("unknown", Tone::Faint),
    }
}

fn hits(page: &IndexMatches, fields: &[IndexColumn], style: &Style) -> String {
    if page.hits.is_empty() {
        return "No object matches.\n".to_owned();
    }
    let columns = [TableColumn::new("KEY"), TableColumn::new("VALUES").shrinks(20), TableColumn::new("NOTE")];
    let row = |hit: &IndexMatch| -> Vec<TableCell> {
        let values = hit.values.iter().enumerate().map(|(position, value)| {
            let time = fields.get(position).and_then(|field| field.time(value));
            time.map_or_else(|| clean(value.get()), |time| time.to_string())
        });
        let values: Vec<_> = values.collect();
        vec![clean(&hit.key).into(), values.join(", ").into(), hit.partial.then(|| "partial".to_owned()).into()]
    };
    table::render(&columns, page.hits.iter().map(row), style) + &rest(page.next.as_deref(), style)
}

const UNMIGRATED: &str = "The index may hold values from before `migrate`: see `abide status`.\n";

fn omitted(objects: u64) -> String {
    if objects == 0 {
        return String::new();
    }
    format!("The range omits {} whose value has another kind than the field.\n", count(objects, "object"))
}

fn caveats(other_kinds: u64, is_unmigrated: bool) -> String {
    omitted(other_kinds) + if is_unmigrated { UNMIGRATED } else { "" }
}

fn total(total: &IndexTotal) -> String {
    format!("{}{}\n", if total.exact { "" } else { "at least " }, total.count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hits_show_only_millis_as_times() {
        let style = Style { width: None, colors: false, absolute: false, now: std::time::UNIX_EPOCH };
        let fields = ["number", "millis", "millis", "millis"]
            .map(|kind| IndexColumn { kind: kind.into(), ..IndexColumn::default() });
        let page = r#"{"hits":[{"key":"a","values":[1500,1500,null,253402300800000]}]}"#;
        let text = hits(&serde_json::from_str(page).unwrap(), &fields, &style);
        assert!(text.contains("1500, 1970-01-01T00:00:01.500Z, null, 253402300800000"), "{text}");
    }

    #[test]
    fn index_output_shows_progress_and_cuts_without_control_characters() {
        let style = Style { width: None, colors: false, absolute: false, now: std::time::UNIX_EPOCH };
        let index = IndexSummary {
            name: "by\u{1b}".into(),
            status: IndexStatus::Building,
            partitions: 8,
            ready_partitions: 3,
            backfilled: 512,
            differences: vec!["not counted".into(), "\u{1b}".into()],
            ..IndexSummary::default()
        };
        let page = r#"{"hits":[{"key":"a\u001b","values":["x",1.50],"partial":true}],"next":"c"}"#;
        let text = list(&[index], &style) + &hits(&serde_json::from_str(page).unwrap(), &[], &style);
        for part in ["building  512 objects, 3 of 8 partitions  not counted", "\"x\", 1.50  partial", "--after"] {
            assert!(text.contains(part) && !text.contains('\u{1b}'), "{text}");
        }
        assert_eq!(total(&IndexTotal { count: 7, ..IndexTotal::default() }), "at least 7\n");
    }
}
