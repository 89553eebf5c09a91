//! `abide sql`.

use std::io::Read as _;

use abide_api::{QueryBody, QueryColumn, Refused, input};
use clap::Args;
use serde::Deserialize;
use serde_json::value::RawValue;
use ureq::http::Method;

use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, clean, count};

/// Most bytes read from standard input.
const INPUT_BYTES_MAX: u64 = 1 << 20;

#[derive(Args)]
pub(crate) struct SqlCommand {
    /// One statement, or `-` to read it from standard input. `SHOW TABLES` lists the tables.
    statement: String,
    /// The freshness of the data: `linear` (default), `bounded=500ms`, or `stale`, which needs no quorum.
    #[arg(long, value_name = "MODE")]
    read: Option<String>,
}

/// [`abide_api::QueryTable`] with unparsed values, so that decimals keep all their digits.
#[derive(Deserialize)]
struct RawTable {
    columns: Vec<QueryColumn>,
    rows: Vec<Vec<Box<RawValue>>>,
    error: Option<Refused>,
}

pub(crate) fn run(context: &CliContext, command: SqlCommand) -> Result<(), CliError> {
    let query = if command.statement == "-" { read_input()? } else { command.statement };
    let path = Path::of(["query"]).with("format", Some("table")).with("read", command.read);
    let result = context.admin.request_with::<RawTable>(&Method::POST, &path, &QueryBody { query, max_rows: None })?;
    if let Some(error) = &result.error {
        return Err(CliError::Local(clean(&error.message)));
    }
    context.output.result(&result, |style| render(&result, style))?;
    if !context.output.is_json() {
        context.output.note(&count(result.rows.len() as u64, "row"));
    }
    Ok(())
}

fn read_input() -> Result<String, CliError> {
    let failed = |reason: String| CliError::Usage(format!("cannot read the statement from standard input: {reason}"));
    let mut bytes = Vec::new();
    std::io::stdin().take(INPUT_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|error| failed(error.to_string()))?;
    if bytes.len() as u64 > INPUT_BYTES_MAX {
        return Err(failed(format!("it has more than {INPUT_BYTES_MAX} bytes")));
    }
    input::decode(&bytes).map_err(|error| failed(error.to_string()))
}

fn render(result: &RawTable, style: &Style) -> String {
    let titles: Vec<_> = result.columns.iter().map(|column| clean(&column.name)).collect();
    let columns = titles.iter().zip(&result.columns).map(|(title, column)| match column.kind.as_str() {
        "number" => TableColumn::new(title).right(),
        _ => TableColumn::new(title),
    });
    let cell =
        |json: &str| serde_json::from_str(json).unwrap_or_else(|_| Some(json.to_owned())).map(|text| clean(&text));
    let rows = result.rows.iter().map(|row| {
        (0..titles.len()).map(|index| TableCell::from(row.get(index).and_then(|value| cell(value.get())))).collect()
    });
    table::render(&columns.collect::<Vec<_>>(), rows, style)
}
