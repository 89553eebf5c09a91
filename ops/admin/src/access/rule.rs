//! Finds the access rule of a request in the route table.

use abide_api::{ROUTES, Role, Route};
use axum::extract::MatchedPath;
use axum::http::Method;
use axum::http::request::Parts;

pub(super) struct AccessRule {
    /// The role that the request needs, or `None` for a health check.
    pub(super) role: Option<Role>,
    pub(super) route: Option<&'static Route>,
}

impl AccessRule {
    /// Uses the pattern that the router matched, so no spelling of a path can reach one handler under the rule of
    /// another.
    pub(super) fn of(head: &Parts) -> Self {
        let Some(matched) = head.extensions.get::<MatchedPath>().map(MatchedPath::as_str) else {
            // No handler runs, and the response is 404.
            return Self { role: Some(Role::View), route: None };
        };
        let pattern = ["/v2", "/v3", "/v4", "/v5"].iter().find_map(|prefix| matched.strip_prefix(prefix));
        let method = if head.method == Method::HEAD { "get" } else { head.method.as_str() };
        let route = ROUTES.iter().find(|route| {
            route.method.eq_ignore_ascii_case(method) && shape(route.path).eq(shape(pattern.unwrap_or(matched)))
        });
        Self { role: route.map_or(Some(Role::Admin), |route| route.role), route }
    }

    pub(super) fn is_change(&self) -> bool {
        self.route.is_some_and(|route| route.method != "get") && matches!(self.role, Some(Role::Operate | Role::Admin))
    }

    pub(super) fn is_diagnosis(&self) -> bool {
        self.role == Some(Role::View) && self.route.is_some_and(|route| route.is_diagnosis)
    }

    pub(super) fn allows_any_role(&self) -> bool {
        self.route.is_some_and(|route| route.allows_any_role)
    }

    pub(super) fn shows_payloads(&self) -> bool {
        self.role == Some(Role::Read) || self.route.is_some_and(|route| route.has_payloads)
    }

    /// Holds for each route whose payloads the role `view` must not get. The routes of `read` return stored data,
    /// which must stay exact, except for that of a dead letter.
    pub(super) fn may_quote_failures(&self) -> bool {
        let is_report = |route: &Route| route.role == Some(Role::View) || route.path.starts_with("/deadletters/");
        self.route.is_none_or(|route| route.is_redacted && is_report(route))
    }
}

/// Returns the segments of a pattern, with `None` for each parameter. An empty segment is the empty key.
fn shape(pattern: &str) -> impl Iterator<Item = Option<&str>> {
    pattern.split('/').map(|segment| (!segment.is_empty() && !segment.starts_with('{')).then_some(segment))
}
