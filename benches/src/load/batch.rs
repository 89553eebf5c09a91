//! Sends calls through the batch route.

use std::fmt::Write as _;

use anyhow::{Context as _, ensure};
use serde::Deserialize;
use serde_json::Value;

use super::args::Target;
use super::http1::Connection;
use super::line::Call;

#[derive(Deserialize)]
struct ItemResponse {
    output: Option<i64>,
    error: Option<Value>,
}

/// Fails unless every call returns a correct result.
pub(super) async fn call(connection: &mut Connection, calls: &[Call]) -> anyhow::Result<()> {
    let response = connection.call("/restate/batch/call", &body(calls)?).await?;
    check(calls, response)
}

/// Writes the JSON directly, because the generator shares the processors with the nodes.
fn body(calls: &[Call]) -> anyhow::Result<String> {
    let mut body = String::from("[");
    for (index, Call { target, key, number }) in calls.iter().enumerate() {
        if index > 0 {
            body.push(',');
        }
        match target {
            Target::Add => write!(body, r#"{{"service":"Counter","key":"k{key}","handler":"add","input":1}}"#)?,
            Target::Get => write!(body, r#"{{"service":"Counter","key":"k{key}","handler":"get"}}"#)?,
            Target::Echo => write!(body, r#"{{"service":"Flow","handler":"echo","input":{number}}}"#)?,
            Target::Three => write!(body, r#"{{"service":"Flow","handler":"three","input":{number}}}"#)?,
            Target::Send | Target::Later => anyhow::bail!("a batch of calls cannot hold a send"),
        }
    }
    body.push(']');
    Ok(body)
}

fn check(calls: &[Call], response: &str) -> anyhow::Result<()> {
    let items: Vec<ItemResponse> = serde_json::from_str(response)?;
    ensure!(items.len() == calls.len(), "{} results for {} calls", items.len(), calls.len());
    for (call, item) in calls.iter().zip(items) {
        call.check(item.output.with_context(|| format!("{call:?} failed: {}", item.error.unwrap_or_default()))?)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_with_a_missing_failed_or_wrong_item_is_an_error() {
        let calls = [1, 2].map(|number| Call { target: Target::Three, key: 0, number });
        check(&calls, r#"[{"output":4},{"output":5}]"#).unwrap();
        for response in [r#"[{"output":4}]"#, r#"[{"output":4},{"error":{}}]"#, r#"[{"output":5},{"output":4}]"#] {
            assert!(check(&calls, response).is_err(), "{response}");
        }
    }
}
