//! The requests of the wallets' clients, and the meaning of their answers.

use abide::testing::cluster::now;
use abide_engine::request::{EngineError, InvokeRequest};
use abide_model::command::{Outcome, OutcomeKind, Target};
use abide_model::error::HANDLER_HELD;
use abide_model::protocol::{Failure, Header};
use abide_model::transaction::{self, PartRequest};
use serde::Deserialize;
use tokio::time::{sleep, timeout};

use super::operations::{ObservedOutcome, WalletAccess};
use super::{ACTIVITY_TIMEOUT, RETRY_INTERVAL, WalletClients};
use crate::app::member::MemberNames;
use crate::app::scripts::{any_key, key_in_quarter};
use crate::app::wallet::{DelayedTransfer, WALLETS, WalletPosting, WalletView};
use crate::canary::Canary;
use crate::rng::Rng;
use crate::violation::{Invariant, check};
use crate::workload::request;

const INSUFFICIENT_FUNDS: u32 = 402;
/// The status of an erased invocation, which may have committed before.
const GONE: u32 = 410;

#[derive(Deserialize)]
#[serde(untagged)]
enum WalletAnswer {
    /// A part on a member returns null.
    Transaction(Vec<Option<WalletView>>),
    Single(WalletView),
    /// The transaction of a flow failed.
    Aborted(()),
}

