//! Steps that pass on a provider's `Retry-After`.

use std::sync::{Arc, Mutex};

use abide::Registry;
use abide::prelude::*;
use abide::testing::{OperatorOrder, OrderDeployment, World};

use crate::rolling::Trio;
use crate::{SECOND, assert_fails};

const HOUR: Duration = Duration::from_secs(60 * 60);

#[service(retry(max_attempts = 3, exhausted = "fail"))]
struct Caller {
    /// The names of the steps, once for each execution.
    executions: Arc<Mutex<String>>,
}

impl Caller {
    /// Fails with each of `headers` in turn, and then succeeds.
    fn request(&self, name: char, headers: &[&str]) -> std::future::Ready<Result<(), StepError>> {
        let mut executions = self.executions.lock().unwrap();
        let header = headers.get(executions.matches(name).count());
        executions.push(name);
        std::future::ready(header.map_or(Ok(()), |header| Err(StepError::retry_after(Some(header), "busy"))))
    }
}

#[handlers]
impl Caller {
    async fn once(&self, cx: &mut Flow, header: String) -> Result<(), Terminal> {
        cx.run("a", || self.request('a', &[header.as_str()])).await
    }

    async fn always_busy(&self, cx: &mut Flow, attempts: Option<u32>) -> Result<(), Terminal> {
        let step = cx.run("a", || std::future::ready(Err::<(), _>(StepError::retry_in(HOUR, "busy"))));
        match attempts {
            Some(attempts) => step.retry(RetryPolicy::attempts(attempts)).await,
            None => step.await,
        }
    }

    async fn joined(&self, cx: &mut Flow) -> Result<(), Terminal> {
        // Each step takes a second, so that both have started when the first one fails.
        let request = |name: char, header: &'static str| async move {
            tokio::time::sleep(SECOND).await;
            self.request(name, &[header]).await
        };
        let slow = cx.run("a", || request('a', "3600")).retry(RetryPolicy::attempts(2));
        let quick = cx.run("b", || request('b', "5"));
        let (slow, quick) = cx.join(slow, quick).await;
        slow.and(quick)
    }

    async fn beside_a_slow_step(&self, cx: &mut Flow) -> Result<(), Terminal> {
        let failing = cx.run("a", || self.request('a', &["3600"; 3])).retry(RetryPolicy::attempts(2));
        let slow = cx.run("b", || async {
            tokio::time::sleep(20 * SECOND).await;
            self.request('b', &[]).await
        });
        let (failing, slow) = cx.join(failing, slow).await;
        failing.and(slow)
    }

    async fn in_time(&self, cx: &mut Flow) -> Result<(), Terminal> {
        let step = cx.run("a", || self.request('a', &["40", "3600"]));
        cx.timeout(60 * SECOND, step).await?
    }

    async fn after_a_timeout(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.timeout(60 * SECOND, cx.sleep(SECOND)).await??;
        cx.run("a", || self.request('a', &["3600"])).await
    }
}

/// Returns the executions of steps during `test`.
fn run(test: impl AsyncFnOnce(World)) -> String {
    let executions = Arc::<Mutex<String>>::default();
    let shared = Arc::clone(&executions);
    World::builder().bind_with(move || Caller { executions: Arc::clone(&shared) }).run(test);
    executions.lock().unwrap().clone()
}

#[test]
fn header_delays_the_retry_unless_the_policy_waits_longer() {
    // A world starts at the beginning of 2026, and the policy's first delay is below a second.
    for (header, seconds) in [("600", 600), ("Thu, 01 Jan 2026 00:05:00 GMT", 300), ("0", 0), ("soon", 0)] {
        let executions = run(async |world| {
            world.client().service::<Caller>().once(header.to_owned()).await.unwrap();
            assert_eq!(world.elapsed().as_secs(), seconds, "{header}");
            assert!(world.elapsed() >= SECOND / 2, "{header}");
        });
        assert_eq!(executions, "aa");
    }
}

