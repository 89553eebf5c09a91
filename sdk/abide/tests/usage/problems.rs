//! Incidents that show only over minutes, and the healthy habits that resemble them.

use std::collections::BTreeSet;
use std::future::pending;

use abide::prelude::*;
use abide::{Client, Limit, Registry};

use crate::SECOND;
use crate::rolling::Trio;

const MINUTE: Duration = Duration::from_mins(1);
const DAYS: Duration = Duration::from_hours(72);
const TEXTS: Limit = Limit::rate("texts", 10, Duration::from_mins(4));
/// Requests are sent once per round.
const ROUND: Duration = Duration::from_secs(15);
const HEALTHY_ROUNDS: u32 = 24;
const INCIDENT_ROUNDS: u32 = 36;

async fn work(cx: &Flow, time: Duration) -> Result<(), Terminal> {
    let step = cx.run("work", || async move {
        tokio::time::sleep(time).await;
        Ok(())
    });
    step.await
}

async fn webhook(cx: &Flow) -> Result<(), Terminal> {
    let (_id, answer) = cx.awakeable::<()>();
    answer.await
}

#[service]
struct Jobs;

#[handlers]
impl Jobs {
    fn rare(&self, _cx: &mut Turn, is_down: bool) -> Result<(), Terminal> {
        if is_down { Err(Terminal::new(500, "no table")) } else { Ok(()) }
    }

    async fn rates(&self, cx: &mut Flow, is_down: bool) -> Result<(), Terminal> {
        if is_down { cx.timeout(60 * MINUTE, cx.run("rates", pending)).await? } else { Ok(()) }
    }

    async fn search(&self, cx: &mut Flow, is_down: bool) -> Result<(), Terminal> {
        work(cx, if is_down { 5 * SECOND } else { SECOND / 20 }).await
    }

    async fn notify(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("notify", || async { Err(StepError::retry_after(Some("60"), "busy")) }).await
    }

    async fn poll(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("poll", || async { Err(StepError::retry_in(MINUTE, "not ready")) }).await
    }

    async fn order(&self, cx: &mut Flow, hangs: bool) -> Result<(), Terminal> {
        work(cx, if hangs { DAYS } else { SECOND }).await?;
        cx.sleep(5 * MINUTE).await
    }

    async fn render(&self, cx: &mut Flow, minutes: u32) -> Result<(), Terminal> {
        work(cx, minutes * MINUTE).await
    }

    async fn transcode(&self, cx: &mut Flow) -> Result<(), Terminal> {
        work(cx, 150 * SECOND).await
    }

    #[handler(overdue_after = "20m")]
    async fn train(&self, cx: &mut Flow) -> Result<(), Terminal> {
        work(cx, 19 * MINUTE).await
    }

    async fn text(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("text", || async { Ok(()) }).limit(TEXTS).await
    }

    async fn remind(&self, cx: &mut Flow, is_far: bool) -> Result<(), Terminal> {
        if is_far { cx.sleep(DAYS).await } else { Ok(()) }
    }
}

#[object]
struct Tenant {}

#[handlers]
impl Tenant {
    async fn import(&mut self, cx: &mut Flow, hangs: bool) -> Result<(), Terminal> {
        if hangs { webhook(cx).await } else { cx.sleep(20 * SECOND).await }
    }

    async fn approve(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        webhook(cx).await
    }

    fn amend(&mut self, _cx: &mut Turn) {}
}

/// Returns the name and detail of each problem above a note.
async fn warnings(trio: &Trio) -> BTreeSet<String> {
    let problems = trio.engine(1).await.overview().now().await.problems;
    let serious = problems.into_iter().filter(|row| format!("{:?}", row.severity) != "Note");
    serious.map(|row| format!("{} {}", row.name, row.detail.unwrap_or_default())).collect()
}

async fn begin_habits(client: &Client) {
    client.service::<Jobs>().train().send().await.unwrap();
    client.service::<Jobs>().poll().send().await.unwrap();
    client.service::<Jobs>().order(false).send().await.unwrap();
    client.service::<Jobs>().render(4).send().await.unwrap();
    client.object::<Tenant>("waiting").approve().send().await.unwrap();
    client.object::<Tenant>("waiting").amend().send().await.unwrap();
    for _ in 0..35 {
        client.service::<Jobs>().text().send().await.unwrap();
        client.object::<Tenant>("big").import(false).send().await.unwrap();
    }
    client.service::<Jobs>().rare(false).await.unwrap();
}

async fn send_round(client: &Client, round: u32) {
    let is_down = round >= HEALTHY_ROUNDS;
    let jobs = || client.service::<Jobs>();
    jobs().rates(is_down).send().await.unwrap();
    jobs().search(is_down).send().await.unwrap();
    jobs().remind(is_down).send().await.unwrap();
    if round.is_multiple_of(4) {
        jobs().transcode().send().await.unwrap();
    }
    if round == HEALTHY_ROUNDS {
        jobs().rare(true).await.unwrap_err();
        jobs().notify().send().await.unwrap();
        jobs().order(true).send().await.unwrap();
        jobs().render(8).send().await.unwrap();
    }
    if is_down && round.is_multiple_of(8) {
        client.object::<Tenant>("stuck").import(round == HEALTHY_ROUNDS).send().await.unwrap();
    }
}

#[test]
fn incidents_are_problems_within_nine_minutes_and_habits_never() {
    Trio::run(Registry::builder().bind::<Jobs>().bind::<Tenant>().build(), async |trio| {
        let incidents = [
            "Jobs/notify ",
            "Jobs/order ",
            "Jobs/rare ",
            "Jobs/rates stalled",
            "Jobs/search slow",
            "Tenant/import key",
        ]
        .map(str::to_owned);
        let incidents = BTreeSet::from(incidents);
        let client = trio.client(0).await;
        begin_habits(&client).await;
        for round in 0..HEALTHY_ROUNDS + INCIDENT_ROUNDS {
            send_round(&client, round).await;
            trio.advance(ROUND).await;
            let found = warnings(&trio).await;
            assert!(found.is_subset(&incidents) && (round >= HEALTHY_ROUNDS || found.is_empty()), "{round}: {found:?}");
        }
        assert_eq!(warnings(&trio).await, incidents);
    });
}
