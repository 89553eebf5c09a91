//! `abide audit`: the log of changes, reads of payloads and refusals.

use abide_api::{Audit, AuditEntry};
use clap::Args;

use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::paging::{PageArgs, rest};
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, Tone, clean};

#[derive(Args)]
pub(crate) struct AuditArgs {
    /// Show only the requests of this token or JWT subject.
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    page: PageArgs,
}

pub(crate) fn run(context: &CliContext, AuditArgs { name, page }: AuditArgs) -> Result<(), CliError> {
    context.show(&page.of(Path::of(["audit"]).with("name", name.as_deref())), page.watch.watch, list)
}

const COLUMNS: &[TableColumn<'_>] = &[
    TableColumn::new("WHEN"),
    TableColumn::new("CALLER").shrinks(12),
    TableColumn::new("FROM"),
    TableColumn::new("NODE").optional(1),
    TableColumn::new("REQUEST").shrinks(24),
    TableColumn::new("STATUS"),
    TableColumn::new("DETAIL").shrinks(12),
];

fn list(page: &Audit, style: &Style) -> String {
    if page.entries.is_empty() {
        return "There are no audit entries.\n".to_owned();
    }
    let rows = page.entries.iter().map(|entry| row(entry, style));
    table::render(COLUMNS, rows, style) + &rest(page.next.as_deref(), style)
}

fn row(entry: &AuditEntry, style: &Style) -> Vec<TableCell> {
    let kind = if entry.issuer.is_some() { " (JWT)" } else { "" };
    let repeats = if entry.count > 1 { format!(" ×{}", entry.count) } else { String::new() };
    vec![
        style.time(entry.time).into(),
        (clean(entry.name.as_deref().unwrap_or("-")) + kind).into(),
        entry.address.as_deref().map(clean).into(),
        clean(&entry.node).into(),
        clean(&format!("{} {}", entry.method, entry.path)).into(),
        TableCell::toned(format!("{}{repeats}", entry.status), if entry.status < 400 { Tone::Good } else { Tone::Bad }),
        entry.detail.as_deref().map(clean).into(),
    ]
}
