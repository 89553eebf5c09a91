//! Answers the probes of load balancers and orchestrators. They need no token.

use abide_engine::cluster::ReadyScope;
use abide_engine::delay;
use abide_engine::health::Phase;
use abide_model::batch::FOUNDED_HEADER;
use http::{Method, StatusCode};
use serde_json::json;

use super::IngressState;
use super::answer::{self, BufferedResponse};
use super::error::IngressError;
use super::route::RoutedRequest;

impl IngressState {
    /// Succeeds while this node runs, and lists the services that the sender may call.
    pub(super) async fn health_check(&self, routed: &RoutedRequest<'_>) -> Result<BufferedResponse, IngressError> {
        self.check_probe(routed)?;
        let caller = self.authenticate_health_check(routed.head).await;
        let is_visible = |name: &&String| caller.as_ref().is_some_and(|caller| caller.check_service(name).is_ok());
        let names: Vec<_> = routed.directory.public_services.iter().filter(is_visible).collect();
        let mut response = answer::json(StatusCode::OK, json!({ "services": names }).to_string());
        let founded_at = self.engine.cluster().wanted().cluster.created_at;
        if caller.is_some() && founded_at > 0 {
            response.headers_mut().insert(FOUNDED_HEADER, founded_at.into());
        }
        Ok(response)
    }

    /// Succeeds only if every partition would accept an invocation from this node, or with `partial=true` every one that has
    /// a quorum.
    pub(super) fn readiness_check(&self, routed: &RoutedRequest<'_>) -> Result<BufferedResponse, IngressError> {
        self.check_probe(routed)?;
        let partial = routed.head.uri.query().and_then(|query| delay::parameter(query, "partial"));
        let scope = if partial.as_deref() == Some("true") { ReadyScope::Partial } else { ReadyScope::All };
        self.engine.check_readiness(scope).map_err(IngressError::Unavailable)?;
        Ok(answer::empty(StatusCode::OK))
    }

    fn check_probe(&self, routed: &RoutedRequest<'_>) -> Result<(), IngressError> {
        routed.allow(&[Method::GET, Method::HEAD], "GET, HEAD")?;
        match self.health.phase() {
            Phase::Ready => Ok(()),
            phase => Err(IngressError::NotReady(phase)),
        }
    }
}
