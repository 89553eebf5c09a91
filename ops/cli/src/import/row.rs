//! The rows of Restate's tables, and their ids, keys and targets in Abide.

use std::time::SystemTime;

use abide_model::command::{Access, Form, Invoke, Target};
use abide_model::id::{InvocationId, Millis, PartitionKey};
use abide_model::import::{self, AwaitingImportCall, ImportAliasRow, ImportedAlias, ImportedCall, ImportedKey};
use abide_model::protocol::scope::Scope;
use abide_model::protocol::{Input, caller};
use abide_model::scope_rule;
use bytes::Bytes;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use super::signals::JournalExtent;
use super::switch::Catalog;

/// Begins the idempotency key of a call that the import has passed from Abide to Restate. Abide's id follows, then
/// a colon and its incarnation.
const RELAYED_PREFIX: &str = "abide-import:";

/// Restate leaves `scheduled_start_at` empty unless the query also selects `scheduled_at`.
pub(super) const SELECT_INVOCATIONS: &str = "SELECT id, status, scheduled_at, journal_size, \
    scope, limit_key, idempotency_key, invoked_by_id, \
    target_service_name AS service, target_service_key AS key, target_handler_name AS handler, \
    target_service_ty AS kind, pinned_deployment_id AS pinned, completion_result, \
    CAST(created_at AS BIGINT) AS created_at, CAST(completed_at AS BIGINT) AS completed_at, \
    CAST(scheduled_start_at AS BIGINT) AS start_at, CAST(completion_retention AS BIGINT) AS retention_ms, \
    CAST(journal_retention AS BIGINT) AS journal_retention_ms FROM sys_invocation_status";

/// A binary column, which JSON has in hexadecimal digits.
#[derive(Default)]
pub(super) struct HexBytes(pub(super) Bytes);

impl<'de> Deserialize<'de> for HexBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let bytes = hex::decode(text).map_err(|_| D::Error::custom("a binary value is not hexadecimal"))?;
        Ok(Self(bytes.into()))
    }
}

/// Returns the key under which Abide stores the object.
pub(super) fn object(scope: Option<&str>, service: &str, key: &str) -> ImportedKey {
    ImportedKey { service: service.to_owned(), key: qualified(scope, key) }
}

fn qualified(scope: Option<&str>, text: &str) -> String {
    scope.and_then(|name| Scope::new(name).ok()).map_or_else(|| text.to_owned(), |scope| scope.qualify(text))
}

/// Returns the idempotency key with which the import passes a held call to Restate.
pub(super) fn relay_key(call: &AwaitingImportCall) -> Option<String> {
    Some(format!("{RELAYED_PREFIX}{}:{}", call.invoke.id()?, call.incarnation))
}

pub(super) fn binary(id: InvocationId) -> Bytes {
    Bytes::copy_from_slice(&id.to_bytes())
}

fn parse_id<'de, D: Deserializer<'de>>(deserializer: D) -> Result<InvocationId, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
}

/// A row of [`SELECT_INVOCATIONS`]. Times are in ms.
#[derive(Deserialize)]
pub(super) struct SourceInvocation {
    #[serde(deserialize_with = "parse_id")]
    pub(super) id: InvocationId,
    pub(super) status: String,
    scope: Option<String>,
    limit_key: Option<String>,
    pub(super) idempotency_key: Option<String>,
    pub(super) invoked_by_id: Option<String>,
    pub(super) service: String,
    key: Option<String>,
    handler: String,
    kind: String,
    pub(super) pinned: Option<String>,
    pub(super) journal_size: Option<u32>,
    pub(super) completion_result: Option<String>,
    pub(super) created_at: Option<u64>,
    pub(super) completed_at: Option<u64>,
    pub(super) start_at: Option<u64>,
    pub(super) retention_ms: Option<u64>,
    pub(super) journal_retention_ms: Option<u64>,
}

#[derive(Serialize)]
pub(super) struct InvocationSummary {
    pub(super) id: String,
    pub(super) target: String,
    pub(super) status: String,
}

impl SourceInvocation {
    pub(super) fn is_scheduled(&self) -> bool {
        self.status == "scheduled"
    }

    /// An overdue call keeps the status `scheduled` while its key is locked.
    pub(super) fn is_due_later(&self) -> bool {
        self.is_scheduled() && self.start_at > Some(Millis::from(SystemTime::now()).0)
    }

    /// Returns whether it would run too early on Abide.
    pub(super) fn lacks_due_time(&self) -> bool {
        self.is_scheduled() && self.start_at.is_none()
    }

    /// Returns whether it belongs to a deployment with the user's code.
    pub(super) fn has_run_code(&self, catalog: &Catalog) -> bool {
        self.pinned.as_deref().is_some_and(|pinned| !catalog.is_stand_in(pinned))
    }

    /// Returns whether it may have run code, or has received a signal. An attempt is pinned only with its first command.
    ///
    /// A paused call that has no command in its journal has not started, so it runs on Abide.
    pub(super) fn may_have_started(&self, catalog: &Catalog) -> bool {
        let is_waiting = matches!(self.status.as_str(), "scheduled" | "inboxed" | "pending" | "paused");
        self.has_run_code(catalog) || !is_waiting || self.journal().entries > 1
    }

    /// Returns whether it has met the stand-in, and waits for the import's decision.
    pub(super) fn is_parked(&self, catalog: &Catalog) -> bool {
        self.status == "paused" && !self.has_run_code(catalog)
    }

