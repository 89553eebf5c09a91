//! The SQL page. The statement is in the URL and runs once per load, without live updates.

use abide_api::QueryTable;
use maud::{Html, html};
use serde_json::Value;
use tokio::time::Instant;

use super::PageContent;
use crate::address::Address;
use crate::text;
use crate::visit::Visit;
use crate::widget::{self, icon, value};

/// The error code of a node that was built without SQL.
const NO_SQL: &str = "AB0422";
const ROWS_MAX: usize = 500;
const SCHEMA_ROWS_MAX: usize = 5_000;
const SCHEMA: &str =
    "SELECT table_name, column_name FROM information_schema.columns ORDER BY table_name, ordinal_position";
const EXAMPLES: [(&str, &str); 3] = [
    ("Invocations by status", "SELECT status, count(*) AS invocations\nFROM sys_invocation\nGROUP BY status"),
    (
        "Oldest unfinished",
        "SELECT id, target, status, created_at\nFROM sys_invocation\nWHERE status != 'completed'\nORDER BY created_at\nLIMIT 20",
    ),
    (
        "Objects per service",
        "SELECT service_name, count(DISTINCT service_key) AS objects\nFROM state\nGROUP BY service_name",
    ),
];

fn address(sql: &str) -> Address {
    Address::new("/ui/sql").with("query", sql)
}

pub(super) async fn page(visit: &Visit) -> PageContent {
    let sql = visit.here.get("query").trim().replace("\r\n", "\n");
    let begun = Instant::now();
    let result = if sql.is_empty() { None } else { Some(visit.api.query(&sql, ROWS_MAX).await) };
    let took = text::latency(begun.elapsed().as_secs_f64() * 1e3);
    let schema = visit.api.query(SCHEMA, SCHEMA_ROWS_MAX).await;
    let about = "Read-only queries over invocations, state and the cluster";
    if let Err(error) = &schema
        && error.code.as_deref() == Some(NO_SQL)
    {
        let empty = widget::empty(icon::TABLE, "SQL is not available.", widget::reason(error));
        let body = html! { (widget::heading("SQL", about, "")) div class="card" { (empty) } };
        return PageContent { is_live: false, ..PageContent::new("SQL", body) };
    }
    let examples =
        widget::dropdown("Examples", html! { @for (label, sql) in EXAMPLES { a href=(address(sql)) { (label) } } });
    let body = html! {
        (widget::heading("SQL", about, examples))
        div class="columns" {
            div {
                form class="card editor" action="/ui/sql" {
                    textarea name="query" rows="7" aria-label="SQL statement" spellcheck="false" required { (if sql.is_empty() { EXAMPLES[0].1 } else { &sql }) }
                    footer { span { span class="scripted" { kbd { "Ctrl" } " " kbd { "Enter" } } } button class="primary" { "Run query" } }
                }
                @if let Some(result) = result {
                    (widget::or_error(result, |table| rows(&table, &took)))
                    (widget::command(&format!("abide sql {}", text::operands(&[&sql]))))
                }
            }
            (widget::card("Tables", "", widget::or_error(schema, |schema| tables(&schema))))
        }
    };
    PageContent { is_live: false, ..PageContent::new("SQL", body) }
}

fn rows(table: &QueryTable, took: &str) -> Html {
    let count = text::count(table.rows.len() as u64, "row");
    let body = html! {
        @if let Some(error) = &table.error { (widget::notice("bad", format!("The result is incomplete: {}", error.message))) }
        @if table.truncated { (widget::notice("", format!("These are the first {count}. The command below returns the rest too."))) }
        div class="grid" tabindex="0" role="region" aria-label="Rows" { table {
            thead { tr { @for column in &table.columns { th.number[column.kind == "number"] { (column.name) } } } }
            tbody { @for row in &table.rows { tr { @for (column, value) in table.columns.iter().zip(row) { td.number[column.kind == "number"] { (cell(value)) } } } } }
        } }
    };
    widget::card("Result", html! { span class="hint" { (count) " in " (took) } }, body)
}

fn cell(value: &Value) -> Html {
    match value {
        Value::Null => html! { i class="hint" { "null" } },
        Value::String(id) if id.starts_with("inv_1") => html! { a href=(Address::invocation(id)) { code { (id) } } },
        Value::String(text) => value::inline(text),
        other => value::inline(&other.to_string()),
    }
}

fn tables(schema: &QueryTable) -> Html {
    let columns: Vec<_> =
        schema.rows.iter().filter_map(|row| Some((row.first()?.as_str()?, row.get(1)?.as_str()?))).collect();
    html! {
        @for table in columns.chunk_by(|left, right| left.0 == right.0) {
            @let name = table[0].0;
            details class="fold" {
                summary { code { (name) } }
                ul {
                    li { a href=(address(&format!("SELECT * FROM \"{}\" LIMIT 20", name.replace('"', "\"\"")))) { "Show 20 rows" } }
                    @for (_, column) in table { li { code { (column) } } }
                }
            }
        }
        @if schema.truncated || schema.error.is_some() { footer { "This list is incomplete." } }
    }
}
