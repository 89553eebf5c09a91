//! Summarizes current problems and activity across all partitions.

mod absent;
mod backlogs;
mod deadlocks;
mod duplicates;
mod erasures;
mod failures;
mod faulty;
mod held;
mod imports;
mod indexes;
mod interruptions;
mod norms;
mod orphans;
mod overdue;
mod prepared;
mod projections;
mod rejections;
mod schedules;
mod silence;
mod standstill;
mod stranded;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use abide_api::input::quote;
use abide_api::{CrowdedMailbox, HandlerNow, Now, ProblemKind, ProblemRow, Severity, Time, Trouble, TroubleKind};
use abide_inspect::{self as inspect, Affected, Fault, ScheduleFault, Tally, UnfinishedErasure};
use abide_macros::boxed;
use abide_model::command::{Body, Control};
use abide_model::id::{NodeId, PartitionId};
use abide_model::quota;
use abide_model::view::{RawView, ReadError, RowKey};
use abide_sdk::Registry;
use futures_util::future::{join_all, join4, join5, try_join_all};
use tokio::time::{Instant, timeout};

use self::norms::Norms;
use super::read::PartitionReader;
use super::route::RequestRouter;
use super::{ClusterLimits, Holds, Indexes, Inspection, Projections};
use crate::activity::{HandlerActivity, HandlerName};
use crate::clock;
use crate::cluster::Route;
use crate::cluster::wire::{Activities, PeerRequest, PeerResponse};
use crate::request::EngineError;

/// Maximum number of problems of each kind.
const ROWS_MAX: usize = 50;
/// Maximum number of keys that are listed individually.
const QUEUES_MAX: usize = 20;
const ACTIVITY_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout of each read. It is short because operators need this summary most on an unhealthy cluster.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads the page after a row key, and returns the key of its last row if more may follow.
type PageScan<T> = fn(&dyn RawView, Option<&[u8]>) -> Result<(Vec<T>, Option<RowKey>), ReadError>;

/// The data of one or more partitions.
#[derive(Default)]
struct Survey {
    tally: Tally,
    mailboxes: Vec<CrowdedMailbox>,
    letters: Vec<Fault>,
    schedules: Vec<ScheduleFault>,
    erasures: Vec<UnfinishedErasure>,
}

/// Finds the problems of the work in a cluster, for `/now`, the log and the metrics.
#[derive(Clone)]
pub struct Overview {
    router: RequestRouter,
    reader: PartitionReader,
    holds: Holds,
    inspection: Inspection,
    limits: ClusterLimits,
    indexes: Indexes,
    projections: Projections,
    registry: Registry,
    habits: absent::KnownHabits,
    started: Instant,
}

impl Overview {
    pub(super) fn new(
        router: RequestRouter,
        inspection: Inspection,
        limits: ClusterLimits,
        indexes: Indexes,
        projections: Projections,
        registry: Registry,
    ) -> Self {
        let reader = PartitionReader::new(router.clone());
        let holds = Holds::new(router.clone(), reader.clone(), registry.clone());
        let habits = absent::KnownHabits::default();
        Self {
            router,
            reader,
            holds,
            inspection,
            limits,
            indexes,
            projections,
            registry,
            habits,
            started: Instant::now(),
        }
    }

    /// Returns the work in progress and its problems. The admin API adds the problems of the cluster and sorts them.
    #[boxed]
    pub async fn now(&self) -> Now {
        let mut now = self.stored_work().await;
        self.add_faulty_code(&mut now);
        Self::hide_repeats(&mut now);
        now
    }

