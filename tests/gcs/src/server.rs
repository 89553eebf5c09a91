//! Connections, routes and faults.

use std::{convert::Infallible, error::Error};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, combinators::BoxBody};
use hyper::{
    Method, Request, Response, body::Incoming, http::request::Parts, server::conn::http1, service::service_fn,
};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use tokio::net::TcpListener;

use crate::{
    BUCKET, Fault, SharedState, TOKEN,
    bucket::{Bucket, error},
};

/// Closes the connection without a response.
type Disconnect = Box<dyn Error + Send + Sync>;

pub(crate) async fn serve(listener: &TcpListener, state: SharedState) {
    loop {
        let Ok((socket, _)) = listener.accept().await else { continue };
        let state = state.clone();
        tokio::spawn(async move {
            let service = service_fn(move |request| respond(state.clone(), request));
            // Faults close connections early on purpose.
            let _ = http1::Builder::new().serve_connection(TokioIo::new(socket), service).await;
        });
    }
}

async fn respond(
    state: SharedState,
    request: Request<Incoming>,
) -> Result<Response<BoxBody<Bytes, Infallible>>, Disconnect> {
    let (head, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();

    let mut state = state.lock();
    state.requests += 1;
    let fault = state.fault.filter(|_| state.faults_left > 0);
    state.faults_left = state.faults_left.saturating_sub(1);

    let mut response = match fault {
        Some(Fault::Refused) => return Err("refused".into()),
        Some(Fault::Status(status)) => error(status, "InjectedFault"),
        _ => route(&mut state.bucket, &head, body, fault),
    };
    match fault {
        Some(Fault::LostPuts) if head.method == Method::PUT => return Err("the response is lost".into()),
        Some(Fault::BrokenGets) if head.method == Method::GET => {
            let half = response.body().len() / 2;
            response.body_mut().truncate(half);
        }
        _ => {}
    }
    // The mapping hides the body's length, so that hyper sends the declared one.
    Ok(response.map(|body| Full::new(body).map_frame(|frame| frame).boxed()))
}

fn route(bucket: &mut Bucket, request: &Parts, body: Bytes, fault: Option<Fault>) -> Response<Bytes> {
    let header = |name: &str| request.headers.get(name).and_then(|value| value.to_str().ok());
    if header("authorization").and_then(|value| value.strip_prefix("Bearer ")) != Some(TOKEN) {
        return error(401, "AuthenticationRequired");
    }

    let path = percent_decode_str(request.uri.path()).decode_utf8_lossy();
    let path = path.trim_start_matches('/');
    let (name, key) = path.split_once('/').unwrap_or((path, ""));
    if name != BUCKET {
        return error(404, "NoSuchBucket");
    }

    match request.method {
        Method::GET if key.is_empty() => bucket.list(request.uri.query().unwrap_or_default()),
        Method::GET | Method::HEAD => bucket.get(key),
        Method::PUT => {
            let is_honoured = |generation: &&str| *generation == "0" || fault != Some(Fault::IgnoredGenerations);
            bucket.put(key, body, header("x-goog-if-generation-match").filter(is_honoured))
        }
        Method::DELETE => bucket.delete(key),
        _ => error(405, "MethodNotAllowed"),
    }
}
