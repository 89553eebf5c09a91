//! Connections, and the faults that are below the protocol.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use hyper::header::{DATE, HeaderValue};
use hyper::service::service_fn;
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto::Builder,
};
use s3s::{
    Body, HttpError, HttpResponse,
    dto::{Timestamp, TimestampFormat},
    service::S3Service,
};
use tokio::net::TcpListener;

use crate::{Fault, bucket::Bucket};

/// The clock skew that S3 tolerates.
const SKEW_MAX: Duration = Duration::from_secs(15 * 60);

pub(crate) async fn serve(listener: &TcpListener, service: S3Service, bucket: Arc<Bucket>) {
    loop {
        let Ok((socket, _)) = listener.accept().await else { continue };
        let service = service.clone();
        let bucket = Arc::clone(&bucket);
        tokio::spawn(async move {
            let service = service_fn(move |request| dated_answer(service.clone(), Arc::clone(&bucket), request));
            // Faults close connections early on purpose.
            let _ = Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(socket), service).await;
        });
    }
}

async fn dated_answer(
    service: S3Service,
    bucket: Arc<Bucket>,
    request: hyper::Request<hyper::body::Incoming>,
) -> Result<HttpResponse, HttpError> {
    let mut answer = answer(service, Arc::clone(&bucket), request).await?;
    let mut date = Vec::new();
    let now = Timestamp::from(ahead(bucket.clocks().answers));
    now.format(TimestampFormat::HttpDate, &mut date).expect("this year has four digits");
    answer.headers_mut().insert(DATE, HeaderValue::from_bytes(&date).expect("a date is valid in a header"));
    Ok(answer)
}

async fn answer(
    service: S3Service,
    bucket: Arc<Bucket>,
    request: hyper::Request<hyper::body::Incoming>,
) -> Result<HttpResponse, HttpError> {
    let fault = bucket.count_request(request.headers());
    let is_put = request.method() == hyper::Method::PUT;
    let status = match fault {
        Some(Fault::Refused) => return Err(HttpError::from_std_error("refused".into())),
        Some(Fault::Unavailable) => Some((503, "SlowDown")),
        Some(Fault::Denied) => Some((403, "AccessDenied")),
        Some(Fault::NoConditions) if is_put && is_conditional(&request) => Some((501, "NotImplemented")),
        Some(Fault::ChecksumRequired) if is_put && !request.headers().contains_key("content-md5") => {
            Some((400, "InvalidRequest"))
        }
        _ if !is_in_time(&request, ahead(bucket.clocks().store)) => Some((403, "RequestTimeTooSkewed")),
        _ => None,
    };
    if let Some((status, code)) = status {
        let body =
            format!("<?xml version=\"1.0\"?><Error><Code>{code}</Code><Message>injected fault</Message></Error>");
        let answer = hyper::Response::builder().status(status).header("content-type", "application/xml");
        return Ok(answer.body(Body::from(body)).expect("these are valid headers"));
    }
    if let Some(Fault::Slow(time)) = fault {
        tokio::time::sleep(time).await;
    }
    let mut request = request.map(Body::from);
    request.extensions_mut().insert(fault);
    let answer = service.call(request).await;
    if fault == Some(Fault::LostPuts) && is_put {
        return Err(HttpError::from_std_error("the answer is lost".into()));
    }
    answer
}

fn is_conditional<B>(request: &hyper::Request<B>) -> bool {
    request.headers().contains_key("if-match") || request.headers().contains_key("if-none-match")
}

/// Returns the current time plus `seconds`.
fn ahead(seconds: i64) -> SystemTime {
    let difference = Duration::from_secs(seconds.unsigned_abs());
    if seconds < 0 { SystemTime::now() - difference } else { SystemTime::now() + difference }
}

/// Returns whether the signature's time is close to `now`. The service rejects requests without one.
fn is_in_time<B>(request: &hyper::Request<B>, now: SystemTime) -> bool {
    let signed = request.headers().get("x-amz-date").and_then(|date| date.to_str().ok());
    signed
        .and_then(read_time)
        .is_none_or(|signed| (Timestamp::from(now - SKEW_MAX)..=Timestamp::from(now + SKEW_MAX)).contains(&signed))
}

/// Reads a time such as `20261217T221700Z`.
fn read_time(text: &str) -> Option<Timestamp> {
    let part = |range| text.get(range);
    let year = part(0..4)?;
    let month = part(4..6)?;
    let day = part(6..8)?;
    let hour = part(9..11)?;
    let minute = part(11..13)?;
    let second = part(13..15)?;
    let text = format!("{year}-{month}-{day}T{hour}:{minute}:{second}Z");
    Timestamp::parse(TimestampFormat::DateTime, &text).ok()
}
