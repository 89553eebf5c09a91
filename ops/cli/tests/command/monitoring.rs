//! The shipped rules and dashboards.

use crate::fake::FakeServer;

#[test]
fn rules_link_to_the_given_address_without_a_request() {
    let fake = FakeServer::start(&[]);
    let ran = fake.run(&["monitoring", "rules"]);
    let links: Vec<_> = ran.out.lines().filter(|line| line.contains("runbook_url: http://127.0.0.1:")).collect();
    assert_eq!(links.len(), ran.out.matches("- alert: ").count());
    assert!(links.len() > 30 && links.iter().all(|link| !link.contains(":9070/")), "{ran:?}");
    assert!(fake.requests().is_empty());
}

#[test]
fn each_dashboard_is_its_own_document() {
    let fake = FakeServer::start(&[]);
    for name in ["overview", "services", "cluster", "storage"] {
        let dashboard = fake.run(&["monitoring", "dashboard", name]).json();
        assert!(dashboard["uid"].as_str().unwrap().ends_with(name), "{}", dashboard["uid"]);
    }
}
