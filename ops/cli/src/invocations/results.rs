//! The result of an invocation, from the ingress.

use std::time::Duration;

use abide_model::wording::NOT_FOUND_MESSAGE;
use serde_json::Value;
use serde_json::value::to_raw_value;
use ureq::http::Method;

use crate::api::{HttpClient, HttpResponse, Path};
use crate::context::CliContext;
use crate::editor::JsonObject;
use crate::error::CliError;
use crate::text::clean;

/// The status that the ingress returns while there is no result.
const NOT_READY: u16 = 470;

/// Waits for the result and prints it.
///
/// # Errors
/// Returns [`CliError::InvocationFailed`] if the invocation failed, or the error of the ingress.
pub(super) fn attach(context: &CliContext, id: &str, timeout: Option<Duration>) -> Result<(), CliError> {
    let ingress = context.ingress(timeout)?;
    print(context, id, &fetch(&ingress, id, "attach")?)
}

/// Prints the result.
///
/// # Errors
/// Fails as [`attach`] does, and with a conflict if there is no result yet.
pub(super) fn output(context: &CliContext, id: &str) -> Result<(), CliError> {
    let ingress = context.ingress(Some(context.timeout))?;
    let answer = fetch(&ingress, id, "output")?;
    if answer.status == NOT_READY && !matches!(failure(&answer), CliError::InvocationFailed { .. }) {
        let message = format!("{id} has no result yet; `abide invocations attach {id}` waits for it");
        return Err(CliError::Answered { status: NOT_READY, message, code: None });
    }
    print(context, id, &answer)
}

fn fetch(ingress: &HttpClient, id: &str, how: &str) -> Result<HttpResponse, CliError> {
    ingress.send(&Method::GET, &Path::of(["restate", "invocation", id, how]))
}

fn print(context: &CliContext, id: &str, answer: &HttpResponse) -> Result<(), CliError> {
    if !(200..300).contains(&answer.status) {
        return Err(failure(answer));
    }
    if context.output.is_json() {
        let string = |text: &str| to_raw_value(text).expect("strings serialize");
        let value = if answer.body.is_empty() {
            Box::default()
        } else {
            serde_json::from_str(&answer.body).unwrap_or_else(|_| string(&answer.body))
        };
        let document = JsonObject::from([("invocation_id".to_owned(), string(id)), ("value".to_owned(), value)]);
        return context.output.result(&document, |_| String::new());
    }
    let end = if answer.body.is_empty() || answer.body.ends_with('\n') { "" } else { "\n" };
    context.output.payload(&format!("{}{end}", answer.body))
}

/// Distinguishes a failed invocation from a failed request.
fn failure(answer: &HttpResponse) -> CliError {
    let document: Value = serde_json::from_str(&answer.body).unwrap_or_default();
    // The ingress also reports unknown ids with the source `invocation`.
    if document["source"] == "invocation" && document["message"] != NOT_FOUND_MESSAGE {
        let code = document["code"].as_u64().unwrap_or(u64::from(answer.status));
        let message = document["message"].as_str().unwrap_or_default().to_owned();
        let abide_code = document["abide_code"].as_str().map(clean);
        return CliError::InvocationFailed { code, message, abide_code };
    }
    answer.error()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Exit;

    fn exit(status: u16, body: &str) -> Exit {
        failure(&HttpResponse { status, body: body.into(), founded_at: None }).exit()
    }

    #[test]
    fn failure_source_selects_the_exit_code() {
        assert_eq!(exit(404, r#"{"code":404,"message":"no such account","source":"invocation"}"#), Exit::Failed);
        assert_eq!(exit(404, r#"{"code":404,"message":"not found","source":"invocation"}"#), Exit::NotFound);
        assert_eq!(exit(404, r#"{"code":404,"message":"invocation not found","source":"ingress"}"#), Exit::NotFound);
        assert_eq!(exit(400, r#"{"code":400,"message":"bad invocation id","source":"ingress"}"#), Exit::Usage);
    }
}
