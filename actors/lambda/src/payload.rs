//! Converts a request into an event, and the function's result into a response.

use std::collections::BTreeMap;
use std::io::Read as _;

use abide_model::concealment::REPORTED_PREFIX;
use abide_remote::function::{BODY_BYTES_MAX, FunctionRequest, InvokeError};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Response, header};
use serde::{Deserialize, Serialize};

use crate::first_line;

/// Lambda's limit for the event of a synchronous invocation.
const EVENT_BYTES_MAX: usize = 6 << 20;
/// A larger body is compressed. Base64 adds a third, so a smaller one fits into an event.
const PLAIN_BYTES_MAX: usize = 4 << 20;
const ZSTD: &str = "zstd";

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Event<'a> {
    path: &'a str,
    http_method: &'a str,
    headers: BTreeMap<&'a str, String>,
    body: String,
    is_base64_encoded: bool,
}

/// A response, or the error of a function that crashed or timed out.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct FunctionResult {
    status_code: Option<u16>,
    headers: Option<BTreeMap<String, String>>,
    body: Option<String>,
    is_base64_encoded: Option<bool>,
    error_type: Option<String>,
    error_message: Option<String>,
}

/// Returns the event for `request`. `compresses` tells whether the function supports zstd.
pub(crate) fn encode(request: &FunctionRequest, compresses: bool) -> Result<Bytes, InvokeError> {
    let headers = request.headers.iter();
    let mut headers: BTreeMap<_, _> =
        headers.map(|(name, value)| (name.as_str(), String::from_utf8_lossy(value.as_bytes()).into_owned())).collect();
    let mut body = request.body.concat();
    if compresses {
        headers.insert("accept-encoding", ZSTD.to_owned());
        if body.len() > PLAIN_BYTES_MAX {
            body = zstd::bulk::compress(&body, zstd::DEFAULT_COMPRESSION_LEVEL)
                .map_err(|error| InvokeError::Failed(format!("cannot compress the request: {error}")))?;
            headers.insert("content-encoding", ZSTD.to_owned());
        }
    }
    if body.len() > EVENT_BYTES_MAX {
        return Err(InvokeError::RequestTooLarge);
    }
    let event = Event {
        path: &request.path,
        http_method: request.method.as_str(),
        headers,
        body: STANDARD.encode(body),
        is_base64_encoded: true,
    };
    let event = serde_json::to_vec(&event).expect("strings serialize");
    if event.len() > EVENT_BYTES_MAX { Err(InvokeError::RequestTooLarge) } else { Ok(event.into()) }
}

/// Returns the response in a function's `result`.
pub(crate) fn decode(result: &[u8]) -> Result<Response<Bytes>, InvokeError> {
    let result: FunctionResult = serde_json::from_slice(result).map_err(|_| malformed("it has another form"))?;
    let Some(status) = result.status_code else { return Err(function_error(&result)) };
    let mut response = Response::builder().status(status);
    for (name, value) in result.headers.unwrap_or_default() {
        response = response.header(name, value);
    }
    let mut body = result.body.unwrap_or_default().into_bytes();
    if result.is_base64_encoded == Some(true) {
        body = STANDARD.decode(body).map_err(|_| malformed("its body is not base64"))?;
    }
    let encoding = response.headers_ref().and_then(|headers| headers.get(header::CONTENT_ENCODING));
    if encoding.is_some_and(|encoding| encoding == ZSTD) {
        body = decompress(&body)?;
    }
    response.body(body.into()).map_err(|_| malformed("its status or a header is invalid"))
}

fn decompress(compressed: &[u8]) -> Result<Vec<u8>, InvokeError> {
    let mut body = Vec::new();
    zstd::stream::read::Decoder::with_buffer(compressed)
        .and_then(|decoder| decoder.take(BODY_BYTES_MAX as u64 + 1).read_to_end(&mut body))
        .map_err(|_| malformed("its body is not zstd"))?;
    if body.len() > BODY_BYTES_MAX { Err(InvokeError::ResponseTooLarge) } else { Ok(body) }
}

fn function_error(result: &FunctionResult) -> InvokeError {
    let parts: Vec<_> = [&result.error_type, &result.error_message].into_iter().flatten().map(String::as_str).collect();
    match parts[..] {
        [] => malformed("it has no status"),
        ["Function.ResponseSizeTooLarge", ..] => InvokeError::ResponseTooLarge,
        _ => InvokeError::Failed(format!("{REPORTED_PREFIX}{}", first_line(&parts.join(": ")))),
    }
}

fn malformed(reason: &str) -> InvokeError {
    InvokeError::Failed(format!("the function's result is not a response of a Restate SDK: {reason}"))
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, Method};
    use serde_json::{Value, json};

    use super::*;

    fn decoded(result: &Value) -> Result<Bytes, InvokeError> {
        decode(result.to_string().as_bytes()).map(Response::into_body)
    }

    #[test]
    fn large_request_is_compressed_or_refused() {
        let body = vec![Bytes::from(vec![0; 5 << 20])];
        let request = FunctionRequest { method: Method::POST, path: "/".into(), headers: HeaderMap::new(), body };
        assert_eq!(encode(&request, false), Err(InvokeError::RequestTooLarge));
        let mut echo: Value = serde_json::from_slice(&encode(&request, true).unwrap()).unwrap();
        echo["statusCode"] = 200.into();
        assert!(decoded(&echo).unwrap() == request.body[0]);
    }

    #[test]
    fn decompression_stops_at_the_limit() {
        let mebibyte = zstd::bulk::compress(&vec![0; 1 << 20], 1).unwrap();
        let body = STANDARD.encode(mebibyte.repeat((BODY_BYTES_MAX >> 20) + 1));
        let headers = json!({ "Content-Encoding": "zstd" });
        let result = json!({ "statusCode": 200, "headers": headers, "body": body, "isBase64Encoded": true });
        assert_eq!(decoded(&result), Err(InvokeError::ResponseTooLarge));
    }

    #[test]
    fn result_without_a_status_is_an_error() {
        assert_eq!(decoded(&json!({ "statusCode": 500, "body": "plain" })).unwrap(), "plain");
        let crash = json!({ "errorType": "Runtime.ExitError", "errorMessage": "exit status 1" });
        assert_eq!(
            decoded(&crash).unwrap_err().to_string(),
            "the deployment reported: Runtime.ExitError: exit status 1"
        );
        for other in [json!(null), json!({}), json!("hello"), json!({ "statusCode": 7 })] {
            assert!(decoded(&other).unwrap_err().to_string().contains("not a response"), "{other}");
        }
    }
}
