//! `abide quotas`: limits on the requests and stored bytes of tokens and services.

use abide_api::{Quota, QuotaBody, Quotas};
use clap::{ArgGroup, Subcommand};
use serde_json::Value;
use ureq::http::Method;

use crate::api::{HttpResponse, Path};
use crate::context::CliContext;
use crate::error::CliError;
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, clean, size};

#[derive(Subcommand)]
pub(crate) enum QuotasCommand {
    /// List quotas with their usage.
    #[command(visible_alias = "ls")]
    List,
    /// Create or change a quota for the whole cluster. An omitted limit keeps its value.
    #[command(group = ArgGroup::new("limits").required(true).multiple(true))]
    Set {
        /// `token/NAME` or `service/NAME`.
        #[arg(value_parser = name)]
        quota: QuotaName,
        /// Ingress requests per second on all nodes together, or `none`.
        #[arg(long, visible_alias = "rate", group = "limits", value_name = "NUMBER", value_parser = rate)]
        requests_per_second: Option<RateLimit>,
        /// A size such as `10GiB`, or `none`.
        #[arg(long, group = "limits", value_name = "SIZE")]
        stored_bytes: Option<String>,
    },
    /// Remove a quota.
    #[command(visible_alias = "rm")]
    Remove {
        /// `token/NAME` or `service/NAME`.
        #[arg(value_parser = name)]
        quota: QuotaName,
    },
}

#[derive(Clone)]
pub(crate) struct QuotaName {
    kind: String,
    name: String,
}

#[derive(Clone)]
pub(crate) struct RateLimit(Option<u32>);

fn name(text: &str) -> Result<QuotaName, &'static str> {
    let parts = text.trim().split_once('/');
    let quota = parts.map(|(kind, name)| QuotaName { kind: kind.to_ascii_lowercase(), name: name.trim().to_owned() });
    quota
        .filter(|quota| matches!(quota.kind.as_str(), "token" | "service") && !quota.name.is_empty())
        .ok_or("write `token/NAME` or `service/NAME`")
}

fn rate(text: &str) -> Result<RateLimit, &'static str> {
    let number = (!is_none(text)).then(|| text.trim().trim_end_matches("/s").parse());
    number.transpose().map(RateLimit).map_err(|_| "write a whole number such as `100`, or `none`")
}

fn is_none(text: &str) -> bool {
    text.trim().eq_ignore_ascii_case("none")
}

pub(crate) fn run(context: &CliContext, command: QuotasCommand) -> Result<(), CliError> {
    let all = || context.admin.get::<Quotas>(&Path::of(["quotas"]));
    match command {
        QuotasCommand::List => {
            let all = all()?;
            context.output.result(&all, |style| list(&all.quotas, style))
        }
        QuotasCommand::Set { quota: QuotaName { kind, name }, requests_per_second, stored_bytes } => {
            let full_name = format!("{kind}/{name}");
            let before = all()?.read().quotas.into_iter().find(|quota| quota.name == full_name).unwrap_or_default();
            let body = QuotaBody {
                requests_per_second: requests_per_second.map_or(before.requests_per_second, |rate| rate.0),
                stored_bytes: match stored_bytes {
                    Some(size) => (!is_none(&size)).then_some(Value::String(size)),
                    None => before.stored_bytes.map(Value::from),
                },
            };
            let quota =
                context.admin.request_with::<Quota>(&Method::PUT, &Path::of(["quotas", &kind, &name]), &body)?;
            // The name may belong to a JWT or a later deployment, so an unknown one is no error.
            let subject = context.admin.send(&Method::GET, &Path::of([format!("{kind}s").as_str(), &name]));
            if let Some(note) = subject.ok().and_then(|response| misspelling(&kind, &name, &response)) {
                context.output.note(&clean(&note));
            }
            context.output.result(&quota, |style| list(std::slice::from_ref(&quota), style))
        }
        QuotasCommand::Remove { quota: QuotaName { kind, name } } => {
            let quota = context.admin.request::<Quota>(&Method::DELETE, &Path::of(["quotas", &kind, &name]))?;
            context.output.result(&quota, |_| format!("Removed the quota {}\n", clean(&quota.name)))
        }
    }
}

/// Returns a warning unless the subject has exactly this name. Tokens are found in any letter case, but quotas are not.
fn misspelling(kind: &str, name: &str, subject: &HttpResponse) -> Option<String> {
    if subject.status == 404 {
        return Some(format!("There is no {kind} `{name}` yet; check the spelling."));
    }
    let document: Value = serde_json::from_str(&subject.body).ok()?;
    let exact = document["name"].as_str().filter(|exact| *exact != name)?;
    Some(format!("This quota does not apply to the {kind} `{exact}`, because the letter case differs."))
}

const COLUMNS: &[TableColumn] = &[
    TableColumn::new("QUOTA").shrinks(20),
    TableColumn::new("REQUESTS/S").right(),
    TableColumn::new("RATE LIMIT").right(),
    TableColumn::new("STORED").right(),
    TableColumn::new("STORAGE LIMIT").right(),
];

fn list(quotas: &[Quota], style: &Style) -> String {
    let row = |quota: &Quota| -> Vec<TableCell> {
        vec![
            clean(&quota.name).into(),
            TableCell::number(Some(quota.used_requests_per_second)),
            TableCell::number(quota.requests_per_second),
            quota.used_bytes.map(size).into(),
            quota.stored_bytes.map(size).into(),
        ]
    };
    table::render_or("No quotas.", COLUMNS, quotas.iter().map(row), style)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_for_token_in_other_case_gets_a_warning() {
        let found =
            HttpResponse { status: 200, body: r#"{"name":"app","role":"invoke"}"#.to_owned(), founded_at: None };
        assert_eq!(misspelling("token", "app", &found), None);
        assert!(misspelling("token", "APP", &found).unwrap().contains("`app`"));
        let missing = HttpResponse { status: 404, body: String::new(), founded_at: None };
        assert!(misspelling("token", "other", &missing).unwrap().contains("no token `other`"));
    }
}
