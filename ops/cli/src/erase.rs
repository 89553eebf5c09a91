//! `abide erase` and `abide cluster compact`.

use std::time::Duration;

use abide_api::{Compacted, Erasure, ErasureBody, Keys};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use ureq::http::Method;

use crate::api::{ParsedResponse, Path};
use crate::context::CliContext;
use crate::error::CliError;
use crate::text::clean;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Args)]
pub(crate) struct EraseArgs {
    /// Name of the object or workflow.
    service: String,
    /// The key to erase.
    #[arg(required_unless_present = "prefix", conflicts_with = "prefix")]
    key: Option<String>,
    /// Erase every key with this prefix.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    /// Show the keys with state that would be erased, and erase nothing.
    #[arg(long)]
    dry_run: bool,
}

/// Starts an erasure and waits for its end.
pub(crate) fn run(context: &CliContext, args: EraseArgs) -> Result<(), CliError> {
    if args.dry_run {
        let keys = preview(context, &args)?;
        return context.output.result(&keys, |_| format!("{}\nNothing was erased.\n", describe(&keys)));
    }
    if args.prefix.is_some() {
        match preview(context, &args) {
            Ok(keys) => context.output.note(&describe(&keys)),
            // An erasure can begin while a partition has no leader.
            Err(error @ CliError::Answered { status: 429 | 503 | 504, .. }) => {
                context.output.note(&format!("The keys cannot be counted: {error}"));
            }
            Err(error) => return Err(error),
        }
    }
    let EraseArgs { service, key, prefix, .. } = args;
    let subject = match &prefix {
        Some(prefix) => format!("every key of {service} that begins with `{prefix}`"),
        None => format!("{service}/{}", key.as_deref().unwrap_or_default()),
    };
    context
        .output
        .confirm(&format!("Permanently erase {}, with its history and pending messages?", clean(&subject)))?;
    let body = ErasureBody { service, key, prefix };
    let mut erasure: ParsedResponse<Erasure> =
        context.admin.request_with(&Method::POST, &Path::of(["erasures"]), &body)?;
    if erasure.finished_at.is_none() {
        context.output.note(&format!("Waiting for {}. It continues if you stop this command.", clean(&erasure.id)));
    }
    let path = Path::of(["erasures", erasure.id.as_str()]);
    while erasure.finished_at.is_none() {
        std::thread::sleep(POLL_INTERVAL);
        match context.admin.get(&path) {
            Ok(progress) => erasure = progress,
            // A failover interrupts the report, but not the erasure.
            Err(error @ CliError::Answered { status: 429 | 503 | 504, .. }) => context.output.note(&error.to_string()),
            Err(error) => return Err(error),
        }
    }
    context.output.result(&erasure, |_| format!("Erased {} ({}).\n", erasure.removed.words(), clean(&erasure.id)))?;
    if let Some(warning) = &erasure.warning {
        context.output.note(&format!("Warning: {}.", clean(warning)));
    }
    context.output.note("Run `abide cluster compact` to remove the bytes from the data folders.");
    Ok(())
}

/// Counts the selected keys that have state, and returns the first ones.
fn preview(context: &CliContext, args: &EraseArgs) -> Result<Keys, CliError> {
    let body = ErasureBody { service: args.service.clone(), key: args.key.clone(), prefix: args.prefix.clone() };
    let keys: ParsedResponse<Keys> =
        context.admin.request_with(&Method::POST, &Path::of(["erasures", "preview"]), &body)?;
    Ok(Keys { keys: keys.keys.clone(), total: keys.total, total_cut: keys.total_cut, next: None })
}

fn describe(keys: &Keys) -> String {
    let total = keys.total.unwrap_or_default();
    let bound = if keys.total_cut { "at least " } else { "" };
    let mut lines = vec![format!("Matching keys with state: {bound}{total}")];
    lines.extend(keys.keys.iter().map(|key| clean(key)));
    lines.extend((total > keys.keys.len() as u64).then(|| "…".to_owned()));
    lines.join("\n  ")
}

/// Compacts all nodes. The error names each node that was not compacted.
pub(crate) fn compact(context: &CliContext) -> Result<(), CliError> {
    let admin = context.admin.without_timeout()?;
    let nodes = admin.request::<Compacted>(&Method::POST, &Path::of(["cluster", "compact"]))?;
    context.output.result(&nodes, |_| format!("Compacted {}.\n", clean(&nodes.compacted.join(", "))))
}