    pub(super) fn object(&self) -> Option<ImportedKey> {
        Some(object(self.scope.as_deref(), &self.service, self.key.as_deref()?))
    }

    pub(super) fn target(&self, catalog: &Catalog) -> Target {
        let usual = if self.kind == "virtual_object" { Access::Exclusive } else { Access::Shared };
        Target {
            service: self.service.clone(),
            handler: self.handler.clone(),
            key: self.object().map(|object| object.key),
            access: catalog.access(&self.service, &self.handler).unwrap_or(usual).into(),
            form: Form::Flow.into(),
            workflow: self.kind == "workflow",
            ..Target::default()
        }
    }

    /// A service without keys has its scope in the idempotency key.
    pub(super) fn stored_idempotency_key(&self) -> Option<String> {
        let scope = self.scope.as_deref().filter(|_| self.key.is_none());
        Some(qualified(scope, self.idempotency_key.as_deref()?))
    }

    /// Returns the id of the call on Abide, if the import has passed it to Restate.
    pub(super) fn relayed_id(&self) -> Option<InvocationId> {
        self.idempotency_key.as_deref()?.strip_prefix(RELAYED_PREFIX)?.split(':').next()?.parse().ok()
    }

    /// Returns the id that Abide derives for the same request. Outside of a scope, it is Restate's id.
    pub(super) fn abide_id(&self, catalog: &Catalog) -> InvocationId {
        let target = self.target(catalog);
        let key = target.key.as_deref();
        let is_at_key = |id: &InvocationId| key.is_some_and(|key| PartitionKey::of(key) == id.partition_key);
        if let Some(id) = self.relayed_id().filter(is_at_key) {
            return id;
        }
        if let Some(run) = target.run_object() {
            return InvocationId::workflow(&run.service, &run.key);
        }
        match self.stored_idempotency_key().filter(|_| self.scope.is_some()) {
            Some(given) => InvocationId::idempotent(&self.service, key, &self.handler, &given),
            None => InvocationId { partition_key: key.map_or(self.id.partition_key, PartitionKey::of), ..self.id },
        }
    }

    pub(super) fn summary(&self, catalog: &Catalog) -> InvocationSummary {
        let target = self.target(catalog).to_string();
        InvocationSummary { id: self.id.to_string(), target, status: self.status.clone() }
    }

    /// Returns the alias that keeps Restate's id valid, if Abide's differs.
    pub(super) fn alias(&self, catalog: &Catalog) -> Option<ImportedAlias> {
        let id = self.abide_id(catalog);
        (id != self.id)
            .then(|| ImportedAlias { source: binary(self.id), row: ImportAliasRow { invocation: binary(id) } })
    }

    fn imported(&self, invoke: Invoke) -> ImportedCall {
        ImportedCall { invoke, source_id: self.id.to_string(), source_created_at: self.created_at.unwrap_or_default() }
    }

    pub(super) fn journal(&self) -> JournalExtent {
        JournalExtent { entries: self.journal_size.unwrap_or(1), created_at: self.created_at.unwrap_or_default() }
    }

    pub(super) fn placeholder(&self, catalog: &Catalog) -> ImportedCall {
        let invoke = Invoke {
            id: binary(self.abide_id(catalog)),
            target: Some(self.target(catalog)),
            idempotency_key: self.stored_idempotency_key(),
            ..Invoke::default()
        };
        self.imported(invoke)
    }

    pub(super) fn call(&self, catalog: &Catalog, Input { mut headers, value, .. }: Input) -> ImportedCall {
        /// Time for which a result waits for the import to deliver it to Restate, in ms.
        const AWAITED_RETENTION_MS: u64 = 86_400_000;

        // Restate passes on headers that only Abide may set, such as the verified caller.
        let is_reserved = |name: &str| ["x-abide-", "x-restate-"].iter().any(|prefix| name.starts_with(prefix));
        headers.retain(|header| header.key == caller::INGRESS_PATH_HEADER || !is_reserved(&header.key.to_lowercase()));
        headers.extend(self.scope.as_deref().and_then(|name| Scope::new(name).ok()).map(Scope::header));
        headers.extend(self.limit_key.as_deref().and_then(|key| scope_rule::key_header(key).ok()?));
        let id = self.abide_id(catalog);
        headers.extend((id != self.id && self.relayed_id().is_none()).then(|| import::id_header(id, self.id)));
        let execute_at = self.start_at.filter(|_| self.is_scheduled()).unwrap_or_default();
        let retention_ms = match self.retention_ms.unwrap_or_default() {
            0 if execute_at == 0 => AWAITED_RETENTION_MS,
            retention_ms => retention_ms,
        };
        // The stand-in retains a journal also for handlers that want none.
        let own_retention_ms = catalog.journal_retention_ms(&self.service, &self.handler).unwrap_or(u64::MAX);
        let invoked_by = self.invoked_by_id.as_deref().and_then(|id| id.parse().ok());
        let invoke = Invoke {
            id: binary(id),
            target: Some(self.target(catalog)),
            input: value.unwrap_or_default().content,
            headers,
            execute_at,
            retention_ms,
            journal_retention_ms: self.journal_retention_ms.unwrap_or_default().min(own_retention_ms).min(retention_ms),
            idempotency_key: self.stored_idempotency_key(),
            invoked_by: invoked_by.map(binary).unwrap_or_default(),
            one_way: execute_at > 0,
            ..Invoke::default()
        };
        self.imported(invoke)
    }
}
