//! Reports the turns whose commit is overdue, grouped by their handler.

use std::collections::BTreeMap;

use abide_api::{Cause, ProblemKind, ProblemRow, Severity, Time, WhyLink};
use abide_inspect::{self as inspect, UndecidedTurn};
use abide_model::id::PartitionId;
use abide_model::limits::PART_WAIT_MS;
use futures_util::future::join_all;
use tokio::time::timeout;

use super::{Overview, READ_TIMEOUT, quoted};
use crate::clock;
use crate::engine::inspection::RequestProgress;

/// Time in ms after which a prepared turn is overdue. One busy key or one failover takes less.
const OVERDUE_MS: u64 = 2 * PART_WAIT_MS;

impl Overview {
    /// Skips partitions that do not respond.
    async fn overdue_turns(&self, partitions: &[PartitionId]) -> Vec<UndecidedTurn> {
        let now = clock::now();
        let scans = join_all(partitions.iter().map(|id| self.scan_pages(*id, inspect::prepared_turns))).await;
        scans.into_iter().flatten().flatten().filter(|turn| turn.since.plus(OVERDUE_MS) <= now).collect()
    }

    pub(super) async fn prepared_problems(&self, partitions: &[PartitionId]) -> Vec<ProblemRow> {
        let mut handlers: BTreeMap<_, Vec<UndecidedTurn>> = BTreeMap::new();
        for turn in self.overdue_turns(partitions).await {
            handlers.entry((turn.service.clone(), turn.handler.clone())).or_default().push(turn);
        }
        join_all(handlers.into_values().map(|turns| self.prepared_row(turns))).await.into_iter().flatten().collect()
    }

    /// Describes the turns of one handler by the oldest. Returns `None` if that turn has ended meanwhile.
    async fn prepared_row(&self, turns: Vec<UndecidedTurn>) -> Option<ProblemRow> {
        let count = turns.len() as u64;
        let UndecidedTurn { id, service, handler, since } = turns.into_iter().min_by_key(|turn| turn.since)?;
        let why = self.inspection.why(id).await?;
        let remedy = self.remedy_for_loss(why.last()?).await;
        let patience = match &why.last()?.cause {
            Cause::Hold { hold } => format!("it waits for held code, which `{}` releases", hold.resume_command()),
            _ => "it ends when the awaited partition responds; check `abide cluster status`".to_owned(),
        };
        Some(ProblemRow {
            kind: ProblemKind::Prepared,
            severity: if remedy.is_some() { Severity::Bad } else { Severity::Warning },
            name: if count == 1 { why.links.first()?.target.clone() } else { format!("{service}/{handler}") },
            cause: why.text.clone(),
            count,
            since: Some(Time(since)),
            action: Some(remedy.unwrap_or(patience)),
            filter: Some(format!("status=suspended service={} handler={}", quoted(&service), quoted(&handler))),
            service: Some(service),
            handler: Some(handler),
            why: Some(why),
            ..ProblemRow::default()
        })
    }

    /// Returns `None` unless the end of a chain awaits a response that is known to be lost.
    async fn remedy_for_loss(&self, last: &WhyLink) -> Option<String> {
        if !matches!(last.cause, Cause::Part { .. } | Cause::Reservation { .. }) {
            return None;
        }
        let id = last.invocation_id.parse().ok()?;
        let resolve = format!("a restore has lost the response: run `abide inv resolve {id}");
        match timeout(READ_TIMEOUT, self.inspection.request_progress(id)).await.ok()?.ok()? {
            RequestProgress::PartLost => {
                Some(format!("{resolve}` with `--commit` if the later parts are applied, and with `--abort` if not"))
            }
            RequestProgress::ReservationLost => Some(format!("{resolve} --abort`")),
            _ => None,
        }
    }
}
