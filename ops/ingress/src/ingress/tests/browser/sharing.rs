//! Watches whose requests have different headers.

use super::*;

/// Opens a watch for each language, each with a balancer's trace header of its own.
async fn watch_behind_balancer(site: &Site, path: &str, languages: &[&str]) -> Vec<EventReader> {
    let mut watches = Vec::new();
    for (number, language) in languages.iter().enumerate() {
        let trace = format!("Root=1-{number}");
        let mut watch = site.watch(path, &[("x-amzn-trace-id", trace.as_str()), ("accept-language", *language)]).await;
        watch.data().await;
        watches.push(watch);
    }
    watches
}

async fn results(watches: &mut [EventReader]) -> Vec<Json> {
    futures_util::future::join_all(watches.iter_mut().map(|watch| watch.data())).await
}

#[tokio::test]
async fn watches_with_unread_headers_share_one_evaluation() {
    let site = Site::open().await;
    let mut watches = watch_behind_balancer(&site, "/Board/a/count", &["de", "en"].repeat(10)).await;
    site.reads.store(0, Ordering::Relaxed);
    site.change("a/add", r#""first""#).await;
    assert_eq!(results(&mut watches).await, vec![json!(1); 20]);
    // The report of the change may arrive after an evaluation has started.
    assert!((1..=2).contains(&site.reads.load(Ordering::Relaxed)));
}

#[tokio::test]
async fn watches_after_a_header_is_read_regroup_by_that_header_only() {
    let site = Site::open().await;
    let languages = ["de", "en"].repeat(10);
    let mut watches = watch_behind_balancer(&site, "/Board/a/greeting", &languages).await;
    for count in 1..=2 {
        site.reads.store(0, Ordering::Relaxed);
        site.change("a/add", r#""note""#).await;
        let expected: Vec<_> = languages.iter().map(|language| json!(format!("{language} {count}"))).collect();
        assert_eq!(results(&mut watches).await, expected);
    }
    assert!((2..=4).contains(&site.reads.load(Ordering::Relaxed)));
}

#[tokio::test]
async fn watched_handler_that_reads_all_headers_sees_only_its_own() {
    let site = Site::open().await;
    let mut watches = Vec::new();
    for cookie in ["user=ann", "user=bob"] {
        let mut watch = site.watch("/Board/a/seen", &[("cookie", cookie)]).await;
        let seen = watch.data().await.to_string();
        assert!(seen.contains(cookie) && seen.matches("user=").count() == 1, "{seen}");
        assert!(!seen.contains("x-abide-compared"), "{seen}");
        watches.push(watch);
    }
}

#[tokio::test]
async fn panic_over_a_missing_header_reaches_only_that_watch() {
    let site = Site::open().await;
    let list = json!([{ "id": "1", "watch": "/Board/a/tenant" }]);
    let mut lacking = site.subscribe(&[], list.clone()).await;
    let mut complete = site.subscribe(&[("x-tenant", "acme")], list).await;
    let (failure, value) = tokio::join!(lacking.next(), complete.data());
    assert_eq!(failure.unwrap().name, "failure");
    assert_eq!(value["value"], "acme");
}