    /// Returns the part of [`Self::now`] that reads the partitions, and is thus worth a cache.
    #[boxed]
    pub async fn stored_work(&self) -> Now {
        let projections = Box::pin(self.projection_problems());
        let ((survey, silent), reports, indexes, projections) = join4(
            self.survey_all(),
            self.request_activity(ACTIVITY_TIMEOUT),
            Box::pin(self.index_problems()),
            projections,
        )
        .await;
        let Survey { tally, mut mailboxes, letters, mut schedules, erasures } = survey;
        // No later run can clear the fault of a retired schedule.
        schedules.retain(|fault| !fault.was_declared || self.router.cluster().declares_schedule(&fault.name));
        let is_partial =
            !silent.is_empty() || reports.iter().any(|(_, report)| report.as_ref().is_none_or(|it| it.is_counting));
        let reports: Vec<_> = reports.into_iter().filter_map(|(node, report)| Some((node, report?))).collect();
        let mut now = Now { at: Time(clock::now()), is_partial, ..Now::default() };
        let habits = self.habits.update(&reports, &self.router.cluster().wanted());
        let patience_ms = self.router.driver().activity().patience_ms();
        let norms = Norms::new(habits.iter(), self.registry.clone(), patience_ms, clock::wall());
        let silences = silence::rows(reports.iter().flat_map(|(_, report)| report.silent.clone()), &norms, now.at);
        let interruptions = interruptions::rows(reports.iter().flat_map(|(_, report)| &report.interruptions));
        let waiting: Vec<_> = reports.iter().flat_map(|(_, report)| report.unfinished.clone()).collect();
        let requests: Vec<_> = reports.iter().flat_map(|(_, report)| report.requests.clone()).collect();
        let activity: Vec<_> = reports
            .into_iter()
            .flat_map(|(node, report)| report.handlers.into_iter().map(move |it| (node, it)))
            .collect();

        let (causes, omitted) = tally.main_causes(ROWS_MAX);
        now.problems_omitted += omitted as u64;
        let (postponed, causes): (Vec<_>, Vec<_>) =
            causes.into_iter().partition(|(cause, _)| cause.kind == TroubleKind::Held);
        let causes = join_all(causes.into_iter().map(|(cause, affected)| self.trouble(cause, affected))).await;
        (now.troubles, now.problems) = causes.into_iter().flatten().unzip();
        let postponed =
            join_all(postponed.into_iter().map(|(cause, affected)| self.postponed_row(cause, affected))).await;
        now.problems.extend(postponed.into_iter().flatten());
        let queues = tally.queues(usize::MAX);
        let partitions = (0..self.router.partitions()).map(PartitionId);
        let responsive: Vec<_> = partitions.filter(|partition| !silent.contains(&partition.to_string())).collect();
        let (import, stuck, prepared, duplicates, holders) = join5(
            Box::pin(self.import_problem(&responsive)),
            self.stuck_waits(responsive.clone(), &queues),
            Box::pin(self.prepared_problems(&responsive)),
            Box::pin(self.duplicate_problems(&responsive)),
            self.add_held_keys(&mut now, queues.clone()),
        )
        .await;
        let standstills = Box::pin(self.standstills(&holders, &stuck.full_limits, &norms)).await;
        for rows in
            [stuck.deadlocks, stuck.stalled_limits, stuck.closed_limits, prepared, duplicates.unwrap_or_default()]
        {
            let rows = truncated(&mut now, rows, ROWS_MAX);
            now.problems.extend(rows);
        }

        now.problems.extend(import);
        mailboxes.sort_by_key(|mailbox| Reverse(mailbox.queued));
        now.mailboxes = truncated(&mut now, mailboxes, QUEUES_MAX);
        now.problems.extend(now.mailboxes.iter().map(mailbox_row));
        let mut letters = failures::letters(letters);
        failures::name_handlers(&mut letters, &waiting);
        let schedules = schedules::rows(schedules, &norms);
        let mut rates = failures::rates(&activity, now.at);
        failures::add_streaks(&mut rates, &activity, &letters.iter().chain(&schedules).collect::<Vec<_>>(), &norms);
        now.handlers = with_activity(tally.handlers(), activity.into_iter().map(|(_, report)| report).collect());
        let mut backlogs = backlogs::add(&mut now, &waiting, &holders, &norms);
        backlogs.retain(|row| !standstills.iter().any(|still| still.name == row.name && still.detail == row.detail));
        backlogs.extend(standstills);
        let mut overdue = Box::pin(self.pileups(&now.handlers, &responsive, &norms)).await;
        overdue.retain(|row| {
            !silences.iter().any(|silence| silence.name == row.name && silence.severity < Severity::Note)
        });
        overdue.extend(overdue::rows(&waiting, &norms));
        let unfinished = erasures::rows(erasures, now.at);
        let of_handlers = [rates, letters, schedules, backlogs, overdue, rejections::rows(&requests, &norms), silences];
        let others = [interruptions, unfinished, indexes, projections];
        for mut rows in of_handlers.into_iter().chain(others).chain(self.stranded(&tally).await) {
            rows.sort_by_key(|row| (row.severity, Reverse(row.count)));
            let rows = truncated(&mut now, rows, ROWS_MAX);
            now.problems.extend(rows);
        }
        if !silent.is_empty() {
            now.problems.push(ProblemRow {
                kind: ProblemKind::Cluster,
                severity: Severity::Warning,
                detail: Some("incomplete".to_owned()),
                name: "incomplete data".to_owned(),
                cause: format!(
                    "{} of {} partitions did not report their invocations",
                    silent.len(),
                    self.router.partitions()
                ),
                count: silent.len() as u64,
                ..ProblemRow::default()
            });
        }
        Now { silent, ..now }
    }

