//! Lists the places at which a written value has loaded as another one.
//!
//! The program may intend that, as with a decoder that trims a text, so the write stands.

use std::any::type_name;

use crate::polling;
use crate::warned::WarnedSubjects;

static REPORTED: WarnedSubjects = WarnedSubjects::new();

/// A place at which this process has written such a value.
pub struct ChangedValue {
    /// The stored name of the service.
    pub service: String,
    /// For example "field `name`". It contains no data.
    pub place: String,
}

/// Returns the places that this process has warned about.
#[must_use]
pub fn changed_values() -> Vec<ChangedValue> {
    REPORTED.list().into_iter().map(|[service, place]| ChangedValue { service, place }).collect()
}

pub(crate) fn is_reported(service: &str, place: &str) -> bool {
    REPORTED.contains([service, place])
}

#[cold]
pub(crate) fn report(service: &str, place: &str) {
    if REPORTED.insert([service, place]) {
        tracing::warn!(
            service,
            place,
            "a value changes when it is stored; handlers get the value that loads, but indexes read the stored JSON"
        );
    }
}

/// Names the type, because the name of a step may contain data.
pub(crate) fn report_in_step<T>() {
    let Some(service) = polling::current().and_then(|flow| flow.service_name()) else { return };
    report(&service, &format!("a step's `{}`", type_name::<T>()));
}
