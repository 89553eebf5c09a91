//! Admits transactions. Each part passes the checks of a single call.

use abide_host::Refusal;
use abide_host::admission::HandlerRequest;
use abide_host::request_log::RequestStage;
use abide_host::transaction::TransactionPlan;
use abide_model::command::Form;
use abide_model::hold::CodeSite;
use abide_model::id::PartitionKey;
use abide_model::transaction::{self, SERVICE};

use super::{Engine, Prepared, authorize, digest};
use crate::clock;
use crate::random;
use crate::request::EngineError;

impl Engine {
    /// Like [`Engine::prepare`], for the built-in target.
    pub(super) fn prepare_transaction(&self, request: HandlerRequest) -> Result<Prepared, EngineError> {
        let router = &self.0.router;
        if request.key.is_some() {
            return Err(EngineError::invalid(format!("`{SERVICE}` takes no key: each part has its own")));
        }
        authorize::check_claims(&request.headers)?;
        let parts = transaction::parse(&request.input).map_err(Refusal::Invalid)?;
        let mut unknown = parts.iter().filter(|part| self.0.registry.handler(&part.service, &part.handler).is_err());
        if let Some(refusal) = unknown.find_map(|part| self.code_elsewhere(&part.service, Some(&part.handler))) {
            return Err(refusal.into());
        }
        let plan = TransactionPlan::new(&self.0.registry, parts).map_err(Refusal::Invalid)?;
        let (id, mut invoke) =
            plan.admit(request, self.0.retention, self.clock(), random::u128).map_err(Refusal::Invalid)?;
        if invoke.idempotency_key.as_deref().is_some_and(|key| !self.is_key_of_world(key)) {
            invoke.digest = digest::of_native(&invoke, self.0.build).0;
        }
        router.host().cluster_rules().add_random_secrets(&mut invoke, random::u64);
        RequestStage::Received { is_send: invoke.one_way }.log(id, invoke.target.as_ref());
        let mut charges = Vec::new();
        for part in plan.parts() {
            let key = &part.request.key;
            // Even a sent transaction cannot wait for a hold, because its earlier parts would keep their keys.
            let service = part.service.descriptor();
            let handler = &service.handlers[part.handler].name;
            let site = CodeSite { service: &service.name, handler, key, invocation: None };
            router.host().containment().holds().admit(|| site)?;
            self.cluster().check_space(router.partition_of(PartitionKey::of(key)))?;
            charges.extend(self.0.limiter.charge(&part.service.descriptor().name, part.handler, Some(key)));
        }
        let admitted = self.0.limiter.admit_all(&charges, clock::steady());
        admitted.map_err(|retry_after| Refusal::RateLimited { retry_after })?;
        let first = &plan.parts()[0];
        let handler = (first.service.clone(), first.handler);
        Ok(Prepared {
            id,
            partition: router.partition(id),
            invoke: Box::new(invoke),
            form: Form::Turn,
            handler,
            held: None,
        })
    }
}
