//! Builds the invocations of a subscription's handler.

use std::sync::Arc;

use abide_host::admission::{HandlerRequest, admit};
use abide_host::trace::Tracer;
use abide_model::command::Invoke;
use abide_model::protocol::{Failure, Header};
use abide_sdk::host::Executable;
use abide_sdk::service::Options;
use abide_sdk::{Registry, UnknownTarget};
use bytes::Bytes;

use crate::clock;
use crate::random;
use crate::request::{EngineError, Retention};

/// The current code of a subscription's handler.
pub struct RecordHandler {
    code: Arc<dyn Executable>,
    index: usize,
    options: Options,
    retention: Retention,
    tracer: Option<Tracer>,
}

impl RecordHandler {
    pub(super) fn new(
        registry: &Registry,
        service: &str,
        handler: &str,
        retention: Retention,
        tracer: Option<Tracer>,
    ) -> Result<Self, EngineError> {
        let (code, index) = registry.handler(service, handler).map_err(|error| match error {
            UnknownTarget::Service { name } => EngineError::UnknownService { service: name },
            UnknownTarget::Handler { service, name } => EngineError::UnknownHandler { service, handler: name },
        })?;
        let options = code.descriptor().options_of(index);
        Ok(Self { code, index, options, retention, tracer })
    }

    /// Returns the stored name of the service.
    #[must_use]
    pub fn service(&self) -> &str {
        &self.code.descriptor().name
    }

    /// Returns the stored name of the handler.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.code.descriptor().handlers[self.index].name
    }

    #[must_use]
    pub fn is_keyed(&self) -> bool {
        self.code.descriptor().kind.is_keyed()
    }

    /// Returns a trusted one-way invocation that keeps no result.
    ///
    /// # Errors
    /// Fails for an invalid key or an oversized input.
    pub fn admit(&self, key: Option<String>, input: Bytes, mut headers: Vec<Header>) -> Result<Invoke, Failure> {
        if let Some(tracer) = &self.tracer {
            tracer.begin(&mut headers, random::u128);
        }
        let request = HandlerRequest { key, input, headers, one_way: true, ..HandlerRequest::default() };
        let admitted =
            admit(&*self.code, self.index, &self.options, request, self.retention, clock::now(), random::u128);
        Ok(admitted?.1)
    }
}
