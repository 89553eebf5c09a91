//! Compares the bank's index with its accounts.

use serde_json::{Value, json};

use crate::{Http, wait};

pub const BY_BALANCE: &str = "/restate/index/Account/by_balance";
/// Hits of a page. It is small, so that every check follows cursors.
const PAGE_HITS: usize = 16;

/// Returns the number of indexed accounts once the index is built. Until then, every refusal must invite a retry.
pub async fn count(ingress: &Http) -> u64 {
    let answer = wait::until("the index is ready", || async {
        let answer = ingress.get(&format!("{BY_BALANCE}/count")).expect().await;
        if answer.status == 503 && answer.headers.contains_key("retry-after") { Err(answer) } else { Ok(answer) }
    })
    .await;
    assert!(answer.status == 200 && answer.field("exact") == true, "{answer:?}");
    answer.field("count").as_u64().unwrap()
}

/// Asserts that a node's pages and count equal the stored accounts. No transfer may be in flight.
pub async fn assert_matches_accounts(admin: &Http, ingress: &Http) {
    let listed: Value = admin.get("/services/Account/keys?limit=1000").ok().await;
    let mut accounts = Vec::new();
    for key in listed["keys"].as_array().unwrap() {
        let key = key.as_str().unwrap();
        let balance: i64 = ingress.get(&format!("/Account/{key}/balance")).ok().await;
        accounts.push((balance, key));
    }
    assert!(!accounts.is_empty(), "{listed}");
    accounts.sort_unstable();
    let expected: Vec<_> =
        accounts.iter().rev().map(|(balance, key)| json!({ "key": key, "values": [balance] })).collect();
    assert_eq!(count(ingress).await, expected.len() as u64, "{accounts:?}");
    assert_eq!(richest_first(ingress).await, expected);
}

async fn richest_first(ingress: &Http) -> Vec<Value> {
    let mut hits = Vec::new();
    let mut after = String::new();
    loop {
        let page: Value = ingress.get(&format!("{BY_BALANCE}?order=desc&limit={PAGE_HITS}{after}")).ok().await;
        hits.extend_from_slice(page["hits"].as_array().unwrap());
        let Some(next) = page["next"].as_str() else { return hits };
        after = format!("&after={next}");
    }
}
