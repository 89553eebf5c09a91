//! The drills that must be reported, each with its alert and its row in `abide status`.

use abide_api::{ProblemKind, ProblemRow, Severity};
use e2e::Sent;
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::site::{DEPLOYED, NATIVE, Program, Site};

/// The length at which a mailbox refuses clients. The burst stays below half of it, so the status does not list it.
pub(super) const MAILBOX_MAX: usize = 40;
/// The invocations with which a backlog for a slot or a permit begins.
pub(super) const JOBS: usize = 8;

/// The expected report of one drill.
#[derive(Debug)]
pub(super) struct Incident {
    pub(super) service: &'static str,
    pub(super) handler: &'static str,
    pub(super) symptom: Symptom,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Symptom {
    Faults,
    Retries,
    Paused,
    DeadLetters,
    Backlog {
        waits_for: &'static str,
    },
    Rejected {
        status: &'static str,
    },
    Overdue {
        detail: &'static str,
    },
    Schedule {
        detail: &'static str,
    },
    /// Its incident has an empty service.
    Route {
        status: &'static str,
    },
}

impl Incident {
    /// Returns the alert in the form of [`super::timeline::Timeline::alerts`].
    pub(super) fn alert(&self) -> String {
        let labels = format!("handler={} service={}", self.handler, self.service);
        match self.symptom {
            Symptom::Faults => format!("AbideHandlerFailing {labels}"),
            Symptom::Retries => format!("AbideInvocationsRetrying {labels}"),
            Symptom::Paused => format!("AbideInvocationsPaused {labels}"),
            Symptom::DeadLetters => format!("AbideDeadLetters {labels}"),
            Symptom::Backlog { waits_for } => format!("AbideQueueGrowing detail={waits_for} {labels}"),
            Symptom::Rejected { status } => format!("AbideRequestsRejected detail={status} {labels}"),
            Symptom::Overdue { detail } => format!("AbideHandlerOverdue detail={detail} {labels}"),
            Symptom::Schedule { detail } => format!("AbideScheduleFailing detail={detail} {labels}"),
            Symptom::Route { status } => format!("AbideRouteFailing detail={status} handler={}", self.handler),
        }
    }

    pub(super) fn concerns(&self, row: &ProblemRow) -> bool {
        let names_handler = match &row.handler {
            Some(handler) => handler == self.handler,
            // A service has one row for the dead letters of all its handlers.
            None => row.handlers.iter().any(|handler| handler == self.handler),
        };
        row.service.as_deref().unwrap_or_default() == self.service && names_handler
    }