impl WalletClients<'_> {
    pub(super) async fn transfer(&self, member: Option<InvokeRequest>, rng: &mut Rng) {
        let mut accesses = any_transfer(rng);
        // A transaction that reads one wallet and writes others can show write skew.
        let unused = (0..WALLETS).find(|wallet| accesses.iter().all(|access| access.wallet() != *wallet));
        accesses.extend(unused.filter(|_| rng.chance(3_000)).map(WalletAccess::Read));
        let number = self.begin(&mut accesses);
        let parts = accesses.iter().map(request_of).chain(member);
        if self.scenario.has(Canary::UnsortedParts) {
            return self.send_unsorted(parts.collect(), rng).await;
        }
        self.complete("transfers", number, transaction_of(parts), rng).await;
    }

    /// The outcome stays unknown, because an operator may redrive the transfer.
    pub(super) async fn dispatch(&self, rng: &mut Rng) {
        let mut accesses = any_transfer(rng);
        self.begin(&mut accesses);
        let request = if rng.chance(4_000) {
            request("Wallet", Some(any_key(rng)), "dispatch", &postings(&accesses))
        } else {
            let member = rng.chance(3_000).then(|| self.any_member_part(rng));
            let execute_at = rng.chance(3_000).then(|| now().plus(rng.range(1, 500)));
            InvokeRequest { execute_at, ..transaction_of(accesses.iter().map(request_of).chain(member)) }
        };
        self.send(request, rng).await;
    }

    pub(super) async fn dispatch_in_order(&self, rng: &mut Rng) {
        let mut accesses =
            [0, WALLETS - 1].map(|wallet| WalletAccess::Write(WalletPosting { wallet, ..WalletPosting::default() }));
        let number = self.begin(&mut accesses);
        if self.send(request("Wallet", Some(key_in_quarter(1)), "dispatch", &postings(&accesses)), rng).await {
            self.monitor.lock().wallets.accept_in_order(number);
        }
    }

    /// Returns whether the client saw the acceptance.
    async fn send(&self, request: InvokeRequest, rng: &mut Rng) -> bool {
        let place = rng.index(self.cluster.len());
        let sent = self.cluster.with_engine(place, |engine| async move { engine.send(request).await });
        let Ok(Ok(accepted)) = sent.await else { return false };
        self.monitor.count("sent transfers");
        self.monitor.check(|seen| seen.history.model.check_accepted(accepted.invocation));
        true
    }

    pub(super) async fn arrange(&self, rng: &mut Rng) {
        let mut accesses = any_transfer(rng);
        let number = self.begin(&mut accesses);
        let transfer = DelayedTransfer { delay_ms: rng.pick(&[1, 1, 50]), postings: postings(&accesses) };
        self.complete("transfers of flows", number, request("Wallet", Some(any_key(rng)), "arrange", &transfer), rng)
            .await;
    }

    pub(super) async fn touch(&self, rng: &mut Rng) {
        let mut accesses =
            [WalletAccess::Write(WalletPosting { wallet: rng.index(WALLETS), ..WalletPosting::default() })];
        let number = self.begin(&mut accesses);
        self.complete("turns of wallets", number, request_of(&accesses[0]), rng).await;
    }

    /// Reads all wallets in a transaction. Returns whether it committed.
    pub(super) async fn sum(&self, rng: &mut Rng) -> bool {
        let mut accesses: Vec<_> = (0..WALLETS).map(WalletAccess::Read).collect();
        let number = self.begin(&mut accesses);
        let parts_per_request = if self.scenario.has(Canary::SplitSums) { WALLETS / 2 } else { WALLETS };
        let mut views = Vec::new();
        for parts in accesses.chunks(parts_per_request) {
            let idempotency_key = self.scenario.has(Canary::CacheSums).then(|| "cached".to_owned());
            let request = InvokeRequest { idempotency_key, ..transaction_of(parts.iter().map(request_of)) };
            let ObservedOutcome::Committed(read) = self.observe(request, rng).await else { return false };
            views.extend(read);
        }
        self.end("sums", number, ObservedOutcome::Committed(views));
        true
    }

    /// Reads against the key order, because the last part of a transaction is applied first.
    pub(super) async fn scan(&self, rng: &mut Rng) {
        // A transaction of the same burst needs some time to reach its last part.
        sleep(rng.millis(0, 40)).await;
        for access in (0..WALLETS).rev().map(WalletAccess::Read) {
            let number = self.begin(&mut [access]);
            let mut request = request_of(&access);
            let mode = |name: &str| Header { key: "x-abide-read".into(), value: name.into() };
            match rng.below(6) {
                // On a single node, this mode differs only in that it does not wait for prepared parts.
                _ if self.scenario.has(Canary::IgnorePrepared) => request.headers.push(mode("stale")),
                0 | 1 => request.headers.push(mode("linear")),
                2 => request.handler = "view_in_flow".into(),
                3 => request.idempotency_key = Some(number.to_string()),
                _ => {}
            }
            let outcome = self.observe(request, rng).await;
            self.end("reads of wallets", number, outcome);
        }
    }

    /// Loses the messages between partitions while a last part commits. Otherwise a transaction is half applied so
    /// briefly that two reads in a row rarely see it.
    pub(super) async fn scan_during_outage(&self, rng: &mut Rng) {
        let is_last_part = |target: &Target| target.part.as_ref().is_some_and(|link| link.later.is_empty());
        // The end of this outage would also end one of the storm.
        let is_stalled = self.scenario.exchange_outage == 0 && self.await_invocation(is_last_part, rng).await.is_some();
        let outage = async {
            if is_stalled {
                self.cluster.lose_messages(true);
                sleep(RETRY_INTERVAL).await;
                self.cluster.lose_messages(false);
            }
        };
        tokio::join!(biased; outage, self.scan(rng));
    }

    /// The model checks the result.
    pub(super) async fn rename(&self, rng: &mut Rng) {
        let idempotency_key = rng.chance(3_000).then(|| rng.below(3).to_string());
        self.call(InvokeRequest { idempotency_key, ..self.any_renaming(rng) }, rng).await;
    }

    pub(super) fn any_member_part(&self, rng: &mut Rng) -> InvokeRequest {
        if rng.chance(1_500) { request("Member", Some(any_key(rng)), "retire", &()) } else { self.any_renaming(rng) }
    }

    fn any_renaming(&self, rng: &mut Rng) -> InvokeRequest {
        // The canary's names never repeat, or the model would report a wrong refusal before the kept claim.
        let suffix = if self.scenario.has(Canary::KeepClaims) { rng.next().to_string() } else { String::new() };
        let mut name = || rng.chance(7_500).then(|| rng.pick(&["", "a", "b", "ä", "ä\0"]).to_owned() + &suffix);
        let names = MemberNames { login: name(), alias: name() };
        request("Member", Some(any_key(rng)), "rename", &names)
    }

    fn begin(&self, accesses: &mut [WalletAccess]) -> usize {
        self.monitor.lock().wallets.begin(accesses)
    }

    fn end(&self, kind: &'static str, number: usize, outcome: ObservedOutcome) {
        tracing::info!(kind, number, ?outcome, "operation ended");
        self.monitor.count(match outcome {
            ObservedOutcome::Committed(_) => kind,
            ObservedOutcome::Failed => "failed transactions",
            ObservedOutcome::Unknown => "unknown operations",
        });
        self.monitor.check(|seen| {
            seen.wallets.end(number, outcome);
            let operation = &seen.wallets.operations[number];
            let ObservedOutcome::Committed(views) = &operation.outcome else { return Ok(()) };
            check(views.len() == operation.accesses.len(), Invariant::I36Atomic, || {
                format!("{operation:?} lacks the result of a part")
            })
        });
    }

    async fn complete(&self, kind: &'static str, number: usize, request: InvokeRequest, rng: &mut Rng) {
        let idempotency_key = rng.chance(4_000).then(|| number.to_string());
        let outcome = self.observe(InvokeRequest { idempotency_key, ..request }, rng).await;
        self.end(kind, number, outcome);
    }

    /// Calls once, or until an answer if the request has an idempotency key.
    async fn observe(&self, request: InvokeRequest, rng: &mut Rng) -> ObservedOutcome {
        let is_transaction = request.service == transaction::SERVICE;
        let mut is_repeated = false;
        loop {
            let answer = self.call(request.clone(), rng).await;
            if !is_repeated && matches!(&answer, Some(Err(error)) if error.code() == HANDLER_HELD) {
                self.monitor.count("held calls of wallets");
                return ObservedOutcome::Failed;
            }
            match answer.and_then(Result::ok).and_then(|outcome| outcome.kind) {
                Some(OutcomeKind::Success(json)) => return outcome_of(&json),
                Some(OutcomeKind::Failure(failure)) if is_transaction && is_final(&failure, is_repeated) => {
                    return ObservedOutcome::Failed;
                }
                None if request.idempotency_key.is_some() => is_repeated = true,
                _ => return ObservedOutcome::Unknown,
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn call(&self, request: InvokeRequest, rng: &mut Rng) -> Option<Result<Outcome, EngineError>> {
        let patience = if request.idempotency_key.is_some() { rng.millis(10, 500) } else { ACTIVITY_TIMEOUT };
        let call = self.cluster.with_engine(rng.index(self.cluster.len()), |engine| async move {
            let answer = match engine.call(request) {
                Ok((_, pending)) => pending.await.ok()?.map_err(EngineError::from),
                Err(error) => Err(error),
            };
            Some(answer.map(|completion| completion.outcome))
        });
        timeout(patience, call).await.ok()?.ok()?
    }
}

/// Returns whether a failed transaction can never commit. A purge frees the id of a cancelled one, so another copy
/// of a repeated request may still run.
fn is_final(failure: &Failure, is_repeated: bool) -> bool {
    if is_repeated { failure.code == INSUFFICIENT_FUNDS } else { failure.code != GONE }
}

fn outcome_of(json: &[u8]) -> ObservedOutcome {
    match serde_json::from_slice(json).expect("the handlers return views") {
        WalletAnswer::Transaction(views) => ObservedOutcome::Committed(views.into_iter().flatten().collect()),
        WalletAnswer::Single(view) => ObservedOutcome::Committed(vec![view]),
        WalletAnswer::Aborted(()) => ObservedOutcome::Failed,
    }
}

/// Returns postings on two to four wallets in random order. The last one pays for the others.
fn any_transfer(rng: &mut Rng) -> Vec<WalletAccess> {
    let mut wallets: Vec<_> = (0..WALLETS).collect();
    let mut amounts: Vec<_> = (0..rng.pick(&[1, 1, 1, 2, 3])).map(|_| rng.range(1, 50) as i64).collect();
    amounts.push(-amounts.iter().sum::<i64>());
    let posting = |amount| WalletPosting {
        operation: 0,
        wallet: wallets.swap_remove(rng.index(wallets.len())),
        amount,
        witness: rng.chance(2_000).then(|| rng.index(WALLETS)),
        panics: rng.chance(200),
    };
    amounts.into_iter().map(posting).map(WalletAccess::Write).collect()
}

fn postings(accesses: &[WalletAccess]) -> Vec<WalletPosting> {
    accesses.iter().filter_map(|access| access.posting()).collect()
}

fn request_of(access: &WalletAccess) -> InvokeRequest {
    let key = Some(key_in_quarter(access.wallet()));
    match access {
        WalletAccess::Read(_) => request("Wallet", key, "view", &()),
        WalletAccess::Write(posting) => request("Wallet", key, "post", posting),
    }
}

fn transaction_of(parts: impl Iterator<Item = InvokeRequest>) -> InvokeRequest {
    let part = |InvokeRequest { service, key, handler, input, .. }| PartRequest {
        service,
        key: key.unwrap_or_default(),
        handler,
        input,
    };
    let input = transaction::encode(&parts.map(part).collect::<Vec<_>>()).expect("the inputs are JSON");
    InvokeRequest { input, ..request(transaction::SERVICE, None, transaction::HANDLER, &()) }
}
