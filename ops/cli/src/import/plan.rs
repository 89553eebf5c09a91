//! Describes what an import would move, and finds its obstacles before either server changes.

use std::collections::HashSet;

use abide_api::{Keys, Settings};
use abide_model::limits::{BODY_BYTES_MAX, KEY_BYTES_MAX};
use abide_model::protocol::scope::SCOPE_BYTES_MAX;
use abide_model::setting::STATE_BYTES;
use serde::Serialize;

use super::pass;
use super::restate::Restate;
use super::row::{InvocationSummary, SourceInvocation};
use super::signals::JOURNAL_RETENTION_MS_MIN;
use super::switch::Catalog;
use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::invocations::matching;
use crate::text::{Style, clean, count};

/// The bytes that a scope adds to a key at most, with its brackets.
const QUALIFIER_BYTES_MAX: usize = SCOPE_BYTES_MAX + "⟦⟧".len();
const WITHOUT_JOURNAL: &str = "These invocations retain their journals for less than an hour. The import could miss \
                               the signals, cancellations and awakeable results that they send, so it needs \
                               --allow-missing-journals:";

#[derive(Serialize)]
pub(super) struct ImportPlan {
    has_begun: bool,
    deployments: Vec<String>,
    objects: u64,
    results: u64,
    delayed: u64,
    queued: u64,
    started: Vec<InvocationSummary>,
    /// The invocations that may run on Restate, and whose journals end too soon after them.
    pub(super) without_journal: Vec<InvocationSummary>,
    /// Kafka subscriptions, which do not move.
    subscriptions: Vec<String>,
}

pub(super) fn read(restate: &Restate, catalog: &Catalog, context: &CliContext) -> Result<ImportPlan, CliError> {
    if catalog.deployments.is_empty() {
        return Err(CliError::Local("Restate has no services".to_owned()));
    }
    if !catalog.is_switched() {
        check_sizes(restate)?;
        check_states(restate, context)?;
        for deployment in &catalog.deployments {
            deployment.register(context, true)?;
        }
        catalog.services().try_for_each(|service| check_unused(&service.name, context))?;
    }
    let (started, waiting): (Vec<_>, Vec<_>) =
        pass::unfinished(restate)?.into_iter().partition(|row| row.may_have_started(catalog));
    let delayed = waiting.iter().filter(|row| row.is_scheduled()).count() as u64;
    let busy: HashSet<_> = started.iter().filter_map(SourceInvocation::object).collect();
    let on_busy_keys = waiting.iter().filter(|row| row.object().is_some_and(|object| busy.contains(&object)));
    let without_journal = (started.iter().chain(on_busy_keys))
        .filter(|row| row.journal_retention_ms.unwrap_or_default() < JOURNAL_RETENTION_MS_MIN);
    Ok(ImportPlan {
        has_begun: catalog.is_switched(),
        without_journal: without_journal.map(|row| row.summary(catalog)).collect(),
        deployments: catalog.deployments.iter().map(|deployment| deployment.address().to_owned()).collect(),
        objects: restate.count("(SELECT DISTINCT scope, service_name, service_key FROM state)")?,
        results: restate.count("sys_invocation_status WHERE status = 'completed'")?,
        delayed,
        queued: waiting.len() as u64 - delayed,
        started: started.iter().map(|row| row.summary(catalog)).collect(),
        subscriptions: restate.subscriptions()?,
    })
}

fn check_sizes(restate: &Restate) -> Result<(), CliError> {
    let too_long = |key: &str| {
        format!("octet_length({key}) + CASE WHEN scope IS NULL THEN 0 ELSE {QUALIFIER_BYTES_MAX} END > {KEY_BYTES_MAX}")
    };
    let fields = format!(
        "state WHERE key IS NULL OR key_length > {KEY_BYTES_MAX} OR value_length > {BODY_BYTES_MAX} OR {}",
        too_long("service_key")
    );
    let invocations =
        format!("sys_invocation_status WHERE {} OR {}", too_long("target_service_key"), too_long("idempotency_key"));
    for from in [fields, invocations] {
        if restate.count(&from)? > 0 {
            return Err(CliError::Local(format!(
                "some names or values exceed Abide's limits; this query on Restate finds them: SELECT * FROM {from}"
            )));
        }
    }
    Ok(())
}

/// An object above the limit would move, but could not grow.
fn check_states(restate: &Restate, context: &CliContext) -> Result<(), CliError> {
    let name = STATE_BYTES.name;
    let settings = context.admin.get::<Settings>(&Path::of(["cluster", "settings"]))?.read().settings;
    let limit = settings.into_iter().find(|setting| setting.name == name).and_then(|setting| setting.value);
    let Some(limit) = limit.and_then(|text| text.parse::<u64>().ok()) else { return Ok(()) };
    let object = "scope, service_name, service_key";
    let sql = format!("SELECT {object} FROM state GROUP BY {object} HAVING sum(key_length + value_length) > {limit}");
    if restate.count(&format!("({sql})"))? > 0 {
        return Err(CliError::Local(format!(
            "some objects exceed {limit} bytes; raise `{name}` with `abide cluster config set`; this query on Restate \
             finds them: {sql}"
        )));
    }
    Ok(())
}

/// The import could not merge two histories of one key.
fn check_unused(service: &str, context: &CliContext) -> Result<(), CliError> {
    let has_keys = match context.admin.get::<Keys>(&Path::of(["services", service, "keys"])) {
        Err(CliError::Answered { status: 404, .. }) => return Ok(()),
        // A service without keys has no such list.
        Err(CliError::Answered { status: 400, .. }) => false,
        keys => !keys?.keys.is_empty(),
    };
    let filter = format!("service={service}");
    if has_keys || matching(context, &filter, None).next().transpose()?.is_some() {
        let text = format!("Abide already has state or invocations of `{service}`; import into a cluster without them");
        return Err(CliError::Local(clean(&text)));
    }
    Ok(())
}

impl ImportPlan {
    pub(super) fn render(&self, style: &Style) -> String {
        let heading = if self.has_begun {
            "The import has begun. With the data that has moved, it covers"
        } else {
            "The import moves"
        };
        let mut text = format!("{heading}:\n");
        for address in &self.deployments {
            text += &format!("  the deployment {}\n", clean(address));
        }
        for (number, noun) in [
            (self.objects, "object"),
            (self.results, "retained result"),
            (self.delayed, "delayed call"),
            (self.queued, "queued call"),
        ] {
            text += &format!("  {}\n", count(number, noun));
        }
        text += &super::subscription_lines(&self.subscriptions);
        text += &super::started_table(&self.started, style);
        text + &super::invocation_table(WITHOUT_JOURNAL, &self.without_journal, style)
    }
}
