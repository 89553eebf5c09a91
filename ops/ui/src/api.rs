//! An in-process client of the admin API.

use abide_api::Refused;
use axum::Router;
use axum::body::Body;
use axum::http::{Method, Request, StatusCode, header};
use http_body_util::BodyExt as _;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tower::ServiceExt as _;

/// The characters to escape in a path segment: all but the unreserved ones of RFC 3986.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~').remove(b'.');

pub(crate) fn escaped(text: &str) -> String {
    utf8_percent_encode(text, SEGMENT).to_string()
}

#[derive(Clone)]
pub(crate) struct AdminClient {
    router: Router,
}

/// A failed API request.
#[derive(Clone, Debug)]
pub(crate) struct ApiError {
    pub(crate) status: StatusCode,
    pub(crate) refused: Refused,
}

impl AdminClient {
    pub(crate) fn new(admin: Router) -> Self {
        Self { router: admin }
    }

    /// Fetches a document.
    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiError> {
        let body = self.request(Method::GET, path, Body::empty()).await?;
        serde_json::from_slice(&body).map_err(|error| unreadable(path, &error))
    }

    /// Sends a request without a body and discards the response body.
    pub(crate) async fn order(&self, method: Method, path: &str) -> Result<(), ApiError> {
        self.request(method, path, Body::empty()).await.map(drop)
    }

    /// Sends a JSON request and discards the response body.
    pub(crate) async fn send(&self, method: Method, path: &str, body: &impl Serialize) -> Result<(), ApiError> {
        let body = serde_json::to_vec(body).map_err(|error| unreadable(path, &error))?;
        self.request(method, path, body.into()).await.map(drop)
    }

    /// Sends a JSON request and parses the response.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ApiError> {
        let body = serde_json::to_vec(body).map_err(|error| unreadable(path, &error))?;
        let answer = self.request(method, path, body.into()).await?;
        serde_json::from_slice(&answer).map_err(|error| unreadable(path, &error))
    }

    async fn request(&self, method: Method, path: &str, body: Body) -> Result<Vec<u8>, ApiError> {
        let request = Request::builder().method(method).uri(path).header(header::CONTENT_TYPE, "application/json");
        let request = request.body(body).map_err(|error| ApiError {
            status: StatusCode::BAD_REQUEST,
            refused: Refused { message: format!("`{path}` is not an address: {error}"), ..Refused::default() },
        })?;
        let Ok(response) = self.router.clone().oneshot(request).await;
        let status = response.status();
        let body = response.into_body().collect().await;
        let body = body.map(|body| body.to_bytes().to_vec()).unwrap_or_default();
        if status.is_success() {
            return Ok(body);
        }
        let fallback = || Refused { message: String::from_utf8_lossy(&body).into_owned(), ..Refused::default() };
        Err(ApiError { status, refused: serde_json::from_slice(&body).unwrap_or_else(|_| fallback()) })
    }
}

fn unreadable(path: &str, error: &serde_json::Error) -> ApiError {
    let message = format!("invalid response from `{path}`: {error}");
    ApiError { status: StatusCode::INTERNAL_SERVER_ERROR, refused: Refused { message, ..Refused::default() } }
}
