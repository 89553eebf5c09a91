//! Reports stored state, invocations and schedules that the code of the running nodes does not cover.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use abide_api::input::quote;
use abide_api::{HandlerNow, ProblemKind, ProblemRow, Severity, Status, TroubleKind};
use abide_inspect::{self as inspect, StoredObjects, Tally};
use abide_macros::boxed;
use abide_model::command::ScheduleDefinition;
use abide_model::id::PartitionId;
use abide_model::table::fixed_part;
use abide_model::transaction::{self, PartRequest};
use abide_model::view::RowKey;
use abide_sdk::Registry;
use futures_util::future::join_all;
use tokio::time::sleep;

use super::{Overview, ROWS_MAX, command, quoted};
use crate::cluster::{Cluster, CodeName, PeerPrograms};
use crate::engine::EDIT;
use crate::shutdown::Stop;

/// Time after the start at which a node first logs these problems. By then it has declared its schedules and knows the
/// other nodes.
const FIRST_CHECK_DELAY: Duration = Duration::from_secs(3);
/// Time between two searches for problems to log.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);
/// Time until a search is repeated because some partitions did not respond.
const RETRY_DELAY: Duration = Duration::from_secs(15);

/// The code of all running nodes, at one moment.
struct RunningCode {
    registry: Registry,
    cluster: Cluster,
    peers: PeerPrograms,
    /// The stored names of the types with state.
    keyed: BTreeSet<String>,
}

impl RunningCode {
    fn new(registry: &Registry, cluster: &Cluster) -> Self {
        let peers = cluster.peer_programs();
        let own = registry.services().chain(registry.kept()).filter(|code| code.descriptor().kind.is_keyed());
        // Other nodes do not report the kinds of their services.
        let elsewhere = peers.services().filter(|service| registry.get(service).is_none());
        let keyed = own.map(|code| code.descriptor().name.clone()).chain(elsewhere.map(str::to_owned)).collect();
        Self { registry: registry.clone(), cluster: cluster.clone(), peers, keyed }
    }

    /// Returns whether a node can start a new invocation of a stored target.
    fn can_start(&self, service: &str, handler: &str) -> bool {
        let is_kept_here = || self.cluster.own_names().contains(CodeName::Handler { service, handler });
        self.registry.handler(service, handler).is_ok()
            || !is_kept_here() && self.peers.define(CodeName::Handler { service, handler })
    }

    /// Returns whether a node has a stored target in any version.
    fn has_handler(&self, service: &str, handler: &str) -> bool {
        let registry = &self.registry;
        let mut versions = registry.get(service).into_iter().chain(registry.kept());
        let is_here = versions.any(|code| {
            let descriptor = code.descriptor();
            descriptor.name == service && descriptor.handlers.iter().any(|known| known.name == handler)
        });
        is_here || self.peers.define(CodeName::Handler { service, handler })
    }

    fn is_retired(&self, schedule: &ScheduleDefinition) -> bool {
        let name = CodeName::Schedule(&schedule.name);
        schedule.declared && !self.cluster.own_names().contains(name) && !self.peers.define(name)
    }

    fn is_stale(&self, schedule: &ScheduleDefinition) -> bool {
        !self.is_retired(schedule) && !self.can_run(schedule)
    }

    fn can_run(&self, schedule: &ScheduleDefinition) -> bool {
        let ScheduleDefinition { service, handler, .. } = schedule;
        match transaction::is_target(service, handler) {
            true => self.missing_part(schedule).is_none(),
            false => self.can_start(service, handler),
        }
    }

    /// Returns a part of a scheduled transaction that no node can start.
    fn missing_part(&self, schedule: &ScheduleDefinition) -> Option<PartRequest> {
        if !transaction::is_target(&schedule.service, &schedule.handler) {
            return None;
        }
        transaction::parse(&schedule.input).ok()?.into_iter().find(|part| !self.can_start(&part.service, &part.handler))
    }

