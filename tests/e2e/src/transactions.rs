//! Transactions on the accounts of the bank sample.

use std::time::Duration;

use samples::bank::check::{TransactionCheck, TransactionLoad};
use serde_json::{Value, json};

use crate::{Cluster, report, wait};

pub const RUN: &str = "/abide.transaction/run";
/// A light load, because it runs beside the other clients of a test.
pub const LOAD: TransactionLoad =
    TransactionLoad { clients: 3, pause: Duration::from_millis(30), patience: wait::PATIENCE };

/// Returns the parts of a transfer.
#[must_use]
pub fn transfer(from: &str, to: &str, amount: i64) -> Value {
    json!([
        { "service": "Account", "key": from, "handler": "withdraw", "input": amount },
        { "service": "Account", "key": to, "handler": "deposit", "input": amount },
    ])
}

/// Returns the parts that read the balances of `keys`.
#[must_use]
pub fn audit(keys: &[String]) -> Value {
    keys.iter().map(|key| json!({ "service": "Account", "key": key, "handler": "balance" })).collect()
}

/// Starts the clients of `bank-check --transactions` on all nodes.
pub async fn start_check(cluster: &Cluster) -> TransactionCheck {
    let urls: Vec<_> = cluster.doors().iter().map(|ingress| ingress.base().to_owned()).collect();
    TransactionCheck::start(&urls, LOAD).await.unwrap()
}

/// Stops a check, and panics if it has found a violation.
pub async fn assert_passes(check: TransactionCheck) {
    report(&format!("transactions: {}", check.finish().await.unwrap()));
}
