//! A client that sends the operations of all other clients through the batch route.
//!
//! Each item is an operation of the history, and is retried by the rules for a single request.

use std::sync::atomic::Ordering;

use hyper::header::{HeaderMap, HeaderValue};
use serde_json::{Value, json};

use super::{Client, Kind, PendingOperation};
use crate::history::{Action, Heard, Operation, hear};
use crate::http::Answer;
use crate::random::Random;

/// Few enough that the histories of the registers stay searchable.
const BATCH_ITEMS: usize = 8;

impl Client {
    /// Panics at the end if no item has succeeded, because the verdict would then say nothing about batches.
    pub(super) async fn work_in_batches(mut self, mut random: Random) {
        let mut acknowledged = 0;
        while !self.office.closing.load(Ordering::Relaxed) {
            let calls = self.draw_calls(&mut random);
            acknowledged += self.perform_batch("/restate/batch/call", calls).await;
            let send = |_| self.begin(self.office.object(Kind::Ledger, &mut random), Action::Send(1));
            let sends = (0..BATCH_ITEMS / 2).map(send).collect();
            acknowledged += self.perform_batch("/restate/batch/send", sends).await;
            tokio::time::sleep(2 * self.office.mix.rest).await;
        }
        assert!(acknowledged > 0, "no item of a batch was acknowledged");
        crate::report(&format!("  {acknowledged} items of batches acknowledged"));
    }

    fn draw_calls(&self, random: &mut Random) -> Vec<PendingOperation> {
        let other_clients: Vec<usize> = (0..self.number).collect();
        let choices = std::iter::repeat_with(|| self.choose(random.one_of(&other_clients), random));
        let calls = choices.filter(|(_, action)| !matches!(action, Action::Send(_)));
        calls.take(BATCH_ITEMS).map(|(key, action)| self.begin(key, action)).collect()
    }

    /// Sends the items without a definite outcome again until none is left. Returns the number of successes.
    async fn perform_batch(&mut self, route: &str, mut batch: Vec<PendingOperation>) -> usize {
        let mut acknowledged = 0;
        loop {
            let items: Vec<Value> = batch.iter().map(|pending| item(&pending.operation)).collect();
            let request = self.office.node(self.node).json(route, items).within(self.office.mix.attempt);
            let results = match hear(&request.answer().await) {
                Heard::Done(results) => results.as_array().unwrap().iter().map(classify).collect(),
                failure => vec![failure; batch.len()],
            };
            assert_eq!(results.len(), batch.len(), "{results:?}");
            acknowledged += results.iter().filter(|result| matches!(result, Heard::Done(_))).count();
            batch =
                batch.into_iter().zip(results).filter_map(|(pending, result)| self.settle(pending, result)).collect();
            if batch.is_empty() {
                return acknowledged;
            }
            self.switch_node().await;
        }
    }
}

fn item(operation: &Operation) -> Value {
    let mut item = json!({ "service": operation.service(), "key": operation.key, "handler": operation.handler() });
    // Only writes have an input.
    if let Some(input) = operation.input() {
        item["input"] = input;
        item["idempotencyKey"] = json!(operation.idempotency_key);
    }
    item
}

/// Classifies an item's result like the response to a single request.
fn classify(result: &Value) -> Heard {
    let Some(error) = result.get("error") else { return Heard::Done(result["output"].clone()) };
    let mut headers = HeaderMap::new();
    headers.insert("x-restate-error-source", HeaderValue::from_str(error["source"].as_str().unwrap()).unwrap());
    let status = u16::try_from(error["code"].as_u64().unwrap()).unwrap();
    hear(&Ok(Answer { status, headers, body: error["message"].to_string().into() }))
}
