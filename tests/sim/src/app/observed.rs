//! Reports the start of every native handler to the check of pauses.

use std::sync::Arc;

use abide_model::protocol::Failure;
use abide_sdk::host::outline::ServiceOutline;
use abide_sdk::host::{Executable, FlowFuture, Instance, ReadBack, Settlement};
use abide_sdk::macro_support::{IndexDeclaration, StateLayout, UnfitIndex};
use abide_sdk::service::{Fields, HandlerResult, Payload, RegistryBuilder, ServiceDescriptor, StateError};
use abide_sdk::{AccessRequest, Flow, Read, Turn};
use bytes::Bytes;

use crate::pauses::checks::check_start;

/// Skips the services of the deployment, which reports its requests itself.
pub(super) fn wrap_services(builder: RegistryBuilder) -> RegistryBuilder {
    let registry = builder.clone().build();
    let native = registry.services().filter(|code| code.remote().is_none());
    native.fold(builder, |builder, code| builder.with(Arc::new(ObservedService(code))))
}

struct ObservedService(Arc<dyn Executable>);

impl Executable for ObservedService {
    fn descriptor(&self) -> &ServiceDescriptor {
        self.0.descriptor()
    }

    fn instantiate(&self, fields: &Fields) -> Result<Box<dyn Instance>, StateError> {
        Ok(Box::new(ObservedInstance { code: Arc::clone(&self.0), inner: self.0.instantiate(fields)? }))
    }

    fn state_schema(&self) -> Payload {
        self.0.state_schema()
    }

    fn indexes(&self) -> Vec<IndexDeclaration> {
        self.0.indexes()
    }

    fn unfit_index(&self) -> Option<UnfitIndex> {
        self.0.unfit_index()
    }

    fn check_argument(&self, handler: usize, input: &Bytes) -> Result<(), Failure> {
        self.0.check_argument(handler, input)
    }

    fn outline(&self) -> Option<ServiceOutline> {
        self.0.outline()
    }
}

struct ObservedInstance {
    code: Arc<dyn Executable>,
    inner: Box<dyn Instance>,
}

impl Instance for ObservedInstance {
    fn fields(&self) -> Result<Fields, StateError> {
        self.inner.fields()
    }

    fn settle(&self, check: ReadBack<'_>) -> Settlement {
        self.inner.settle(check)
    }

    fn layout(&self) -> StateLayout {
        self.inner.layout()
    }

    fn authorize(&self, handler: Option<usize>, request: &AccessRequest<'_>) -> bool {
        self.inner.authorize(handler, request)
    }

    fn visit(&self, visit: &mut dyn FnMut(&mut dyn std::any::Any)) {
        self.inner.visit(visit);
    }

    fn turn(&mut self, handler: usize, cx: &mut Turn, input: Bytes) -> HandlerResult {
        check_start(self.code.descriptor(), handler, cx.key());
        self.inner.turn(handler, cx, input)
    }

    fn read(&self, handler: usize, cx: &Read, input: Bytes) -> HandlerResult {
        check_start(self.code.descriptor(), handler, cx.key());
        self.inner.read(handler, cx, input)
    }

    fn flow(self: Box<Self>, handler: usize, cx: Flow, input: Bytes) -> FlowFuture {
        check_start(self.code.descriptor(), handler, cx.key_str());
        self.inner.flow(handler, cx, input)
    }
}
