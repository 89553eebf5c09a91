//! The four signals of a program's own routes.

use std::sync::Arc;
use std::time::Duration;

use metrics::{Counter, Gauge, Histogram, Label, counter, gauge, histogram};

use super::listener::{InFlight, STATUS_CLASSES, status_class};
use crate::activity::{Activity, RecentRequests, RejectedStatus};

/// The label of requests that match no pattern or no method of a route.
pub const OTHER_ROUTE: &str = "other";

pub struct RouteMetrics {
    classes: [Counter; STATUS_CLASSES.len()],
    seconds: Histogram,
    in_flight: Gauge,
    sockets: Gauge,
    requests: Arc<RecentRequests>,
    is_other: bool,
}

impl RouteMetrics {
    /// `route` is a method and a pattern, such as `GET /page/{key}`, or [`OTHER_ROUTE`].
    #[must_use]
    pub fn new(route: &str, activity: &Activity) -> Self {
        let label = || Label::new("route", route.to_owned());
        let class =
            |class: &'static str| counter!("abide_route_requests_total", vec![label(), Label::new("class", class)]);
        Self {
            classes: STATUS_CLASSES.map(class),
            seconds: histogram!("abide_route_request_seconds", vec![label()]),
            in_flight: gauge!("abide_route_requests_in_flight", vec![label()]),
            sockets: gauge!("abide_route_sockets", vec![label()]),
            requests: activity.requests_of("", route),
            is_other: route == OTHER_ROUTE,
        }
    }

    /// Counts a request as in flight until the guard is dropped.
    #[must_use]
    pub fn enter(&self) -> InFlight {
        InFlight::enter(&self.in_flight)
    }

    /// Counts an open socket until the guard is dropped.
    #[must_use]
    pub fn open_socket(&self) -> InFlight {
        InFlight::enter(&self.sockets)
    }

    pub fn answered(&self, status: u16, elapsed: Duration) {
        self.classes[status_class(status)].increment(1);
        self.seconds.record(elapsed.as_secs_f64());
        // Scanners cause these.
        if self.is_other && (400..500).contains(&status) {
            return;
        }
        if let Some(rejected) = RejectedStatus::of_route(status) {
            self.requests.rejected(rejected, String::new);
        }
        self.requests.answered(status);
    }
}
