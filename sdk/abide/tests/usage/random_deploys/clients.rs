//! Sends random requests to the objects of one pair, and compares each answer with the model.

use std::fmt::Display;
use std::time::Duration;

use abide::Client;
use abide::prelude::InvocationId;
use fastrand::Rng;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::model::{ExpectedSums, SeenSums};
use super::pairs::{BuildPair, ChangeClass};
use crate::SECOND;
use crate::migrated_state::OTHER_CODE;

/// Only the first key is sure to exist before the deploy. It gets no stored work, so it is always free for calls.
const KEYS: [&str; 4] = ["a", "b", "c", "d"];
const REQUESTS_PER_ROUND: usize = 2;
const DELAY_MS_MAX: u64 = 4_000;
/// The virtual time after which a request counts as stuck.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The virtual seconds in which the new build must finish the stored work of a key.
const BACKLOG_SECS_MAX: u32 = 90;

pub(super) struct ClusterAccess {
    /// A client of each running node.
    pub(super) nodes: Vec<Client>,
    /// Whether old code may lead.
    pub(super) may_refuse: bool,
}

pub(super) struct PairClient {
    pub(super) pair: BuildPair,
    /// The first wrong answer. The client sends nothing after it.
    pub(super) fault: Option<String>,
    pub(super) messages: Vec<InvocationId>,
    rng: Rng,
    objects: [ExpectedSums; KEYS.len()],
    was_refused: bool,
}

impl PairClient {
    pub(super) fn new(pair: BuildPair, rng: Rng) -> Self {
        Self { pair, fault: None, messages: Vec::new(), rng, objects: Default::default(), was_refused: false }
    }

    /// Returns whether the run has reached the case that the pair tests.
    pub(super) fn is_exercised(&self) -> bool {
        match self.pair.class {
            ChangeClass::Ordinary => self.objects.iter().any(ExpectedSums::has_calls_of_both_builds),
            ChangeClass::Guarded => self.was_refused,
            ChangeClass::Harmful | ChangeClass::Opaque => self.fault.is_some(),
        }
    }

    pub(super) async fn fill(&mut self, access: &ClusterAccess) {
        self.call(access, 0).await.unwrap();
    }

    pub(super) async fn work(&mut self, access: &ClusterAccess) {
        if self.fault.is_none() {
            self.fault = self.send_requests(access).await.err();
        }
    }

    /// Waits for all stored work. Every node must run the new build.
    pub(super) async fn finish(&mut self, access: &ClusterAccess) {
        for key in 0..KEYS.len() {
            if self.fault.is_none() {
                self.fault = self.finish_key(access, key).await.err();
            }
        }
    }

    async fn send_requests(&mut self, access: &ClusterAccess) -> Result<(), String> {
        self.call(access, 0).await?;
        for _ in 0..REQUESTS_PER_ROUND {
            let key = self.rng.usize(1..KEYS.len());
            self.read(access, key).await?;
            match self.rng.u8(..4) {
                0 => self.send_message(access, key).await?,
                1 => self.start_flow(access, key).await?,
                // The call would queue behind work that may wait until the end of the deploy.
                _ if self.objects[key].has_pending_work() => {}
                _ => self.call(access, key).await?,
            }
        }
        Ok(())
    }

    async fn finish_key(&mut self, access: &ClusterAccess, key: usize) -> Result<(), String> {
        for _ in 0..BACKLOG_SECS_MAX {
            self.read(access, key).await?;
            if !self.objects[key].has_pending_work() {
                // The call queues behind any work that would run a second time.
                return self.call(access, key).await;
            }
            sleep(SECOND).await;
        }
        Err(format!("stored work of `{}` has not run: {:?}", KEYS[key], self.objects[key]))
    }

    fn any_node<'a>(&mut self, access: &'a ClusterAccess) -> &'a Client {
        self.rng.choice(&access.nodes).unwrap()
    }

    async fn call(&mut self, access: &ClusterAccess, key: usize) -> Result<(), String> {
        let amount = self.objects[key].next_amount();
        let request = self.any_node(access).call_raw(self.pair.name, Some(KEYS[key]), "put", &amount);
        let Some(seen) = self.answer(access, "a call", request.call()).await? else { return Ok(()) };
        self.objects[key].add_call(seen.side, amount);
        self.compare(key, seen)
    }

    async fn read(&mut self, access: &ClusterAccess, key: usize) -> Result<(), String> {
        let request = self.any_node(access).call_raw(self.pair.name, Some(KEYS[key]), "sums", &());
        let seen = match self.rng.u8(..3) {
            0 => self.answer(access, "a read", request.call()).await?,
            1 => self.answer(access, "a replica read", request.header("x-abide-read", "linear").call()).await?,
            _ => self.answer(access, "a watch", async { request.watch().next().await.unwrap() }).await?,
        };
        seen.map_or(Ok(()), |seen| self.compare(key, seen))
    }

    async fn send_message(&mut self, access: &ClusterAccess, key: usize) -> Result<(), String> {
        let amount = self.objects[key].next_pending_amount();
        let delay = Duration::from_millis(self.rng.u64(..DELAY_MS_MAX));
        let request = self.any_node(access).call_raw(self.pair.name, Some(KEYS[key]), "deliver", &amount);
        let accepted = request.send_after(delay).await.map_err(|error| format!("a send failed: {error}"))?;
        self.messages.push(accepted.id);
        Ok(())
    }

    async fn start_flow(&mut self, access: &ClusterAccess, key: usize) -> Result<(), String> {
        let object = &mut self.objects[key];
        let amounts = [object.next_pending_amount(), object.next_pending_amount()];
        let request = self.any_node(access).call_raw(self.pair.name, Some(KEYS[key]), "work", &amounts);
        request.send().await.map(drop).map_err(|error| format!("the start of a flow failed: {error}"))
    }

    /// Returns `None` for a refusal that the pair allows.
    async fn answer(
        &mut self,
        access: &ClusterAccess,
        kind: &str,
        request: impl Future<Output = Result<Value, impl Display>>,
    ) -> Result<Option<SeenSums>, String> {
        let may_refuse = access.may_refuse && self.pair.class == ChangeClass::Guarded;
        match timeout(REQUEST_TIMEOUT, request).await {
            Ok(Ok(json)) => Ok(Some(serde_json::from_value(json).unwrap())),
            Ok(Err(error)) if may_refuse && error.to_string().contains(OTHER_CODE) => {
                self.was_refused = true;
                Ok(None)
            }
            Ok(Err(error)) => Err(format!("{kind} failed: {error}")),
            Err(_) => Err(format!("{kind} is stuck")),
        }
    }

    fn compare(&mut self, key: usize, seen: SeenSums) -> Result<(), String> {
        let expected = &mut self.objects[key];
        if expected.observe(seen) { Ok(()) } else { Err(format!("`{}` shows {seen:?}, not {expected:?}", KEYS[key])) }
    }
}
