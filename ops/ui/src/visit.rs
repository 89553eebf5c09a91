//! The context of one request: its user, its address and the shared state.

use abide_api::{Now, ROUTES, Role, Whoami};
use axum::Router;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::response::Response;
use tokio::sync::OnceCell;

use crate::address::Address;
use crate::api::{AdminClient, ApiError};
use crate::job::{JobAudit, Jobs};
use crate::selection::PendingOrders;
use crate::{frame, page};

#[derive(Clone)]
pub(crate) struct UiState {
    admin: Router,
    jobs: Jobs,
    selections: PendingOrders,
}

impl UiState {
    pub(crate) fn new(admin: Router, audit: impl JobAudit) -> Self {
        Self { admin, jobs: Jobs::new(audit), selections: PendingOrders::default() }
    }
}

pub(crate) struct Visit {
    pub(crate) api: AdminClient,
    pub(crate) here: Address,
    pub(crate) user: Whoami,
    pub(crate) jobs: Jobs,
    pub(crate) selections: PendingOrders,
    now: OnceCell<Result<Now, ApiError>>,
}

impl Visit {
    pub(crate) fn has(&self, role: Role) -> bool {
        self.user.identity.as_ref().is_none_or(|identity| identity.role.includes(role))
    }

    /// Returns whether the user's role allows an entry of [`ROUTES`]. This only hides controls: the API enforces the
    /// role.
    pub(crate) fn may(&self, (method, path): (&str, &str)) -> bool {
        let route = ROUTES.iter().find(|route| route.method == method && route.path == path);
        route.is_some_and(|route| route.role.is_none_or(|role| self.has(role)))
    }

    /// Fetches `/now` once, so that the page and its frame agree.
    pub(crate) async fn now(&self) -> Result<&Now, ApiError> {
        self.now.get_or_init(|| self.api.get("/now")).await.as_ref().map_err(Clone::clone)
    }

    /// Prepares the next live update. Fails if the credential is no longer valid.
    pub(crate) async fn renew(&mut self) -> Result<(), ApiError> {
        self.now.take();
        self.user = self.api.get("/whoami").await?;
        Ok(())
    }
}

impl FromRequestParts<UiState> for Visit {
    type Rejection = Response;

    async fn from_request_parts(request: &mut Parts, state: &UiState) -> Result<Self, Response> {
        let UiState { admin, jobs, selections } = state.clone();
        let api = AdminClient::new(admin, request);
        let user = api.get("/whoami").await.map_err(|error| frame::bare(&page::refused(&error)))?;
        let here = Address::new(request.uri.path_and_query().map_or("/ui", |url| url.as_str()));
        Ok(Self { api, here, user, jobs, selections, now: OnceCell::new() })
    }
}
