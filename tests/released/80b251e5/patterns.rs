//! The added exports, variants and public fields. This file stops compiling when one is removed or changes its type.

use std::ops::Bound;

use abide::client::IndexQuery;
use abide::prelude::{InvocationId, Millis};
use abide::testing::{
    CheckReport, Finding, FindingKind, OperatorOrder, OrderAnswer, OrderDeployment, ReadCounts, Rollback, Verdict,
};
use abide::{AccessOperation, Hit, HitCount, HitPage, KeyPage, RequestOrigin};

/// The other files import the remaining exports.
mod exports {
    use abide::AccessRequest as _;
    use abide::client::{BatchItems as _, TransactionError as _, TransactionParts as _};
}

fn operator_order(value: OperatorOrder) {
    use OperatorOrder::*;
    let (Cancel
    | Kill
    | Pause
    | Resume { deployment: _ }
    | Purge
    | PurgeJournal
    | Restart { from: 0u32.., deployment: _ }
    | Reschedule { at: Millis(_) }) = value;
}

fn order_deployment(value: OrderDeployment) {
    use OrderDeployment::*;
    let (Keep | Latest | Version(String { .. })) = value;
}

fn order_answer(value: OrderAnswer) {
    use OrderAnswer::*;
    let (Done | Appended | NotFound | AlreadyCompleted | Created(InvocationId { .. }) | Node(_) | Refused(_)) = value;
}

fn non_exhaustive_enums() {
    use FindingKind::*;
    let _ = [Unreadable, Hidden, Lost, Stuck, Unchecked, Removed, Migrated, Needed, Unneeded];
    let _ = [FindingKind::Rollback, Unknown, Misindexed, Indexed, Duplicated];
    let _ = [Verdict::Safe, Verdict::Unknown, Verdict::Unsafe];
    let _ = [RequestOrigin::Verified, RequestOrigin::Anonymous, RequestOrigin::Trusted];
    let _ = [AccessOperation::Invoke, AccessOperation::Attach, AccessOperation::Signal, AccessOperation::Cancel];
}

fn index_answers(page: HitPage<u8>, hit: Hit<u8>, count: HitCount, keys: KeyPage) {
    let _: (Vec<Hit<u8>>, Option<String>) = (page.hits, page.next);
    let _: (String, u8, bool) = (hit.key, hit.values, hit.is_partial);
    let _: (u64, bool) = (count.count, count.is_exact);
    let _: (Vec<String>, Option<String>) = (keys.keys, keys.next);
}

fn index_query(query: IndexQuery) {
    let _: [String; 2] = [query.service, query.index];
    let _: [Option<String>; 3] = [query.scope, query.fields, query.after];
    let _: Vec<String> = query.equal;
    let _: [Bound<String>; 2] = [query.from, query.to];
    let _: [bool; 2] = [query.is_descending, query.is_count];
    let _: Option<u32> = query.limit;
}

fn check_report(report: CheckReport, finding: Finding) {
    let rollback: Rollback = report.rollback;
    let _: [Vec<Finding>; 3] = [report.findings, report.notes, rollback.risks];
    let _: Verdict = rollback.verdict;
    let read: ReadCounts = report.read;
    let _: [u64; 6] = [read.objects, read.entries, read.messages, read.flows, read.schedules, read.dead_letters];
    let _: [String; 5] = [finding.id, finding.service, finding.subject, finding.message, finding.remedy];
    let _: (FindingKind, u64, &'static str, Vec<String>) =
        (finding.kind, finding.count, finding.unit, finding.examples);
}
