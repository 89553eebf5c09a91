//! Validates a schedule before it enters the log.

use abide_api::input;
use abide_model::command::ScheduleDefinition;
use abide_model::id::Millis;
use abide_model::limits;
use abide_schedule::{Every, Spec, SpecError, timestamp};

use super::run::PLATFORM_HEADERS;
use super::{Schedule, When};
use crate::request::EngineError;

impl Schedule {
    /// Returns the rule and the definition to store, without its first due time.
    ///
    /// # Errors
    /// Returns [`EngineError::Invalid`] with the cause. It does not check that the handler exists.
    pub fn definition(&self, now: Millis) -> Result<(Spec, ScheduleDefinition), EngineError> {
        check_name(&self.name)?;
        if let Some(fault) = &self.fault {
            return Err(invalid(format!("the input cannot be encoded as JSON: {fault}")));
        }
        if self.service.is_empty() || self.handler.is_empty() {
            return Err(invalid("a schedule needs a `service` and a `handler` to invoke"));
        }
        for (what, name) in [("service", &self.service), ("handler", &self.handler)] {
            check_length(what, name.len(), limits::NAME_BYTES_MAX)?;
        }
        check_length("key", self.key.as_ref().map_or(0, String::len), limits::KEY_BYTES_MAX)?;
        check_length("input", self.input.len(), limits::SCHEDULE_INPUT_BYTES_MAX)?;
        self.check_headers()?;
        let spec = self.spec(now)?;
        let definition = ScheduleDefinition {
            name: self.name.clone(),
            spec: spec.to_string(),
            service: self.service.clone(),
            handler: self.handler.clone(),
            key: self.key.clone(),
            input: self.input.clone(),
            headers: self.headers.clone(),
            catch_up: self.catch_up as i32,
            overlap: self.overlap as i32,
            first_due: 0,
            create_only: false,
            paused: self.paused,
            declared: false,
            input_was_readable: false,
        };
        check_length("time", definition.spec.len(), limits::SCHEDULE_SPEC_BYTES_MAX)?;
        Ok((spec, definition))
    }

    /// Returns whether this schedule is equivalent to `known`. A period without a start matches any start.
    pub(crate) fn describes(&self, known: &ScheduleDefinition, now: Millis) -> Result<bool, EngineError> {
        let (_, own) = self.continuing(known, now)?.definition(now)?;
        Ok(is_same_job(&own, known))
    }

    /// Returns this schedule with the start of `known`, if it has the same period and no start of its own.
    pub(super) fn continuing(&self, known: &ScheduleDefinition, now: Millis) -> Result<Self, EngineError> {
        let mut own = self.clone();
        if let (None, Spec::Every(new), Ok(Spec::Every(old))) = (&self.from, self.spec(now)?, known.spec.parse())
            && new.period_ms() == old.period_ms()
        {
            own.from = Some(old.anchor().to_string());
        }
        Ok(own)
    }

    fn spec(&self, now: Millis) -> Result<Spec, EngineError> {
        let only = |field: &str, of: &str| invalid(format!("`{field}` requires `{of}`; leave it out"));
        if self.zone.is_some() && !matches!(self.when, When::Cron(_)) {
            return Err(only("zone", "cron"));
        }
        if self.from.is_some() && !matches!(self.when, When::Every(_)) {
            return Err(only("from", "every"));
        }
        let fault = |error: SpecError| invalid(error.to_string());
        match &self.when {
            When::Cron(expression) => Spec::cron(expression, self.zone.as_deref().unwrap_or("UTC")).map_err(fault),
            When::Every(period) => {
                // Programs may pass any number of milliseconds for both. The admin API refuses such numbers earlier.
                let from = self.from.as_deref().map_or(Ok(now), |from| {
                    input::time(from).or_else(|error| timestamp(from).map_err(|_| invalid(format!("`from`: {error}"))))
                })?;
                let period_ms = period.trim().parse().or_else(|_| input::duration(period).map(Millis::of));
                let period_ms = period_ms.map_err(|error| invalid(format!("`every`: {error}")))?;
                Every::new(period_ms, from).map(Spec::Every).map_err(fault)
            }
            When::At(time) => input::time(time).map(Spec::At).map_err(|error| invalid(format!("`at`: {error}"))),
        }
    }

    fn check_headers(&self) -> Result<(), EngineError> {
        let bytes: usize = self.headers.iter().map(|header| header.key.len() + header.value.len()).sum();
        // Leave room for the headers that each run adds.
        let count = self.headers.len() + PLATFORM_HEADERS.len();
        if count > limits::HEADERS_MAX || bytes > limits::HEADER_BYTES_MAX / 2 {
            return Err(invalid(format!(
                "a schedule has at most {} headers with {} bytes",
                limits::HEADERS_MAX - PLATFORM_HEADERS.len(),
                limits::HEADER_BYTES_MAX / 2
            )));
        }
        for header in &self.headers {
            let name = &header.key;
            if http::HeaderName::from_lowercase(name.as_bytes()).is_err() {
                return Err(invalid(format!(
                    "`{name}` is not a valid header name: use lower-case letters, digits and -"
                )));
            }
            if PLATFORM_HEADERS.contains(&name.as_str()) {
                return Err(invalid(format!("the header `{name}` is set for each run; leave it out")));
            }
            if http::HeaderValue::from_str(&header.value).is_err() {
                return Err(invalid(format!("the value of the header `{name}` contains invalid characters")));
            }
        }
        Ok(())
    }
}

/// Returns whether two definitions have the same times, request and policies.
pub(crate) fn is_same_job(own: &ScheduleDefinition, known: &ScheduleDefinition) -> bool {
    let ScheduleDefinition { first_due, create_only, paused, declared, input_was_readable, .. } = *known;
    ScheduleDefinition { first_due, create_only, paused, declared, input_was_readable, ..own.clone() } == *known
}

/// Checks that a schedule's name is printable, not blank and not too long.
pub fn check_name(name: &str) -> Result<(), EngineError> {
    if name.trim().is_empty() || name.chars().any(char::is_control) {
        return Err(invalid("the name of a schedule must be printable and not blank"));
    }
    check_length("name", name.len(), limits::NAME_BYTES_MAX)
}

fn check_length(what: &str, length: usize, max: usize) -> Result<(), EngineError> {
    if length <= max { Ok(()) } else { Err(invalid(format!("the {what} of the schedule is longer than {max} bytes"))) }
}

fn invalid(reason: impl Into<String>) -> EngineError {
    EngineError::Invalid { reason: reason.into() }
}
