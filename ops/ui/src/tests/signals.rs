//! The four signals on the overview and on the page of a service.

use abide_api::{
    Backlog, Handler, HandlerHistory, HandlerNow, History, InvocationDetails, JournalEntry, Millis, ProblemKind,
    ProblemRow, Series, Service, Severity, Status, Throughput, Time,
};

use super::*;

/// Returns a UI whose only handler, `Shop/pay`, had the activity `total` within a minute.
fn shop(total: Throughput, handler: HandlerNow, problems: Vec<ProblemRow>) -> Router {
    let series = Series { total, slots: vec![total] };
    let history = History {
        until: Time(Millis(60_000)),
        slot_ms: 60_000,
        all: series.clone(),
        handlers: vec![HandlerHistory { service: "Shop".into(), handler: "pay".into(), series }],
        ..History::default()
    };
    let handlers = vec![HandlerNow { service: "Shop".into(), handler: "pay".into(), ..handler }];
    let pay = Handler { name: "pay".into(), ..Handler::default() };
    let service = Service { name: "Shop".into(), handlers: vec![pay], ..Service::default() };

    ui_with([
        ("/history", json(&history)),
        ("/now", json(&Now { handlers, problems, ..Now::default() })),
        ("/services/Shop", json(&service)),
    ])
}

fn ui_with<const N: usize>(documents: [(&str, String); N]) -> Router {
    let mut api = Router::new().route("/whoami", get(whoami));
    for (path, document) in documents {
        api = api.route(path, get(|| async move { document }));
    }
    router(api, NoAudit)
}

/// Returns the words of some HTML, with a space in place of each tag.
fn words(html: &str) -> String {
    let texts = html.split('<').map(|part| part.split_once('>').map_or(part, |(_, text)| text));
    texts.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
}

fn cell(page: &str, label: &str) -> String {
    let (_, rest) = page.split_once(&format!(r#"data-label="{label}">"#)).unwrap_or_else(|| panic!("{label}: {page}"));
    words(rest.split_once("</td>").unwrap().0)
}

#[tokio::test]
async fn handler_row_shows_the_four_signals_on_both_pages() {
    let total = Throughput {
        ended: 120,
        cancelled: 0,
        failed: 10,
        faults: 3,
        failed_attempts: 12,
        p50_ms: Some(20.0),
        p90_ms: None,
        p99_ms: Some(30_000.0),
    };
    let backlog = Backlog { key: 0, slot: 1_084, permit: 2, since: Time(Millis(5_000)) };
    let ui = shop(total, HandlerNow { backlog: Some(backlog), ..HandlerNow::default() }, Vec::new());

    for path in ["/ui", "/ui/services/Shop"] {
        let page = page(&ui, path).await.2;
        assert_eq!(cell(&page, "Rate"), "2/s 120 ended");
        assert_eq!(cell(&page, "Errors"), "3 faults · 2.5% 7 refusals 12 failed attempts");
        assert_eq!(cell(&page, "Duration"), "p99 30s p50 20ms");
        assert_eq!(cell(&page, "Backlog"), "1,084 for a slot 2 for a permit oldest from 1970-01-01 00:00:05 UTC");
    }
    assert!(words(&page(&ui, "/ui").await.2).contains("Backlog 1,086 Oldest from"));
}

#[tokio::test]
async fn share_of_faults_leaves_out_cancellations() {
    let total = Throughput { ended: 200, cancelled: 80, failed: 3, faults: 3, ..Throughput::default() };
    let page = page(&shop(total, HandlerNow::default(), Vec::new()), "/ui").await.2;
    assert_eq!(cell(&page, "Errors"), "3 faults · 2.5%");
}

#[tokio::test]
async fn refusals_are_not_drawn_as_errors() {
    let total = Throughput { ended: 100, failed: 30, ..Throughput::default() };
    let page = page(&shop(total, HandlerNow::default(), Vec::new()), "/ui").await.2;

    assert_eq!(cell(&page, "Errors"), "0 faults 30 refusals");
    assert!(words(&page).contains("Errors 0 faults No call ended with a fault"), "{page}");
    assert!(!page.contains(r#"class="bars failures" d="M"#), "{page}");
}

#[tokio::test]
async fn failing_invocations_appear_in_the_chart_as_failed_attempts() {
    let total = Throughput { failed_attempts: 21, ..Throughput::default() };
    let handler = HandlerNow { counts: [(Status::BackingOff, 7)].into(), failing: 7, ..HandlerNow::default() };
    let page = page(&shop(total, handler, Vec::new()), "/ui").await.2;

    let text = words(&page);
    assert!(text.contains("Failing 7 7 keep failing") && text.contains("21 failed attempts"), "{text}");
    assert!(page.contains(r#"class="line attempts" d="M"#) && !text.contains("No call ended with a fault"), "{page}");
}

#[tokio::test]
async fn backlog_and_rejections_show_their_cause_and_extent() {
    let row = |kind, cause: &str| ProblemRow {
        kind,
        severity: Severity::Warning,
        name: "Shop/pay".into(),
        cause: cause.into(),
        count: 40,
        action: Some("see the runbook".into()),
        service: Some("Shop".into()),
        handler: Some("pay".into()),
        ..ProblemRow::default()
    };
    let problems = vec![row(ProblemKind::Backlog, "40 for a slot"), row(ProblemKind::Rejected, "all got 503")];
    let page = page(&shop(Throughput::default(), HandlerNow::default(), problems), "/ui").await.2;

    let text = words(&page);
    assert!(text.contains("Backlog 40 for a slot 40 invocations"), "{text}");
    assert!(text.contains("Rejected all got 503 see the runbook 40 requests"), "{text}");
    // A rejected request has no invocation to list.
    assert!(page.contains(r#"href="/ui/services/Shop?handler=pay">Inspect"#), "{page}");
}

#[tokio::test]
async fn note_of_refusals_is_not_labelled_as_an_error_rate() {
    for (severity, label) in [(Severity::Note, "Refusals"), (Severity::Warning, "Error rate")] {
        let row =
            ProblemRow { kind: ProblemKind::FailureRate, severity, cause: "half".into(), ..ProblemRow::default() };
        let text = words(&page(&shop(Throughput::default(), HandlerNow::default(), vec![row]), "/ui").await.2);
        assert!(text.contains(&format!("{label} half")), "{text}");
    }
}

#[tokio::test]
async fn gate_in_a_timeline_has_a_space_after_its_name() {
    let gate = JournalEntry {
        kind: "Gate".into(),
        name: Some("tax".into()),
        summary: Some("takes the new path".into()),
        ..JournalEntry::default()
    };
    let details = InvocationDetails { journal: vec![gate], ..InvocationDetails::default() };
    let page = page(&ui_with([("/invocations/inv_1a", json(&details))]), "/ui/invocations/inv_1a").await.2;
    assert!(page.contains("tax takes the new path"), "{page}");
}
