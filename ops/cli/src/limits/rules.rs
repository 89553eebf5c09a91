//! `abide limits rules`, `set` and `unset`: the concurrency rules of scopes and limit keys.

use std::num::NonZeroU32;

use abide_api::{Rule, RuleBody, RuleLimits, RuleRemoval, Rules};
use ureq::http::Method;

use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, clean};

const COLUMNS: &[TableColumn] =
    &[TableColumn::new("PATTERN"), TableColumn::new("ALLOWS"), TableColumn::new("DESCRIPTION").shrinks(12)];

pub(super) fn list(context: &CliContext) -> Result<(), CliError> {
    let found = context.admin.get::<Rules>(&Path::of(["rules"]))?;
    context.output.result(&found, |style| render(&found.rules, style))
}

pub(super) fn set(
    context: &CliContext,
    pattern: String,
    concurrency: NonZeroU32,
    description: Option<String>,
) -> Result<(), CliError> {
    let limits = RuleLimits { concurrency: Some(concurrency) };
    let body = [RuleBody { pattern, limits, description, ..RuleBody::default() }];
    let stored = context.admin.request_with::<Vec<Rule>>(&Method::PUT, &Path::of(["limits", "rules"]), &body)?;
    context.output.result(&stored, |style| render(&stored, style))
}

pub(super) fn unset(context: &CliContext, pattern: &str) -> Result<(), CliError> {
    let path = Path::of(["limits", "rules", "bulk-delete"]);
    let body = [RuleRemoval { pattern: pattern.to_owned(), expected_version: None }];
    let removed = context.admin.request_with::<Vec<String>>(&Method::POST, &path, &body)?;
    if removed.is_empty() {
        let message = format!("no rule has the pattern `{}`", clean(pattern));
        return Err(CliError::Answered { status: 404, message, code: None });
    }
    context.output.result(&removed, |_| "removed\n".to_owned())
}

fn render(rules: &[Rule], style: &Style) -> String {
    let row = |rule: &Rule| -> Vec<TableCell> {
        let allows = match rule.limits.concurrency {
            _ if rule.disabled => "disabled".to_owned(),
            Some(concurrency) => format!("{concurrency} at a time"),
            None => "any number".to_owned(),
        };
        vec![clean(&rule.pattern).into(), allows.into(), rule.description.as_deref().map(clean).into()]
    };
    table::render_or("There are no rules.", COLUMNS, rules.iter().map(row), style)
}
