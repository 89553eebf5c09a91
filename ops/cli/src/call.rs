//! `abide call`.
//!
//! | file | contents |
//! |---|---|
//! | `lines`, `format` | read the lines of the input, and convert each one into an item |
//! | `array` | converts a JSON array into lines |
//! | `progress` | the file that records the state of each line |
//! | `import` | selects the lines that still have to run |
//! | `sender` | sends them in batches, and retries |
//! | `retention` | asks how long the handlers keep their results |
//! | `report` | prints the progress and the failed lines |

mod array;
mod format;
mod import;
mod lines;
mod progress;
mod report;
mod retention;
mod sender;

use std::path::PathBuf;

use abide_model::batch::{self, BatchItem, ErrorDocument, ItemResult};
use clap::{Args, ValueEnum};
use serde::Serialize;
use serde_json::json;
use serde_json::value::RawValue;
use ureq::http::Method;

use crate::api::{HttpClient, Path};
use crate::context::CliContext;
use crate::error::CliError;
use crate::output;
use crate::target::{self, HandlerTarget};
use crate::text::clean;

type OwnedItem = BatchItem<Box<RawValue>>;

#[derive(Args)]
pub(crate) struct CallArgs {
    /// SERVICE/HANDLER or OBJECT/KEY/HANDLER. Without it, each line names its own target.
    #[arg(value_parser = target::parse, required_unless_present = "lines")]
    target: Option<HandlerTarget>,
    /// The argument, as JSON.
    #[arg(conflicts_with = "lines", allow_negative_numbers = true)]
    argument: Option<String>,
    /// Wait only until the invocation is durable, and not for its result.
    #[arg(long)]
    send: bool,
    /// Calls with the same key run once while the result is kept.
    #[arg(long, value_name = "KEY", conflicts_with = "lines")]
    idempotency_key: Option<String>,
    /// Make one call for each value of this file (JSON Lines or an array; `-` is standard input). Repeat the command to continue.
    #[arg(long, value_name = "FILE")]
    lines: Option<PathBuf>,
    /// Take the object's key from this field of each line. The target is then OBJECT/HANDLER.
    #[arg(long, value_name = "NAME", requires = "lines", requires = "target", conflicts_with = "argument")]
    key_field: Option<String>,
    /// The file that records which lines ran. The default is the input's name with `.progress` appended.
    #[arg(long, value_name = "FILE", requires = "lines", conflicts_with = "argument")]
    progress: Option<PathBuf>,
    /// Run the lines whose handler failed again, even if they are unchanged.
    #[arg(long, requires = "lines", conflicts_with = "argument")]
    retry_failed: bool,
    /// Decide about lines that may have run, and whose results may have expired. By default they are reported.
    #[arg(long, value_name = "ACTION", requires = "lines", conflicts_with = "argument")]
    unknown: Option<UnknownLines>,
    /// The handler's earlier name, if it was renamed during the import.
    #[arg(long, value_name = "HANDLER", requires = "lines", conflicts_with = "argument")]
    was: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum UnknownLines {
    Run,
    Skip,
}

#[derive(Serialize)]
struct CallOutput {
    value: Box<RawValue>,
}

pub(crate) fn run(context: &CliContext, args: CallArgs) -> Result<(), CliError> {
    match (&args.lines, &args.target) {
        (Some(input), _) => import::run(context, &args, input),
        (None, Some(target)) => call_once(context, &args, target),
        (None, None) => unreachable!("clap requires one of them"),
    }
}

fn call_once(context: &CliContext, args: &CallArgs, target: &HandlerTarget) -> Result<(), CliError> {
    let input = args.argument.as_deref().map(serde_json::from_str).transpose().map_err(|error| {
        CliError::Usage(format!("the argument is not JSON: {error}; a string needs quotes, as in '\"text\"'"))
    })?;
    let item = OwnedItem { idempotency_key: args.idempotency_key.clone(), ..format::item(target, input) };
    // A call takes as long as its handler.
    let ingress = context.ingress(args.send.then_some(context.timeout))?;
    let result = post(&ingress, args, &[&item])?.remove(0);
    if let Some(error) = result.error {
        return Err(error_of(&error));
    }
    if let Some(value) = result.output {
        let text = output::json(&value, true);
        return context.output.result(&CallOutput { value }, |_| text);
    }
    let id = result.invocation_id.unwrap_or_default();
    context.output.result(&json!({ "invocation_id": id, "status": result.status }), |_| format!("{}\n", clean(&id)))
}

/// Sends one batch, and returns a result for each item.
fn post(ingress: &HttpClient, args: &CallArgs, items: &[&OwnedItem]) -> Result<Vec<ItemResult>, CliError> {
    let path = Path::of(["restate", "batch", if args.send { "send" } else { "call" }]);
    let body = serde_json::to_string(items).expect("items serialize to JSON");
    let response = ingress.send_body(&Method::POST, &path, Some(&body))?.success()?;
    batch::parse_results(response.body.as_bytes(), items.len()).map_err(|error| {
        CliError::Local(format!("the ingress at {} sent an invalid response: {error}", ingress.base()))
    })
}

fn error_of(error: &ErrorDocument) -> CliError {
    let message = clean(&error.message);
    // A handler can set the code through the metadata of its failure.
    let abide_code = error.abide_code.as_deref().map(clean);
    if error.is_from_invocation() && !error.has_code(abide_model::error::RESULT_OMITTED) {
        return CliError::InvocationFailed { code: error.code.into(), message, abide_code };
    }
    CliError::Answered { status: u16::try_from(error.code).unwrap_or(500), message, code: abide_code }
}