    /// Returns the advice that brings back the code of a stored target.
    fn restore(&self, service: &str, handler: &str) -> String {
        if self.registry.get(service).is_some_and(|code| code.remote().is_some()) {
            return "register a deployment that has the handler".to_owned();
        }
        let has_type = self.registry.get(service).is_some() || self.peers.define(CodeName::Service(service));
        match has_type {
            true => format!("restore the handler, with `was = {handler:?}` if it was renamed"),
            false => restore_type(service),
        }
    }

    fn work_row(&self, work: &HandlerNow, tally: &Tally) -> Option<ProblemRow> {
        let HandlerNow { service, handler, .. } = work;
        if work.total() == 0 || handler == EDIT || self.can_start(service, handler) {
            return None;
        }
        let StrandedWork { count, filter } = match self.has_handler(service, handler) {
            true => StrandedWork::unpinned(work, tally)?,
            false => StrandedWork::all(work),
        };
        Some(ProblemRow {
            kind: ProblemKind::WorkWithoutCode,
            severity: Severity::Bad,
            name: format!("{service}/{handler}"),
            cause: "no running node has the handler of these unfinished invocations".to_owned(),
            count,
            action: Some(format!(
                "{}; or end them with `{}`",
                self.restore(service, handler),
                command("kill", &filter)
            )),
            service: Some(service.clone()),
            handler: Some(handler.clone()),
            filter: Some(filter),
            ..ProblemRow::default()
        })
    }

    fn schedule_row(&self, mut schedule: ScheduleDefinition) -> ProblemRow {
        if let Some(part) = self.missing_part(&schedule) {
            schedule.service = part.service;
            schedule.handler = part.handler;
        }
        let ScheduleDefinition { name, service, handler, .. } = schedule;
        let ending = match self.cluster.declares_schedule(&name) {
            true => "remove the schedule from the code".to_owned(),
            false => format!("remove the schedule with `abide schedules delete {}`", quote(&name)),
        };
        ProblemRow {
            kind: ProblemKind::StaleSchedule,
            severity: Severity::Warning,
            cause: format!("no running node has the schedule's handler `{service}/{handler}`"),
            action: Some(format!("{}; or {ending}", self.restore(&service, &handler))),
            name,
            service: Some(service),
            handler: Some(handler),
            ..ProblemRow::default()
        }
    }
}

/// The invocations of one handler that cannot run.
struct StrandedWork {
    count: u64,
    filter: String,
}

impl StrandedWork {
    fn all(work: &HandlerNow) -> Self {
        let filter = format!("service={} handler={}", quoted(&work.service), quoted(&work.handler));
        Self { count: work.total(), filter }
    }

    /// Selects among the invocations of a handler that only an earlier version or deployment has. Such code serves only
    /// the flows that started on it, and the filter leaves those out.
    fn unpinned(work: &HandlerNow, tally: &Tally) -> Option<Self> {
        let failure = abide_host::not_registered(&work.service, &work.handler).message;
        let cause = inspect::Cause {
            kind: TroubleKind::Failing,
            service: work.service.clone(),
            handler: work.handler.clone(),
            failure: fixed_part(&failure).to_owned(),
        };
        let retrying = tally.affected_by(&cause);
        let count_of = |status| work.counts.get(&status).copied().unwrap_or(0);
        let scheduled = count_of(Status::Scheduled);
        let all = Self::all(work);
        if retrying + scheduled == 0 {
            // A pending invocation proves nothing, because it may be a restart on the earlier code.
            None
        } else if retrying + scheduled + count_of(Status::Pending) == all.count {
            Some(all)
        } else if retrying > 0 {
            let filter = format!("{} status=backing-off error={}", all.filter, quoted(&failure));
            Some(Self { count: retrying, filter })
        } else {
            Some(Self { count: scheduled, filter: format!("{} status=scheduled", all.filter) })
        }
    }
}

fn restore_type(service: &str) -> String {
    format!("register its deployment or bind the type again, with `was = {service:?}` if it was renamed")
}