    /// Returns the data of the partitions that respond, and the names of the others.
    async fn survey_all(&self) -> (Survey, Vec<String>) {
        let partitions = self.router.cluster().availability((0..self.router.partitions()).map(PartitionId));
        let surveys = partitions.into_iter().map(|(partition, state)| async move {
            (partition, if state.serves { self.survey(partition).await } else { None })
        });
        let mut all = Survey::default();
        let mut silent = Vec::new();
        for (partition, survey) in join_all(surveys).await {
            let Some(survey) = survey else {
                silent.push(partition.to_string());
                continue;
            };
            all.tally.merge(survey.tally);
            all.mailboxes.extend(survey.mailboxes);
            all.letters.extend(survey.letters);
            all.schedules.extend(survey.schedules);
            all.erasures.extend(survey.erasures);
        }
        (all, silent)
    }

    async fn survey(&self, partition: PartitionId) -> Option<Survey> {
        let limit = self.router.cluster().wanted().number(&quota::MAILBOX);
        let (tally, mailboxes, letters, schedules, erasures) = join5(
            self.tally(partition),
            self.inspect_briefly(partition, move |view| inspect::crowded_mailboxes(view, limit)),
            self.scan_pages(partition, inspect::letter_faults),
            self.scan_pages(partition, inspect::schedule_faults),
            self.inspect_briefly(partition, inspect::unfinished_erasures),
        )
        .await;
        Some(Survey {
            tally: tally?,
            mailboxes: mailboxes?,
            letters: letters?,
            schedules: schedules?,
            erasures: erasures?,
        })
    }

