//! Observes invocations, the ledger and metrics.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::http::Http;
use crate::program::{Process, Program};
use crate::{ledger, wait};

/// Waits until the invocation has `status` and returns its description.
pub async fn becomes(process: &Process, id: &str, status: &str) -> Value {
    wait::until(&format!("{id} is {status}"), || async {
        let invocation: Value = process.admin.get(&format!("/invocations/{id}")).ok().await;
        if invocation["status"] == status { Ok(invocation) } else { Err(invocation) }
    })
    .await
}

/// Waits until the results of this many steps are in the journal. A step's ledger line precedes its commit.
pub async fn committed(admin: &Http, id: &str, steps: usize) {
    wait::until("the step is committed", || async {
        let invocation: Value = admin.get(&format!("/invocations/{id}")).ok().await;
        let journal = invocation["journal"].as_array().unwrap();
        let results = journal.iter().filter(|entry| entry["type"] == "RunCompletion").count();
        if results >= steps { Ok(()) } else { Err(invocation) }
    })
    .await;
}

/// Waits for `count` ledger lines with `prefix` and returns them without it.
pub async fn lines(program: &Program, prefix: &str, count: usize) -> Vec<String> {
    wait::until(&format!("there are {count} lines about {prefix}"), || async {
        let lines = ledger::read(&program.ledger(), prefix);
        if lines.len() >= count { Ok(lines) } else { Err(lines) }
    })
    .await
}

/// Returns the nonzero series of a metric by labels.
pub async fn counted(admin: &Http, name: &str) -> BTreeMap<String, f64> {
    let page = admin.get("/metrics").expect().await.text();
    let series = page.lines().filter_map(|line| {
        let (labels, value) = line.strip_prefix(name)?.rsplit_once(' ')?;
        (labels.is_empty() || labels.starts_with('{')).then(|| (labels.to_owned(), value.parse().unwrap()))
    });
    let series: BTreeMap<String, f64> = series.collect();
    assert!(!series.is_empty(), "{name} is not in {page}");
    series.into_iter().filter(|(_, value)| *value != 0.0).collect()
}
