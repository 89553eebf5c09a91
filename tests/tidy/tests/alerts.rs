//! Checks the alerts against the problems that a node exports. An alert with a misspelled label would never fire.

use crate::repository::{read, texts};

#[test]
fn alerts_select_only_details_that_a_node_sets() {
    let folders = ["ops/admin/src", "cluster/engine/src/engine/now"];
    let sources: Vec<_> = folders.into_iter().flat_map(|folder| texts(folder, ".rs")).collect();
    let rules = read("ops/prometheus/rules.yaml");
    let selectors = rules.split("detail=").skip(1).map(|rest| rest.split('"').nth(1).unwrap());
    let details: Vec<_> = selectors.flat_map(|it| it.split('|')).filter(|detail| !detail.is_empty()).collect();
    assert!(details.len() > 20, "{details:?}");
    for detail in details {
        let literal = format!("\"{detail}\"");
        let sets = |text: &str| text.split("#[cfg(test)]\nmod tests {").next().unwrap().contains(&literal);
        assert!(sources.iter().any(|(path, text)| !path.contains("tests") && sets(text)), "{detail}");
    }
}