    /// Returns `None` if the partition does not respond within [`READ_TIMEOUT`].
    async fn inspect_briefly<T: Send + 'static>(
        &self,
        partition: PartitionId,
        inspection: impl FnOnce(&dyn RawView) -> Result<T, ReadError> + Clone + Send + 'static,
    ) -> Option<T> {
        timeout(READ_TIMEOUT, self.reader.inspect(partition, inspection)).await.ok()?.ok()
    }

    async fn scan_pages<T: Send + 'static>(&self, partition: PartitionId, scan: PageScan<T>) -> Option<Vec<T>> {
        let mut all = Vec::new();
        let mut last = None::<RowKey>;
        loop {
            let (found, next) = self.inspect_briefly(partition, move |view| scan(view, last.as_deref())).await?;
            all.extend(found);
            last = next;
            if last.is_none() {
                return Some(all);
            }
        }
    }

    /// Returns the last known leader of each partition.
    #[must_use]
    pub fn leaders(&self) -> Vec<Option<NodeId>> {
        let cluster = self.router.cluster();
        let leader = |partition| match cluster.route(PartitionId(partition)) {
            Route::Here => Some(cluster.node()),
            Route::There(node) => Some(node),
            Route::NoLeader => None,
        };
        (0..self.router.partitions()).map(leader).collect()
    }

    /// Returns the setting `handlers.problem_after`.
    #[must_use]
    pub fn patience(&self) -> Duration {
        Duration::from_millis(self.router.driver().activity().patience_ms())
    }

    fn led_partitions(&self) -> Vec<PartitionId> {
        let partitions = (0..self.router.partitions()).map(PartitionId);
        partitions.filter(|partition| self.router.cluster().route(*partition) == Route::Here).collect()
    }

    /// Returns a live node that runs an attempt on `deployment`, or that does not respond.
    ///
    /// A flow is pinned only after its first answer, so the tables do not list such an attempt. If there is no such node,
    /// they show the pins of all earlier attempts.
    #[boxed]
    pub async fn find_attempt_on(&self, deployment: &str) -> Result<Option<NodeId>, EngineError> {
        for (node, report) in self.request_activity(READ_TIMEOUT).await {
            if report.is_none_or(|report| report.busy_deployments.iter().any(|busy| busy == deployment)) {
                return Ok(Some(node));
            }
        }
        // An attempt ends before its last command commits. An order without a target changes nothing, and commits later.
        let flush = |partition| self.router.propose_in(PartitionId(partition), Body::Control(Control::default()));
        try_join_all((0..self.router.partitions()).map(flush)).await?;
        Ok(None)
    }

    /// Returns the report of each live node, or `None` if the node does not respond within `time`.
    async fn request_activity(&self, time: Duration) -> Vec<(NodeId, Option<Activities>)> {
        let own = self.router.cluster().node();
        let now = Instant::now();
        let alive =
            self.router.cluster().statuses().into_iter().filter(|(node, report)| *node != own && report.is_alive(now));
        let requests = alive.map(|(node, _)| async move {
            match self.router.request(node, PeerRequest::Activity(true), time).await {
                Ok(PeerResponse::Activity(report)) => (node, Some(report)),
                Ok(_) | Err(_) => (node, None),
            }
        });
        join_all(requests).await.into_iter().chain([(own, Some(self.own_activity()))]).collect()
    }

    pub(super) fn own_activity(&self) -> Activities {
        let steps = self.router.host().containment().silent_steps();
        let activity = self.router.driver().activity();
        Activities {
            handlers: activity.report(),
            unfinished: activity.report_unfinished(),
            requests: activity.report_requests(),
            habits: activity.report_habits(),
            is_counting: !self.led_partitions().into_iter().all(|partition| activity.has_counted(partition)),
            silent: silence::own(steps, self.inspection.deployments.silent_handlers(), clock::now()),
            busy_deployments: self.inspection.deployments.busy_deployments(),
            interruptions: self.router.host().containment().interruptions().recent(clock::now()),
        }
    }

    /// Counts a partition's invocations. Returns `None` if it does not respond or has no counts yet.
    async fn tally(&self, partition: PartitionId) -> Option<Tally> {
        let mut all = Tally::default();
        let mut last = None;
        loop {
            let after: Option<RowKey> = last.take();
            let count = move |view: &dyn RawView| {
                let mut tally = Tally::default();
                let is_listed = inspect::is_listed(view)?;
                let last = tally.add(view, after.as_deref())?;
                Ok(is_listed.then_some((tally, last)))
            };
            let (counted, next) = self.inspect_briefly(partition, count).await??;
            all.merge(counted);
            last = next;
            if last.is_none() {
                return Some(all);
            }
        }
    }

    /// Describes a cause by its oldest invocation. Returns `None` if that invocation has ended meanwhile.
    async fn trouble(&self, cause: inspect::Cause, affected: Affected) -> Option<(Trouble, ProblemRow)> {
        let why = self.inspection.why(affected.oldest).await?;
        let (kind, severity, status, verb) = match cause.kind {
            TroubleKind::Paused => (ProblemKind::Paused, Severity::Bad, "paused", "resume"),
            TroubleKind::Version => (ProblemKind::Version, Severity::Bad, "backing-off", "list"),
            TroubleKind::Failing | TroubleKind::Held => {
                // A healthy program has some retries.
                let severity = if affected.keeps_failing { Severity::Warning } else { Severity::Note };
                (ProblemKind::Failing, severity, "backing-off", "list")
            }
        };
        let mut filter = format!("status={status} service={} handler={}", cause.service, cause.handler);
        if !cause.failure.is_empty() {
            filter.push_str(&format!(" error=\"{}\"", cause.failure));
        }
        let Affected { count, oldest, since, .. } = affected;
        let target = why.links.first()?.target.clone();
        let row = ProblemRow {
            kind,
            severity,
            // A partition that does not respond gives no target.
            name: if count == 1 && !target.is_empty() {
                target.clone()
            } else {
                format!("{}/{}", cause.service, cause.handler)
            },
            cause: why.text.clone(),
            count,
            since: Some(since),
            action: Some(command(verb, &filter)),
            service: Some(cause.service),
            handler: Some(cause.handler),
            filter: Some(filter.clone()),
            why: Some(why.clone()),
            ..ProblemRow::default()
        };
        let invocation_id = oldest.to_string();
        Some((Trouble { kind: cause.kind, target, invocation_id, why, count, waiting: 0, since, filter }, row))
    }
}

