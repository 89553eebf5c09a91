//! Runs the checks that apply to every request, and then passes it to the function of its route.

use std::sync::Arc;

use abide_engine::activity::{Activity, RejectedStatus};
use abide_engine::health::Phase;
use abide_engine::metrics::HandlerMetrics;
use abide_model::batch::LEADS_HEADER;
use http::request::Parts;
use http::{HeaderName, HeaderValue, Method, StatusCode, header};

use super::access::IngressCaller;
use super::answer::{self, BufferedResponse};
use super::body::{RequestBody, UnreadBody};
use super::directory::HandlerDirectory;
use super::error::IngressError;
use super::invoke::find_handler;
use super::path::{self, IngressRoute, PathError};
use super::trace::RequestSpan;
use super::{IngressState, query_token, request};

const LEADS: HeaderName = HeaderName::from_static(LEADS_HEADER);

/// A request with a valid path from a caller that may use the ingress.
pub(super) struct RoutedRequest<'a> {
    pub(super) directory: &'a HandlerDirectory,
    pub(super) head: &'a Parts,
    pub(super) caller: IngressCaller,
}

impl RoutedRequest<'_> {
    /// Refuses other methods than `methods`. `names` lists them for the `Allow` header.
    pub(super) fn allow(&self, methods: &[Method], names: &'static str) -> Result<(), IngressError> {
        if methods.contains(&self.head.method) { Ok(()) } else { Err(IngressError::Method(names)) }
    }
}

/// The metrics and the span that record a request. Routes set them early, so that refusals are recorded too.
pub(super) struct Observation<'a> {
    pub(super) metrics: &'a HandlerMetrics,
    pub(super) span: RequestSpan,
}

impl<'a> Observation<'a> {
    /// Counts a rejection for the target of its path, even if the request failed before that was looked up.
    pub(super) fn reject(
        &mut self,
        directory: &'a HandlerDirectory,
        activity: &Activity,
        head: &Parts,
        status: StatusCode,
        error: &IngressError,
    ) {
        let Some(rejected) = RejectedStatus::of(status.as_u16()) else { return };
        if let IngressError::UnknownService(service)
        | IngressError::UnknownHandler { service, .. }
        | IngressError::Private { service, .. } = error
        {
            // Without the service, the path does not tell a key from the handler.
            let mut segments = head.uri.path().split('/').skip(2).take(2);
            let reason = || error.to_string();
            segments.any(|handler| HandlerMetrics::refused_for_former(activity, (service, handler), rejected, reason));
            return;
        }

        let route = path::parse(head.uri.path(), |service| directory.kind(service));
        // The other routes answer these in the normal course, such as for a result that has expired.
        if rejected.is_mistake() && !matches!(route, Ok(IngressRoute::Invoke(_))) {
            return;
        }
        if std::ptr::eq(self.metrics, &raw const directory.unknown) {
            self.metrics = match route {
                Ok(IngressRoute::Invoke(mut path)) => {
                    directory.use_stored_names(&mut path.service, Some(&mut path.handler));
                    find_handler(directory, &path).map_or(&directory.unknown, |handler| &handler.metrics)
                }
                Ok(route) => route_metrics(&route, directory),
                Err(_) => &directory.unknown,
            };
        }
        self.metrics.refused(status.as_u16(), || error.to_string());
    }
}

