//! The check and the operator's view of transactions and unique fields.

use abide::prelude::*;
use abide::testing::OrderAnswer;
use abide::{Registry, Schedule};
use serde_json::json;

use super::{find, ids};
use crate::SECOND;
use crate::rolling::{NODES, Trio};

/// Enough keys to span several partitions.
const KEYS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

/// Declares a build whose `User` has these attributes on its field, and these further handlers.
macro_rules! user {
    ($module:ident, ($($attribute:tt)*), $($handler:tt)*) => {
        mod $module {
            use super::*;

            #[object]
            pub(super) struct User {
                $($attribute)*
                email: Option<String>,
            }

            #[handlers]
            impl User {
                pub(super) fn set(&mut self, _cx: &mut Turn, email: String) {
                    self.email = Some(email);
                }

                $($handler)*
            }

            pub(super) fn build() -> Registry {
                Registry::builder().bind::<User>().build()
            }
        }
    };
}

user!(plain, (), pub(super) fn greet(&mut self, _cx: &mut Turn, _times: u32) {});
user!(retyped, (), fn greet(&mut self, _cx: &mut Turn, _text: String) {});
user!(as_flow, (), pub(super) async fn greet(&mut self, _cx: &mut Flow, _times: u32) {});
user!(unique, (#[index(unique)]),);

async fn deploy_everywhere(trio: &Trio, build: fn() -> Registry) {
    for node in 0..NODES {
        trio.deploy(node, build()).await;
    }
    trio.advance(5 * SECOND).await;
}

/// Returns the problems of a kind as JSON.
async fn problems(trio: &Trio, kind: &str) -> Vec<serde_json::Value> {
    let all = trio.engine(0).await.overview().now().await.problems;
    all.iter().map(|row| json!(row)).filter(|row| row["kind"] == kind).collect()
}

#[track_caller]
fn assert_mentions(text: &serde_json::Value, expected: &str) {
    assert!(text.as_str().unwrap().contains(expected), "{text}");
}

#[test]
fn changed_handler_of_any_waiting_part_is_found() {
    Trio::run(plain::build(), async |trio| {
        let client = trio.client(0).await;
        // `greet` runs first in one of these, and last in the other.
        for keys in [["a", "b"], ["b", "a"]] {
            let [one, other] = keys.map(|key| client.object::<plain::User>(key));
            client.transaction((one.set("x".to_owned()), other.greet(1))).send_after(3_600 * SECOND).await.unwrap();
        }
        let parts = json!([
            { "service": "User", "key": "a", "handler": "set", "input": "x" },
            { "service": "User", "key": "b", "handler": "greet", "input": 1 },
        ]);
        let schedule = Schedule::every("daily", "1d").call("abide.transaction", "run").input(&parts);
        trio.engine(0).await.schedules().put(schedule).await.unwrap();
        assert_eq!(ids(&trio.check(0, plain::build()).await.findings), [""; 0]);
        for build in [retyped::build, as_flow::build, unique::build] {
            let report = trio.check(0, build()).await;
            let of_work = report.findings.iter().filter(|it| !report.rollback.risks.contains(it));
            let found: Vec<_> = of_work.map(|it| (it.id.as_str(), it.unit, it.count)).collect();
            assert_eq!(found, [("stuck:User.greet", "message", 2), ("stuck:User.greet", "schedule", 1)]);
        }
        deploy_everywhere(&trio, unique::build).await;
        assert_mentions(&problems(&trio, "stale-schedule").await[0]["cause"], "`User/greet`");
    });
}

#[test]
fn waiting_flow_of_an_object_that_gains_a_unique_field_is_found() {
    Trio::run(as_flow::build(), async |trio| {
        trio.client(0).await.object::<as_flow::User>("a").greet(1).send_after(3_600 * SECOND).await.unwrap();
        assert_eq!(find(&trio.check(0, unique::build()).await, "unchecked:User.unique(email)").count, 1);
    });
}

#[test]
fn duplicates_of_a_newly_unique_field_are_reported_before_and_after_the_deploy() {
    Trio::run(plain::build(), async |trio| {
        let set = async |key: &str, email: &str| {
            trio.client(0).await.object::<plain::User>(key).set(email.to_owned()).await.unwrap();
            trio.advance(SECOND).await;
        };
        for (key, email) in [("a", "shared"), ("b", "own"), ("c", "shared")] {
            set(key, email).await;
        }
        assert_eq!(find(&trio.check(0, unique::build()).await, "duplicated:User.email").examples, ["a", "c"]);

        deploy_everywhere(&trio, unique::build).await;
        assert_mentions(&problems(&trio, "duplicates").await[0]["cause"], r#"`email`, such as the keys ["a", "c"]"#);
        set("c", "other").await;
        assert!(problems(&trio, "duplicates").await.is_empty());

        deploy_everywhere(&trio, plain::build).await;
        set("c", "shared").await;
        assert!(problems(&trio, "duplicates").await.is_empty());
    });
}

#[test]
fn prepared_turn_with_delayed_messages_is_a_warning_and_cannot_be_resolved() {
    Trio::run(plain::build(), async |trio| {
        let client = trio.client(0).await;
        let engine = trio.engine(0).await;
        trio.cluster().lose_messages(true);
        let parts = Vec::from(KEYS.map(|key| client.object::<plain::User>(key).greet(1)));
        client.transaction(parts).send().await.unwrap();
        trio.advance(SECOND).await;
        assert_eq!(engine.overview().now().await.problems, []);

        trio.advance(10 * SECOND).await;
        let problem = problems(&trio, "prepared").await.remove(0);
        assert_eq!(problem["severity"], "warning");
        let last = problem["why"]["links"].as_array().unwrap().last().unwrap();
        let id = last["invocation_id"].as_str().unwrap().parse().unwrap();
        let answer = engine.resolve(id, "abort".parse().unwrap()).await.unwrap();
        assert!(
            matches!(&answer, OrderAnswer::Refused(failure) if failure.message.contains("in flight")),
            "{answer:?}"
        );

        trio.cluster().lose_messages(false);
        trio.advance(15 * SECOND).await;
        assert_eq!(engine.overview().now().await.problems, []);
    });
}

#[test]
fn turn_with_a_lost_reservation_is_reported_and_can_only_abort() {
    Trio::run(unique::build(), async |trio| {
        let client = trio.client(0).await;
        let engine = trio.engine(0).await;
        for partition in 0..engine.partitions() {
            engine.lose_next_messages(partition).await.unwrap();
        }
        for key in KEYS {
            client.object::<unique::User>(key).set(key.to_owned()).send().await.unwrap();
        }
        trio.advance(11 * SECOND).await;
        assert_mentions(&problems(&trio, "prepared").await[0]["cause"], "the reservation of its unique field `email`");
        while let Some(problem) = problems(&trio, "prepared").await.pop() {
            let id = problem["why"]["links"][0]["invocation_id"].as_str().unwrap();
            assert_eq!(problem["severity"], "bad");
            assert_mentions(&problem["action"], &format!("`abide inv resolve {id} --abort`"));
            let resolve = |decision: &str| engine.resolve(id.parse().unwrap(), decision.parse().unwrap());
            assert!(matches!(resolve("commit").await.unwrap(), OrderAnswer::Refused(_)));
            assert_eq!(resolve("abort").await.unwrap(), OrderAnswer::Done);
        }
    });
}
