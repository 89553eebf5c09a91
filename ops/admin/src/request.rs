//! Parses the ids, parameters and bodies of requests.

use std::borrow::Cow;
use std::convert::Infallible;

use abide_api::{ROUTES, Route, input};
use abide_engine::engine::Engine;
use abide_inspect::{Cursor, Filter, FilterError};
use abide_model::error;
use abide_model::id::{InvocationId, Millis};
use abide_sdk::service::ServiceDescriptor;
use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::error::Category;

use super::answer::AdminError;
use abide_engine::delay;

const LIMIT_DEFAULT: usize = 100;
pub(super) const LIMIT_MAX: usize = 1_000;

pub(super) struct Parameters(pub(super) Option<String>);

impl<S: Sync> FromRequestParts<S> for Parameters {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self(parts.uri.query().map(str::to_owned)))
    }
}

impl Parameters {
    /// The value of the first parameter of this name, decoded.
    pub(super) fn get(&self, name: &str) -> Option<Cow<'_, str>> {
        delay::parameter(self.0.as_deref()?, name)
    }

    pub(super) fn limit(&self) -> Result<usize, AdminError> {
        self.get("limit").map_or(Ok(LIMIT_DEFAULT), |text| {
            let limit = text.parse().ok().filter(|limit| (1..=LIMIT_MAX).contains(limit));
            limit.ok_or_else(|| AdminError::invalid(format!("`limit` must be between 1 and {LIMIT_MAX}")))
        })
    }

    pub(super) fn parse<T, E: std::fmt::Display>(
        &self,
        name: &str,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Result<Option<T>, AdminError> {
        let parsed = self.get(name).map(|text| parse(&text)).transpose();
        parsed.map_err(|reason| AdminError::invalid(format!("`{name}`: {reason}")))
    }

    pub(super) fn number(&self, name: &str) -> Result<Option<u32>, AdminError> {
        let parse =
            |text: Cow<'_, str>| text.parse().map_err(|_| AdminError::invalid(format!("`{name}` must be a number")));
        self.get(name).map(parse).transpose()
    }

    pub(super) fn flag(&self, name: &str) -> Result<bool, AdminError> {
        let text = self.get(name).unwrap_or("false".into());
        text.parse().map_err(|_| AdminError::invalid(format!("`{name}` must be true or false, not '{text}'")))
    }
}

/// Refuses a request with a misspelt query parameter, which would otherwise run without its filter or condition.
pub(super) fn check_spelling(request: Request) -> Result<Request, AdminError> {
    let Some(query) = request.uri().query() else { return Ok(request) };
    let known: Vec<_> =
        routes(request.method(), request.uri().path()).flat_map(|route| route.query).map(|(name, _)| *name).collect();
    delay::check_spelling(query, &known).map_err(|error| AdminError::invalid(error.to_string()))?;
    Ok(request)
}

/// Returns the entries of the route table that match a request.
pub(super) fn routes(method: &Method, path: &str) -> impl Iterator<Item = &'static Route> {
    ROUTES.iter().filter(move |route| {
        let known = route.path.split('/');
        let given = path.split('/');
        route.method.eq_ignore_ascii_case(method.as_str())
            && known.clone().count() == given.clone().count()
            && known.zip(given).all(|(known, given)| known == given || known.starts_with('{'))
    })
}

pub(super) fn service(engine: &Engine, name: &str) -> Result<ServiceDescriptor, AdminError> {
    let found = engine.registry().get(name).map(|service| service.descriptor().clone());
    found.ok_or_else(|| AdminError::not_found(format!("The requested service '{name}' does not exist")))
}

pub(super) fn id(text: &str) -> Result<InvocationId, AdminError> {
    text.parse().map_err(|error| {
        AdminError::invalid(format!("The request field 'invocation_id' is invalid. Reason: bad format: {error}"))
    })
}

/// Like [`id`], but replaces an id from Restate with the one that the import has given to its invocation.
pub(super) async fn stored_id(engine: &Engine, text: &str) -> Result<InvocationId, AdminError> {
    Ok(engine.imports().stored_id(id(text)?).await?)
}

pub(super) fn filter(text: &str) -> Result<Filter, AdminError> {
    Filter::parse(text).map_err(|error: FilterError| AdminError::invalid(error.to_string()))
}

/// Returns the text of a filter with the stored names of a renamed service and handler.
pub(super) fn with_stored_names(engine: &Engine, text: &str) -> String {
    let registry = engine.registry();
    let filter = Filter::parse(text).unwrap_or_default();
    let mut text = text.to_owned();
    let Some(service) = filter.value("service") else { return text };
    if registry.stored_name(service) != service {
        text = Filter::with_value(&text, "service", registry.stored_name(service));
    }
    if let Some(handler) = filter.value("handler")
        && let Ok((code, index)) = registry.handler(service, handler)
        && code.descriptor().handlers[index].name != handler
    {
        text = Filter::with_value(&text, "handler", &code.descriptor().handlers[index].name);
    }
    text
}

pub(super) fn cursor(text: &str) -> Result<Cursor, AdminError> {
    text.parse().map_err(|error| AdminError::invalid(format!("{error}")))
}

/// Parses a request body.
///
/// # Errors
/// 400 unless the body is JSON, and 422 unless it is a `T`.
pub fn json<T: DeserializeOwned>(body: &[u8]) -> Result<T, AdminError> {
    serde_json::from_slice(input::json_body(body).map_err(AdminError::invalid)?).map_err(|fault| {
        let status = match fault.classify() {
            Category::Data => StatusCode::UNPROCESSABLE_ENTITY,
            Category::Syntax | Category::Eof | Category::Io => StatusCode::BAD_REQUEST,
        };
        AdminError::new(status, error::INVALID_REQUEST, format!("invalid request body: {fault}"))
    })
}

/// Parses a start time from exactly one of `at` and `delay`.
pub(super) fn time(at: Option<&str>, delay: Option<&str>, now: Millis) -> Result<Millis, AdminError> {
    let time = match (at, delay) {
        (Some(at), None) => delay::parse_time(at, now),
        (None, Some(delay)) => delay::parse(delay).map(|delay| now.plus(delay::ms(delay))),
        _ => return Err(AdminError::invalid("pass exactly one of `at` and `delay`")),
    };
    time.map_err(|error| AdminError::invalid(error.to_string()))
}