    pub(super) fn is_reported_by(&self, row: &ProblemRow) -> bool {
        let is_warning = row.severity != Severity::Note;
        let is_warning_of = |kind, detail| row.kind == kind && is_warning && row.detail.as_deref() == Some(detail);
        let describes_it = match self.symptom {
            Symptom::Faults => row.kind == ProblemKind::FailureRate && is_warning,
            Symptom::Retries => row.kind == ProblemKind::Failing && is_warning,
            Symptom::Paused => row.kind == ProblemKind::Paused && is_warning,
            Symptom::DeadLetters => row.kind == ProblemKind::DeadLetters && is_warning,
            Symptom::Backlog { waits_for } => is_warning_of(ProblemKind::Backlog, waits_for),
            // The row of a hold stands for the requests that it rejects.
            Symptom::Rejected { status: "503" } => row.kind == ProblemKind::Hold && is_warning,
            Symptom::Rejected { status } => is_warning_of(ProblemKind::Rejected, status),
            Symptom::Overdue { detail } => is_warning_of(ProblemKind::Overdue, detail),
            Symptom::Schedule { detail } => is_warning_of(ProblemKind::Schedule, detail),
            Symptom::Route { status } => is_warning_of(ProblemKind::Route, status),
        };
        describes_it && self.concerns(row)
    }
}

/// Returns the incidents that [`begin`] and [`send_requests`] cause.
pub(super) fn expected(program: Program) -> Vec<Incident> {
    let shop = |handler, symptom| Incident { service: program.shop, handler, symptom };
    let till = |handler, symptom| Incident { service: program.till, handler, symptom };
    let mut incidents = vec![
        // A release panics, in a called handler and in a sent one.
        shop("render", Symptom::Faults),
        shop("import", Symptom::Retries),
        // A call that has used up its attempts also leaves a dead letter.
        shop("render", Symptom::DeadLetters),
        // A provider is down, for a step without a timeout and for one with it.
        shop("charge", Symptom::Retries),
        shop("quote", Symptom::Faults),
        shop("refund", Symptom::Paused),
        shop("notify", Symptom::DeadLetters),
        till("audit", Symptom::Backlog { waits_for: "key" }),
        shop("upload", Symptom::Backlog { waits_for: "permit" }),
        // An operator forgot a pause, a mailbox is full, and a client has lost its token.
        shop("search", Symptom::Rejected { status: "503" }),
        till("count", Symptom::Rejected { status: "429" }),
        shop("profile", Symptom::Rejected { status: "401" }),
    ];
    // A deployment has neither `concurrency` nor `cx.acquire`. Its slots are those of the node, which need their own run.
    if program == NATIVE {
        incidents.push(shop("encode", Symptom::Backlog { waits_for: "slot" }));
        incidents.push(shop("deliver", Symptom::Backlog { waits_for: "permit" }));
        // The kind of code does not matter for these.
        incidents.extend([
            shop("verify", Symptom::Faults),
            shop("confirm", Symptom::Overdue { detail: "stalled" }),
            shop("archive", Symptom::Overdue { detail: "declared" }),
            shop("invoice", Symptom::Schedule { detail: "failed" }),
            shop("export", Symptom::Schedule { detail: "skipped" }),
            Incident { service: "", handler: "GET /page/{key}", symptom: Symptom::Route { status: "500" } },
        ]);
    }
    incidents
}

/// Sends `audits` invocations to one key, and [`JOBS`] to each handler that needs a slot or a permit. None ever ends.
pub(super) async fn send_backlogs(site: &Site, program: Program, audits: usize) {
    let Program { shop, till } = program;
    for _ in 0..audits {
        site.send(&format!("/{till}/unbounded-audits/audit/send"), Value::Null).await;
    }

    let never = json!(site.gate("never"));
    if program == DEPLOYED {
        // The rules of scopes are a deployment's permits.
        site.abide("limits set unbounded-scope 1");
    }
    for _ in 0..JOBS {
        if program == DEPLOYED {
            site.send(&format!("/restate/scope/unbounded-scope/send/{shop}/upload"), never.clone()).await;
        } else {
            send_encoding(site, program).await;
            site.send(&format!("/{shop}/upload/send"), Value::Null).await;
            site.send(&format!("/{shop}/deliver/send"), Value::Null).await;
        }
    }
}

/// Sends a job that never frees its slot. These must keep arriving: a leader that moves to an idle node finds a free
/// slot there, and a small backlog would then seem to drain.
pub(super) async fn send_encoding(site: &Site, Program { shop, .. }: Program) {
    site.send(&format!("/{shop}/encode/send"), json!(site.gate("never"))).await;
}

/// Starts the incidents that need no further requests.
pub(super) async fn begin(site: &Site, program: Program) {
    let shop = program.shop;
    for handler in ["import", "charge", "refund", "notify"] {
        site.send(&format!("/{shop}/{handler}/send"), Value::Null).await;
    }
    site.abide(&format!("pause {shop}/search"));
    if program == NATIVE {
        site.send(&format!("/{shop}/archive/send"), Value::Null).await;
        site.abide(&format!("schedules create unbounded-night {shop}/invoice --every 24h"));
        site.abide("schedules trigger unbounded-night");
        site.abide(&format!("schedules create unbounded-export {shop}/export --every 1s --overlap skip"));
    }

    send_backlogs(site, program, MAILBOX_MAX).await;
    // The mailbox is full with or without this one, depending on whether the first audit has left it.
    site.call(format!("{}/unbounded-audits/audit/send", program.till), Value::Null).await;
}

/// Sends the requests of 15 s to the node `place`. They succeed before the incidents, so each share of failures has to
/// rise from 0.
pub(super) async fn send_requests(site: &Site, program: Program, place: usize, has_begun: bool) {
    let Program { shop, till } = program;
    if has_begun && program == NATIVE {
        send_encoding(site, program).await;
    }

    let ingress = &site.cluster.node(place).ingress;
    if program == NATIVE {
        site.call(format!("{shop}/verify"), json!(has_begun)).await;
        site.send(&format!("/{shop}/confirm/send"), json!(has_begun)).await;
        ingress.get(&format!("/page/unbounded-{}", if has_begun { "broken" } else { "page" })).expect().await;
    }
    let profile = ingress.post(&format!("/{shop}/profile"));
    let requests = [
        site.with_token(ingress.json(&format!("/{shop}/render"), has_begun)),
        site.with_token(ingress.json(&format!("/{shop}/quote"), has_begun)),
        site.with_token(ingress.post(&format!("/{shop}/search"))),
        site.with_token(ingress.post(&format!("/{till}/unbounded-audits/count"))),
        if has_begun { profile } else { site.with_token(profile) },
    ];
    join_all(requests.map(Sent::expect)).await;
}
