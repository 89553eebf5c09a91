//! Flows that wait for a limit follow the code of a later release.

use abide::Limit;
use abide::prelude::*;
use abide::testing::{World, WorldBuilder};

use crate::SECOND;

const HOUR: Duration = Duration::from_secs(3_600);
const BACKLOG: usize = 5;

/// Each release binds it with other limits.
#[service(bound_with)]
struct Mailer {
    limits: Vec<Limit>,
}

#[handlers]
impl Mailer {
    async fn in_step(&self, cx: &mut Flow, takes: Duration) -> Result<(), Terminal> {
        let mut step = cx.run("mail", || async move {
            tokio::time::sleep(takes).await;
            Ok(())
        });
        for limit in &self.limits {
            step = step.limit(limit.clone());
        }
        step.await
    }

    async fn in_flow(&self, cx: &mut Flow, takes: Duration) -> Result<(), Terminal> {
        for limit in &self.limits {
            cx.acquire(limit.clone()).await?;
        }
        if !takes.is_zero() {
            cx.sleep(takes).await?;
        }
        Ok(())
    }
}

fn release(limits: &[Limit]) -> WorldBuilder {
    let limits = limits.to_vec();
    World::builder().bind_with(move || Mailer { limits: limits.clone() })
}

/// Returns the number of unfinished flows at `span` after the deploy, for a limited step and for `acquire`.
fn backlog_after(before: &[Limit], after: &[Limit], takes: Duration, span: Duration) -> [usize; 2] {
    [true, false].map(|in_step| {
        release(before).suspend_after(SECOND).run(async |world| {
            let mailer = world.client().service::<Mailer>();
            for _ in 0..BACKLOG {
                let request = if in_step { mailer.in_step(takes) } else { mailer.in_flow(takes) };
                request.send().await.unwrap();
            }
            world.advance(10 * SECOND).await;
            world.deploy(release(after)).await;
            world.advance(span).await;
            world.unfinished().len()
        })
    })
}

#[test]
fn backlog_of_a_rate_follows_the_release() {
    let hourly = || Limit::rate("mails", 1, HOUR);
    let open = || Limit::concurrency("open", 100);
    for (before, after, left) in [
        (vec![hourly()], vec![hourly()], 4),
        (vec![hourly()], vec![Limit::rate("mails", 3, HOUR)], 2),
        (vec![hourly()], vec![Limit::rate("mails", 1, 8 * SECOND)], 2),
        (vec![hourly()], vec![Limit::rate("letters", 1, HOUR)], 3),
        (vec![hourly()], vec![Limit::concurrency("mails", 1)], 0),
        (vec![hourly()], vec![], 0),
        (vec![open(), hourly()], vec![hourly()], 4),
        (vec![open(), hourly()], vec![open()], 0),
    ] {
        assert_eq!(backlog_after(&before, &after, Duration::ZERO, 20 * SECOND), [left; 2], "{before:?} to {after:?}");
    }
}

#[test]
fn lowered_limit_applies_to_the_backlog() {
    let [before, after] = [2, 1].map(|count| [Limit::rate("mails", count, 60 * SECOND)]);
    assert_eq!(backlog_after(&before, &after, Duration::ZERO, 80 * SECOND), [2; 2]);
}

#[test]
fn removed_concurrency_limit_frees_holders_and_waiters() {
    assert_eq!(backlog_after(&[Limit::concurrency("slots", 1)], &[], 60 * SECOND, 80 * SECOND), [0; 2]);
}

#[test]
fn rollback_after_a_removed_acquire_finishes_its_flows() {
    let slots = [Limit::concurrency("slots", 1)];
    release(&slots).suspend_after(SECOND).run(async |world| {
        for _ in 0..BACKLOG {
            world.client().service::<Mailer>().in_flow(60 * SECOND).send().await.unwrap();
        }
        for limits in [&[][..], &slots] {
            world.advance(10 * SECOND).await;
            world.deploy(release(limits)).await;
        }
        world.advance(60 * SECOND).await;
        assert_eq!(world.unfinished().len(), 0);
    });
}
