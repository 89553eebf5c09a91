//! Metrics of the listeners: requests, refusals and connections.

use std::sync::Arc;
use std::time::Duration;

use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};

use crate::activity::{Activity, RecentRequests, RejectedStatus};

pub use crate::activity::UNKNOWN;

/// The reason why a listener rejected a request or connection before it reached the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// Path and query too long.
    Url,
    /// Too many headers, or too many bytes of them.
    Headers,
    /// Body too large.
    Body,
    /// Body too slow.
    BodyTime,
    /// Too many bytes of bodies being read at the same time.
    BodyBudget,
    /// Object key too long.
    Key,
    /// Idempotency key too long or not text.
    IdempotencyKey,
    /// Too many connections.
    Connections,
    /// Too many requests in flight.
    Requests,
    /// Request head not complete in time.
    HeadTime,
    /// Not HTTP.
    Malformed,
    /// Host name not allowed.
    Host,
    /// Origin not allowed.
    Origin,
    /// An idle connection was closed to make room.
    Evicted,
    /// The TLS handshake failed or took too long.
    Handshake,
    /// An ingress request had no valid token.
    Token,
    /// The caller may not use the ingress or the target.
    Permission,
    /// Too many watches and live readers of streams.
    Watchers,
}

impl Rejection {
    /// All reasons, in the order of the enum.
    pub const ALL: [Self; 18] = [
        Self::Url,
        Self::Headers,
        Self::Body,
        Self::BodyTime,
        Self::BodyBudget,
        Self::Key,
        Self::IdempotencyKey,
        Self::Connections,
        Self::Requests,
        Self::HeadTime,
        Self::Malformed,
        Self::Host,
        Self::Origin,
        Self::Evicted,
        Self::Handshake,
        Self::Token,
        Self::Permission,
        Self::Watchers,
    ];

    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::Url => "url",
            Self::Headers => "headers",
            Self::Body => "body",
            Self::BodyTime => "body_time",
            Self::BodyBudget => "body_budget",
            Self::Key => "key",
            Self::IdempotencyKey => "idempotency_key",
            Self::Connections => "connections",
            Self::Requests => "requests",
            Self::HeadTime => "head_time",
            Self::Malformed => "malformed",
            Self::Host => "host",
            Self::Origin => "origin",
            Self::Evicted => "evicted",
            Self::Handshake => "handshake",
            Self::Token => "token",
            Self::Permission => "permission",
            Self::Watchers => "watchers",
        }
    }
}

/// Counters of refusals, one per reason.
pub struct Rejections([Counter; Rejection::ALL.len()]);

impl Rejections {
    /// `listener` is `ingress` or `admin`.
    #[must_use]
    pub fn new(listener: &'static str) -> Self {
        Self(
            Rejection::ALL
                .map(|reason| counter!("abide_door_rejections_total", "door" => listener, "reason" => reason.label())),
        )
    }

    pub fn count(&self, reason: Rejection) {
        self.0[reason as usize].increment(1);
    }
}

pub struct ListenerMetrics {
    pub connections: Gauge,
    pub in_flight: Gauge,
}

impl ListenerMetrics {
    /// `listener` is `ingress` or `admin`.
    #[must_use]
    pub fn new(listener: &'static str) -> Self {
        Self {
            connections: gauge!("abide_door_connections", "door" => listener),
            in_flight: gauge!("abide_door_requests_in_flight", "door" => listener),
        }
    }

    /// Counts a request as in flight until the guard is dropped.
    #[must_use]
    pub fn enter(&self) -> InFlight {
        InFlight::enter(&self.in_flight)
    }
}

pub struct InFlight(Gauge);

impl InFlight {
    pub(super) fn enter(gauge: &Gauge) -> Self {
        gauge.increment(1.0);
        Self(gauge.clone())
    }
}

/// The values of the label `class`.
pub(super) const STATUS_CLASSES: [&str; 4] = ["2xx", "4xx", "5xx", "other"];

/// Returns an index into [`STATUS_CLASSES`].
pub(super) fn status_class(status: u16) -> usize {
    match status {
        200..=299 => 0,
        400..=499 => 1,
        500..=599 => 2,
        _ => 3,
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.decrement(1.0);
    }
}

pub struct HandlerMetrics {
    classes: [Counter; STATUS_CLASSES.len()],
    seconds: Histogram,
    /// `None` if rejections are no sign of an incident.
    requests: Option<Arc<RecentRequests>>,
}

impl HandlerMetrics {
    /// Registers the metrics of a handler or an operation that the program's clients use.
    #[must_use]
    pub fn with_rejections(service: &str, handler: &str, activity: &Activity) -> Self {
        Self { requests: Some(activity.requests_of(service, handler)), ..Self::new(service, handler) }
    }

    /// Counts a rejected request for a handler that used to admit requests, and that the ingress no longer serves.
    /// Returns whether there is such a handler. Other names count nothing, because scanners send any.
    pub fn refused_for_former(
        activity: &Activity,
        (service, handler): (&str, &str),
        status: RejectedStatus,
        reason: impl FnOnce() -> String,
    ) -> bool {
        let Some(requests) = activity.admitted_requests(service, handler) else { return false };
        requests.rejected(status, reason);
        requests.answered(status.code());
        true
    }

    /// Registers metrics that ignore rejections. Those of [`UNKNOWN`] names and of health checks are ordinary.
    #[must_use]
    pub fn new(service: &str, handler: &str) -> Self {
        let class = |class: &'static str| {
            counter!("abide_ingress_requests_total",
                "service" => service.to_owned(), "handler" => handler.to_owned(), "class" => class)
        };
        Self {
            classes: STATUS_CLASSES.map(class),
            seconds: histogram!("abide_ingress_request_seconds",
                "service" => service.to_owned(), "handler" => handler.to_owned()),
            requests: None,
        }
    }

    /// Counts a request that the node itself has refused, in addition to [`Self::answered`].
    pub fn refused(&self, status: u16, reason: impl FnOnce() -> String) {
        if let Some((requests, status)) = self.requests.as_ref().zip(RejectedStatus::of(status)) {
            requests.rejected(status, reason);
        }
    }

    /// Counts a request that was answered with `status` after `elapsed`.
    pub fn answered(&self, status: u16, elapsed: Duration) {
        self.classes[status_class(status)].increment(1);
        self.seconds.record(elapsed.as_secs_f64());
        if let Some(requests) = &self.requests {
            requests.answered(status);
        }
    }
}
