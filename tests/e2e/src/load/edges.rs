//! Clients that reuse idempotency keys after short retentions, and clients that fill mailboxes.
//!
//! Both append to ledgers, so the verdict finds lost, stale and doubled entries. They try each request once, because a
//! retry after the retention may rightly run again.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::json;

use super::{Kind, Office};
use crate::history::{Action, Heard, Operation, Outcome, Recorder, UNMEASURED, hear};
use crate::http::{Http, Sent};
use crate::random::Random;

/// The value of the cluster setting `mailbox_max` that these clients expect.
pub const MAILBOX_MAX: usize = 20;
/// Requests that use one key.
const ROUNDS: usize = 4;
/// Polls for a free key before the client abandons it.
const POLLS_MAX: usize = 30;
const PAUSE: Duration = Duration::from_millis(100);
const FLOOD_INTERVAL: Duration = Duration::from_millis(1_500);
/// Longer than a failover, so that the node's own retries decide the outcome.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Office {
    pub(super) async fn reuse_keys(self: Arc<Self>, mut random: Random) {
        while !self.closing.load(Ordering::Relaxed) {
            let ledger = self.object(Kind::Ledger, &mut random);
            let handler = random.one_of(&["append_unkept", "append_unkept", "append_brief"]);
            let key = format!("reused-{}", Recorder::number());
            for round in 0..ROUNDS {
                let (action, suffix) = random.one_of(&[(Action::Append(1), ""), (Action::Send(1), "/send")]);
                let operation = Operation::new(&self.recorder, UNMEASURED, ledger.clone(), action);
                let entry = json!({ "operation": operation.number, "value": 1 });
                let request = self.any_node(&mut random).json(&format!("/Ledger/{ledger}/{handler}{suffix}"), entry);
                if !matches!(self.attempt(request.key(key.as_str()), vec![operation]).await, Outcome::Done(_)) {
                    break;
                }
                self.reused_keys.fetch_add(u64::from(round > 0), Ordering::Relaxed);
                let output = format!("/restate/invocation/Ledger/{ledger}/{handler}/{key}/output");
                if !self.is_forgotten(&output, &mut random).await {
                    break;
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Waits until the cluster no longer knows an invocation. Gives up at the first failure, because a restore may
    /// bring it back.
    async fn is_forgotten(&self, output: &str, random: &mut Random) -> bool {
        for _ in 0..POLLS_MAX {
            match self.any_node(random).get(output).within(TIMEOUT).answer().await.map(|answer| answer.status) {
                Ok(404) => return true,
                Ok(200 | 470) => tokio::time::sleep(PAUSE).await,
                _ => break,
            }
        }
        false
    }

    pub(super) async fn fill_mailboxes(self: Arc<Self>, mut random: Random) {
        while !self.closing.load(Ordering::Relaxed) {
            let ledger = format!("full-{}", Recorder::number());
            let send = || Operation::new(&self.recorder, UNMEASURED, ledger.clone(), Action::Send(1));
            let operations: Vec<_> = (0..2 * MAILBOX_MAX).map(|_| send()).collect();
            let entries: Vec<_> = operations.iter().map(|it| json!({ "operation": it.number, "value": 1 })).collect();
            let flood = self.any_node(&mut random).json(&format!("/Ledger/to-{ledger}/flood"), (&ledger, entries));
            self.attempt(flood, operations).await;

            tokio::time::sleep(3 * PAUSE).await;
            let probe = send();
            let entry = json!({ "operation": probe.number, "value": 1 });
            let request = self.any_node(&mut random).json(&format!("/Ledger/{ledger}/append/send"), entry);
            if matches!(self.attempt(request, vec![probe]).await, Outcome::NotAccepted(why) if why.contains("mailbox"))
            {
                self.full_mailboxes.fetch_add(1, Ordering::Relaxed);
            }
            tokio::time::sleep(FLOOD_INTERVAL).await;
        }
    }

    /// Sends `request` once and records its outcome for all `operations`.
    async fn attempt(&self, request: Sent, operations: Vec<Operation>) -> Outcome {
        let outcome = match hear(&request.within(TIMEOUT).answer().await) {
            Heard::Done(value) => Outcome::Done(value),
            Heard::Refused(why) => Outcome::Refused(why),
            Heard::NotAccepted(why) => Outcome::NotAccepted(why),
            Heard::Unknown(why) => Outcome::Unknown(why),
        };
        let ended = self.recorder.now();
        for operation in operations {
            self.recorder.ended(Operation { outcome: outcome.clone(), ended, attempts: 1, ..operation });
        }
        outcome
    }

    fn any_node(&self, random: &mut Random) -> Http {
        random.one_of(&self.nodes.read().unwrap())
    }
}
