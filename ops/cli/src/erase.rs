//! `abide erase` and `abide cluster compact`.

use std::time::Duration;

use abide_api::{Compacted, Erasure, ErasureBody};
use clap::Args;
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
    #[arg(long)]
    prefix: Option<String>,
}

/// Starts an erasure and waits for its end.
pub(crate) fn run(context: &CliContext, args: EraseArgs) -> Result<(), CliError> {
    let EraseArgs { service, key, prefix } = args;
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

/// Compacts all nodes. The error names each node that was not compacted.
pub(crate) fn compact(context: &CliContext) -> Result<(), CliError> {
    let admin = context.admin.without_timeout()?;
    let nodes = admin.request::<Compacted>(&Method::POST, &Path::of(["cluster", "compact"]))?;
    context.output.result(&nodes, |_| format!("Compacted {}.\n", clean(&nodes.compacted.join(", "))))
}