#[test]
fn requested_waits_count_against_both_kinds_of_policy() {
    for (attempts, waits) in [(None, 2), (Some(5), 4)] {
        run(async |world| {
            assert_fails(world.client().service::<Caller>().always_busy(attempts).await, "step `a`: busy");
            assert_eq!(world.elapsed().as_secs(), waits * HOUR.as_secs());
        });
    }
}

#[test]
fn wait_and_count_survive_a_crash_beside_a_running_step() {
    for (time, expected) in [(HOUR / 2, "ab"), (3 * HOUR, "aba")] {
        let executions = run(async |world| {
            world.client().service::<Caller>().beside_a_slow_step().send().await.unwrap();
            world.advance(5 * SECOND).await;
            world.crash().await;
            world.advance(time).await;
        });
        assert_eq!(executions, expected);
    }
}

#[test]
fn wait_survives_a_crash() {
    for (time, expected) in [(HOUR / 4, "a"), (HOUR, "aa")] {
        let executions = run(async |world| {
            world.client().service::<Caller>().once("3600".to_owned()).send().await.unwrap();
            world.advance(HOUR / 2).await;
            world.crash().await;
            world.advance(time).await;
        });
        assert_eq!(executions, expected);
    }
}

#[test]
fn joined_steps_each_wait_for_their_own_request() {
    let executions = run(async |world| {
        world.client().service::<Caller>().joined().await.unwrap();
        assert_eq!(world.elapsed().as_secs(), 3602);
    });
    assert_eq!(executions, "abba");
}

#[test]
fn timeout_ends_the_wait_at_its_journaled_time() {
    let executions = run(async |world| {
        assert_eq!(world.client().service::<Caller>().in_time().await.unwrap_err().code(), 408);
        assert_eq!(world.elapsed().as_secs(), 60);
    });
    assert_eq!(executions, "aa");
}

#[test]
fn finished_timeout_does_not_shorten_the_wait() {
    run(async |world| {
        world.client().service::<Caller>().after_a_timeout().await.unwrap();
        assert_eq!(world.elapsed().as_secs(), 3601);
    });
}

#[test]
fn cancel_and_resume_end_the_wait() {
    let resume = OperatorOrder::Resume { deployment: OrderDeployment::Keep };
    for (order, expected) in [(OperatorOrder::Cancel, "a"), (resume, "aa")] {
        let executions = run(async |world| {
            let sent = world.client().service::<Caller>().once("3600".to_owned()).send().await.unwrap();
            world.advance(SECOND).await;
            world.control(sent.id, order).await.unwrap();
            world.advance(SECOND).await;
            assert!(world.unfinished().is_empty());
        });
        assert_eq!(executions, expected);
    }
}

#[test]
fn deploy_keeps_the_wait() {
    let executions = run(async |world| {
        let id = world.client().service::<Caller>().once("3600".to_owned()).send().await.unwrap().id;
        world.advance(HOUR / 2).await;
        let due = world.invocation(id).unwrap().summary.next_retry_at;
        assert!(due.is_some());
        // The provider of the new build is not busy.
        let deployed = Arc::new(Mutex::new("a".to_owned()));
        let shared = Arc::clone(&deployed);
        world.deploy(World::builder().bind_with(move || Caller { executions: Arc::clone(&shared) })).await;
        world.advance(HOUR / 4).await;
        assert_eq!(world.invocation(id).unwrap().summary.next_retry_at, due);

        world.client().invocation(id).attach::<()>().await.unwrap();
        assert_eq!(world.elapsed().as_secs(), 3600);
        assert_eq!(*deployed.lock().unwrap(), "aa");
    });
    assert_eq!(executions, "a");
}

#[test]
fn why_during_the_wait_names_the_retry_and_its_failure() {
    let registry = Registry::builder().bind_with(|| Caller { executions: Arc::default() }).build();
    Trio::run(registry, async |trio| {
        let client = trio.client(0).await;
        let id = client.service::<Caller>().once("3600".to_owned()).send().await.unwrap().id;
        trio.advance(5 * SECOND).await;
        let why = format!("{:?}", trio.engine(0).await.inspection().why(id).await);
        assert!(why.contains("Retry {") && why.contains("busy"), "{why}");
    });
}