/// Merges the objects of all partitions into one row for each service.
fn state_rows(partitions: impl Iterator<Item = StoredObjects>) -> Vec<ProblemRow> {
    let mut services = BTreeMap::<String, StoredObjects>::new();
    for more in partitions {
        let all = services.entry(more.service.clone()).or_insert_with(|| StoredObjects { count: 0, ..more.clone() });
        all.count += more.count;
        all.is_cut |= more.is_cut;
    }
    let rows = services.into_values().map(|StoredObjects { service, example, count, is_cut }| {
        let amount = if is_cut { "; there are more objects than were counted" } else { "" };
        ProblemRow {
            kind: ProblemKind::StateWithoutCode,
            severity: Severity::Warning,
            cause: format!("no running node has the type of this stored state, for example of the key {example:?}{amount}"),
            count,
            action: Some(format!(
                "{}; or list the keys with `abide state keys {name}` and delete each with `abide state clear {name} KEY --all`",
                restore_type(&service),
                name = quote(&service)
            )),
            service: Some(service.clone()),
            name: service,
            ..ProblemRow::default()
        }
    });
    rows.collect()
}

impl Overview {
    /// Returns the problems of each kind. Skips partitions that do not respond.
    pub(super) async fn stranded(&self, tally: &Tally) -> [Vec<ProblemRow>; 3] {
        let code = Arc::new(RunningCode::new(&self.registry, self.router.cluster()));
        let partitions = self.router.cluster().availability((0..self.router.partitions()).map(PartitionId));
        let scans = partitions.into_iter().filter(|(_, state)| state.serves).map(|(partition, _)| {
            let code = Arc::clone(&code);
            async move {
                let schedules = self.stale_schedules(partition, &code).await;
                (
                    self.inspect_briefly(partition, move |view| inspect::unknown_objects(view, &code.keyed)).await,
                    schedules,
                )
            }
        });
        let (objects, schedules): (Vec<_>, Vec<_>) = join_all(scans).await.into_iter().unzip();
        [
            tally.handlers().iter().filter_map(|work| code.work_row(work, tally)).collect(),
            state_rows(objects.into_iter().flatten().flatten()),
            schedules.into_iter().flatten().flatten().collect(),
        ]
    }

    async fn stale_schedules(&self, partition: PartitionId, code: &Arc<RunningCode>) -> Option<Vec<ProblemRow>> {
        let mut all = Vec::new();
        let mut last = None::<RowKey>;
        loop {
            let running = Arc::clone(code);
            let page = self.inspect_briefly(partition, move |view| {
                inspect::live_schedules(view, last.as_deref(), |schedule| running.is_stale(schedule))
            });
            let (found, next) = page.await?;
            all.extend(found.into_iter().map(|schedule| code.schedule_row(schedule)));
            last = next;
            if last.is_none() {
                return Some(all);
            }
        }
    }

    /// Logs each of these problems when it appears, until `stop` is requested.
    #[boxed]
    pub async fn log_stranded(self, stop: Stop) {
        let rounds = async {
            let mut logged = BTreeSet::new();
            let mut delay = FIRST_CHECK_DELAY;
            loop {
                sleep(delay).await;
                let (survey, silent) = self.survey_all().await;
                let mut present = BTreeSet::new();
                let kinds = self.stranded(&survey.tally).await;
                for ProblemRow { kind, name, cause, count, action, .. } in
                    kinds.into_iter().flat_map(|rows| rows.into_iter().take(ROWS_MAX))
                {
                    let problem = (kind, name);
                    if !logged.contains(&problem) {
                        tracing::warn!(
                            name = problem.1,
                            count,
                            cause,
                            remedy = action,
                            "stored data does not match the code"
                        );
                    }
                    present.insert(problem);
                }
                logged = present;
                delay = if silent.is_empty() { CHECK_INTERVAL } else { RETRY_DELAY };
            }
        };
        tokio::select! {
            () = stop.requested() => {}
            () = rounds => {}
        }
    }
}