fn concerns(row: &ProblemRow, HandlerName { service, handler }: &HandlerName) -> bool {
    row.service.as_ref() == Some(service) && row.handler.iter().chain(&row.handlers).any(|named| named == handler)
}

/// Keeps the first `limit` problems, and counts the others as omitted.
fn truncated<T>(now: &mut Now, mut problems: Vec<T>, limit: usize) -> Vec<T> {
    now.problems_omitted += problems.len().saturating_sub(limit) as u64;
    problems.truncate(limit);
    problems
}

fn mailbox_row(mailbox: &CrowdedMailbox) -> ProblemRow {
    let (severity, state) = if mailbox.is_full() {
        (Severity::Bad, "is full and refuses clients")
    } else {
        (Severity::Warning, "is filling up")
    };
    let filter = pending_filter(&mailbox.service, &mailbox.key);
    ProblemRow {
        kind: ProblemKind::Mailbox,
        severity,
        name: format!("{}/{}", mailbox.service, mailbox.key),
        cause: format!("the mailbox {state}: {} of {} invocations", mailbox.queued, mailbox.limit),
        count: mailbox.queued,
        action: Some(command("list", &filter)),
        service: Some(mailbox.service.clone()),
        filter: Some(filter),
        ..ProblemRow::default()
    }
}

fn pending_filter(service: &str, key: &str) -> String {
    format!("status=pending service={service} key={}", quoted(key))
}

fn command(verb: &str, filter: &str) -> String {
    format!("abide inv {verb} --filter {}", quote(filter))
}

fn with_activity(counted: Vec<HandlerNow>, report: Vec<HandlerActivity>) -> Vec<HandlerNow> {
    let mut all: BTreeMap<(String, String), (HandlerNow, Option<HandlerActivity>)> = BTreeMap::new();
    for handler in counted {
        all.insert((handler.service.clone(), handler.handler.clone()), (handler, None));
    }
    for more in report {
        let name = (more.service.clone(), more.handler.clone());
        let (_, known) = all.entry(name).or_insert_with(|| {
            let service = more.service.clone();
            let handler = more.handler.clone();
            (HandlerNow { service, handler, ..HandlerNow::default() }, None)
        });
        match known {
            Some(known) => known.add(&more),
            None => *known = Some(more),
        }
    }
    let whole = |(handler, activity): (HandlerNow, Option<HandlerActivity>)| HandlerNow {
        activity: activity.map(HandlerActivity::document),
        ..handler
    };
    all.into_values().map(whole).collect()
}

/// Quotes a value for a filter expression.
fn quoted(value: &str) -> String {
    format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""))
}
