//! An in-process client of the admin API. It acts as the user of one request.

use std::fmt::Display;
use std::net::IpAddr;

use abide_api::{ClientAddr, JwtSession, QueryBody, QueryTable, Refused, UnknownWord};
use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::request::{Builder, Parts};
use axum::http::{HeaderValue, Method, Request, StatusCode, header};
use http_body_util::BodyExt as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tower::ServiceExt as _;

#[derive(Clone)]
pub(crate) struct AdminClient {
    router: Router,
    credential: Option<HeaderValue>,
    session: Option<JwtSession>,
    client: Option<ClientAddr>,
}

/// A failed API request, or invalid input in a form.
#[derive(Clone, Debug)]
pub(crate) struct ApiError {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
    pub(crate) code: Option<String>,
    /// The form field that caused the error.
    pub(crate) field: Option<String>,
}

impl From<UnknownWord> for ApiError {
    fn from(error: UnknownWord) -> Self {
        Self::invalid(error.to_string())
    }
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), code: None, field: None }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// Attributes an error about invalid input to a form field. Other errors stay as they are.
    pub(crate) fn at(self, field: &str) -> Self {
        Self { field: (self.status == StatusCode::BAD_REQUEST).then(|| field.to_owned()), ..self }
    }
}

impl AdminClient {
    pub(crate) fn new(router: Router, request: &Parts) -> Self {
        let credential = request.headers.get(header::AUTHORIZATION).cloned();
        Self {
            router,
            credential,
            session: request.extensions.get().cloned(),
            client: request.extensions.get().copied(),
        }
    }

    pub(crate) fn client_address(&self) -> Option<IpAddr> {
        self.client.map(|client| client.0)
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: impl Display) -> Result<T, ApiError> {
        parse(&self.order(Method::GET, path).await?)
    }

    /// Sends a request without a body.
    pub(crate) async fn order(&self, method: Method, path: impl Display) -> Result<Bytes, ApiError> {
        self.request(Request::builder().method(method).uri(path.to_string()), Body::empty()).await
    }

    /// Sends a request with a JSON body.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: impl Display,
        body: &impl Serialize,
    ) -> Result<Bytes, ApiError> {
        let body = serde_json::to_vec(body).map_err(internal)?;
        self.request(Request::builder().method(method).uri(path.to_string()), body.into()).await
    }

    pub(crate) async fn query(&self, sql: &str, max_rows: usize) -> Result<QueryTable, ApiError> {
        let body = serde_json::to_vec(&QueryBody { query: sql.to_owned(), max_rows: Some(max_rows) });
        let request = Request::post("/query").header(header::ACCEPT, QueryTable::MEDIA_TYPE);
        parse(&self.request(request, body.map_err(internal)?.into()).await?)
    }

    async fn request(&self, mut request: Builder, body: Body) -> Result<Bytes, ApiError> {
        if let Some(credential) = &self.credential {
            request = request.header(header::AUTHORIZATION, credential);
        }
        if let Some(session) = &self.session {
            request = request.extension(session.clone());
        }
        if let Some(client) = self.client {
            request = request.extension(client);
        }
        let request = request.header(header::CONTENT_TYPE, "application/json").body(body);
        let request = request.map_err(|error| ApiError::invalid(format!("invalid address: {error}")))?;
        let Ok(response) = self.router.clone().oneshot(request).await;
        let status = response.status();
        let body = response.into_body().collect().await.map_err(internal)?.to_bytes();
        if status.is_success() {
            return Ok(body);
        }
        Err(match serde_json::from_slice::<Refused>(&body) {
            Ok(refused) => ApiError { code: refused.abide_code, ..ApiError::new(status, refused.message) },
            Err(_) => ApiError::new(status, format!("{status} {}", String::from_utf8_lossy(&body))),
        })
    }
}

pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    serde_json::from_slice(body).map_err(internal)
}

fn internal(error: impl Display) -> ApiError {
    ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, format!("invalid document of the admin API: {error}"))
}
