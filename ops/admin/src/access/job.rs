//! Records a batch order of the web UI as a whole, so that the audit log shows whether it has finished.

use abide_access::{AuditEvent, Authenticator};
use abide_model::access::AuditClass;
use abide_ui::{JobAudit, JobEntry};
use axum::http::StatusCode;
use futures_util::future::BoxFuture;

pub(crate) struct JobRecorder(pub(crate) Authenticator);

impl JobAudit for JobRecorder {
    fn record<'a>(&'a self, entry: JobEntry, job: BoxFuture<'a, StatusCode>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let event = |status| AuditEvent {
                class: AuditClass::Operation,
                identity: entry.identity.as_ref(),
                address: entry.address,
                method: "BATCH",
                path: &entry.path,
                detail: Some(&entry.detail),
                status,
            };
            let mut watch = StopWarning { entry: &entry, has_finished: false };
            let request = self.0.record_early(&event(AuditEvent::NO_RESPONSE));
            self.0.flush_audit().await;
            let status = job.await;
            watch.has_finished = status.is_success();
            self.0.record_part(&event(status.as_u16()), Some(request));
            self.0.flush_audit().await;
        })
    }
}

/// Logs a job that fails, or whose task is dropped because the node stops.
struct StopWarning<'a> {
    entry: &'a JobEntry,
    has_finished: bool,
}

impl Drop for StopWarning<'_> {
    fn drop(&mut self) {
        if !self.has_finished {
            let JobEntry { path, detail, .. } = self.entry;
            tracing::warn!(path, detail, "a batch order of the web UI has stopped before its last invocation");
        }
    }
}
