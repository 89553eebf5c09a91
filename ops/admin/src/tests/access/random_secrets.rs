//! Only the role `operate` reads the secret of an invocation's random numbers.

use abide_api::Recording;
use abide_engine::check::{CheckError, CheckSource, ExportIndex, ExportPage, FindingKind, NewBuild, check_source};
use abide_engine::testing::rehearse;
use abide_model::protocol::{Code, Input, RawMessage};
use abide_sdk::Registry;
use abide_sdk::prelude::*;

use super::*;

#[object]
struct Raffle {
    winner: u64,
}

#[handlers]
impl Raffle {
    async fn draw(&mut self, cx: &mut Flow, is_random: bool) -> Result<(), Terminal> {
        self.winner = if is_random { cx.random() } else { 1 };
        cx.run("announce", || async { Ok(()) }).await?;
        cx.signal("go").await
    }
}

fn registry() -> Registry {
    Registry::builder().bind::<Raffle>().build()
}

/// An export with one page for each partition.
pub(super) struct FetchedExport {
    pub(super) index: ExportIndex,
    pub(super) pages: Vec<Bytes>,
}

impl CheckSource for FetchedExport {
    fn index(&self) -> &ExportIndex {
        &self.index
    }

    fn read(&self, partition: PartitionId, visit: &mut dyn FnMut(ExportPage)) -> Result<(), CheckError> {
        visit(ExportPage::from_bytes(self.pages[partition.0 as usize].clone()).unwrap());
        Ok(())
    }
}

/// Starts a flow, and waits until its step is in the journal.
async fn draw(api: &SecuredApi, is_random: bool) -> (InvocationId, u64) {
    let request = InvokeRequest {
        service: "Raffle".into(),
        handler: "draw".into(),
        key: Some(is_random.to_string()),
        input: is_random.to_string().into(),
        ..InvokeRequest::default()
    };
    let id = api.0.engine.send(request).await.unwrap().invocation;
    loop {
        let flow = api.0.engine.inspection().recording(id).await.unwrap().unwrap();
        if flow.journal.iter().any(|entry| entry.code == u32::from(Code::RUN_DONE.0)) {
            return (id, secret_of(&flow));
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn secret_of(flow: &Recording) -> u64 {
    let input = RawMessage { code: Code::INPUT, payload: flow.journal[0].payload.0.clone().into() };
    input.decode::<Input>().unwrap().random_secret
}

#[tokio::test(flavor = "multi_thread")]
async fn recording_for_a_reader_lacks_the_secret_and_replays_unless_the_flow_needs_it() {
    let api = SecuredApi::with(registry()).await;
    for is_random in [false, true] {
        let (id, secret) = draw(&api, is_random).await;
        assert_ne!(secret, 0);
        for (role, has_secret) in [("read", false), ("operate", true)] {
            let token = api.token(&format!("{role}-{is_random}"), role, "1h").await;
            let (_, recording) = api.send(&token, &format!("GET /invocations/{id}/recording"), &Value::Null).await;
            assert_eq!(secret_of(&serde_json::from_value(recording.clone()).unwrap()) == secret, has_secret, "{role}");

            match rehearse(&registry(), &recording.to_string()) {
                Ok(_) => assert!(has_secret || !is_random),
                Err(stranded) => assert!(is_random && !has_secret && stranded.0[0].contains("`operate`"), "{stranded}"),
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn export_for_a_reader_lacks_the_secret_and_leaves_only_random_flows_unchecked() {
    let api = SecuredApi::with(registry()).await;
    draw(&api, false).await;
    let (_, secret) = draw(&api, true).await;
    for (role, has_secret) in [("read", false), ("operate", true)] {
        let token = api.token(role, role, "1h").await;
        let mut pages = Vec::new();
        for partition in 0..api.0.engine.partitions() {
            let request = build(&token, &format!("GET /export/{partition}"), Body::empty());
            let response = api.0.router.clone().oneshot(request).await.unwrap();
            pages.push(axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap());
        }
        assert_eq!(pages.concat().windows(8).any(|bytes| bytes == secret.to_le_bytes()), has_secret, "{role}");

        let index = serde_json::from_value(api.send(&token, "GET /export", &Value::Null).await.1).unwrap();
        let report = check_source(&NewBuild::of(registry()), &FetchedExport { index, pages }, &|_| {}).unwrap();
        let findings: Vec<_> = report.findings.iter().map(|finding| (finding.kind, finding.count)).collect();
        assert_eq!(findings, Vec::from_iter((!has_secret).then_some((FindingKind::Unchecked, 1))), "{report}");
    }
}