impl IngressState {
    pub(super) async fn route<'a>(
        self: &Arc<Self>,
        directory: &'a HandlerDirectory,
        head: &'a Parts,
        body: UnreadBody<impl RequestBody>,
        observed: &mut Observation<'a>,
    ) -> Result<BufferedResponse, IngressError> {
        request::check_head(head)?;
        // Browsers send no credentials with a preflight.
        if head.method == Method::OPTIONS {
            return Ok(answer::preflight(head.headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS)));
        }
        let route = path::parse(head.uri.path(), |service| directory.kind(service));
        if route.as_ref().is_ok_and(|route| !matches!(route, IngressRoute::Invoke(_) | IngressRoute::Index(_))) {
            query_token::refuse(head)?;
        }
        // Authenticate before reporting a bad path, because that error reveals which services exist.
        let caller = match route {
            Ok(IngressRoute::Health | IngressRoute::Ready) => IngressCaller::Anonymous,
            _ if self.is_visitor(head) => {
                self.admit_visitor(directory, route.as_ref().ok(), body.body.size_hint().upper())?;
                IngressCaller::Visitor
            }
            _ => self.authenticate(head).await?,
        };
        self.count_request(&caller)?;
        if let Err(PathError::UnknownService(service)) = &route {
            caller.check_service(service)?;
        }
        let route = route?;
        if self.health.phase() == Phase::Removed {
            return Err(IngressError::NotReady(Phase::Removed));
        }

        observed.metrics = route_metrics(&route, directory);
        let routed = RoutedRequest { directory, head, caller };
        // Health checks and visitors have no token, so their responses reveal no leaders.
        let reports_leaders = head.headers.contains_key(LEADS)
            && !routed.caller.is_visitor()
            && !matches!(route, IngressRoute::Health | IngressRoute::Ready);
        let mut response = match route {
            IngressRoute::Invoke(path) => self.invoke(&routed, path, body, observed).await,
            // The other routes are boxed, so that the future of a call stays small.
            IngressRoute::Result { of, wait } => Box::pin(self.result_by_path(&routed, &of, wait)).await,
            IngressRoute::ResultByBody { wait } => Box::pin(self.result_by_body(&routed, wait, body)).await,
            IngressRoute::Lookup => Box::pin(self.lookup(&routed, body)).await,
            IngressRoute::Retention { service, handler } => self.retention(&routed, service, handler),
            IngressRoute::Awakeable { id, verb } => Box::pin(self.awakeable(&routed, &id, verb, body)).await,
            IngressRoute::Signal { id, name } => Box::pin(self.signal(&routed, &id, name.into_owned(), body)).await,
            IngressRoute::Index(path) => Box::pin(self.query_index(&routed, path, body.client)).await,
            IngressRoute::Transaction(path) => Box::pin(self.transaction(&routed, path, body, observed)).await,
            IngressRoute::Batch(path) => Box::pin(self.batch(&routed, path, body)).await,
            IngressRoute::Live => Box::pin(self.serve_subscriptions(&routed, body)).await,
            IngressRoute::LiveSet => Box::pin(self.set_member_value(&routed, body)).await,
            IngressRoute::LiveToken => Box::pin(self.issue_query_token(&routed)).await,
            IngressRoute::Health => Box::pin(self.health_check(&routed)).await,
            IngressRoute::Ready => self.readiness_check(&routed),
        }?;
        if reports_leaders {
            let digits: String = self.engine.leaderships().map(|leads| if leads { '1' } else { '0' }).collect();
            response.headers_mut().insert(LEADS, HeaderValue::try_from(digits).expect("digits are a valid value"));
        }
        Ok(response)
    }
}

fn route_metrics<'a>(route: &IngressRoute<'_>, directory: &'a HandlerDirectory) -> &'a HandlerMetrics {
    match route {
        // An invocation counts for its handler once that is found.
        IngressRoute::Invoke(_) => &directory.unknown,
        IngressRoute::Result { .. } | IngressRoute::ResultByBody { .. } => &directory.results,
        IngressRoute::Transaction(_) => &directory.transactions,
        IngressRoute::Batch(_) => &directory.batches,
        IngressRoute::Lookup | IngressRoute::Retention { .. } => &directory.lookups,
        IngressRoute::Awakeable { .. } => &directory.awakeables,
        IngressRoute::Signal { .. } => &directory.signals,
        IngressRoute::Index(_) => &directory.index_queries,
        IngressRoute::Live | IngressRoute::LiveSet | IngressRoute::LiveToken => &directory.live,
        IngressRoute::Health | IngressRoute::Ready => &directory.health_checks,
    }
}
