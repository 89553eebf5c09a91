//! Watches whose requests have different headers.

use abide_model::codec::LEVEL_12;

use super::*;

/// Has no `authorize`, so it serves clients below level 13.
#[object]
struct Tally {
    total: u64,
    #[serde(skip)]
    reads: Arc<AtomicU32>,
}

#[handlers]
impl Tally {
    fn add(&mut self, _cx: &mut Turn, amount: u64) {
        self.total += amount;
    }

    fn total(&self, _cx: &Read) -> u64 {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.total
    }
}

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

/// An older leader would not report the headers that the handler reads.
#[tokio::test]
async fn watches_below_level_13_share_only_with_equal_headers() {
    let reads = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&reads);
    let registry = Registry::builder().bind_prepared::<Tally>(move |tally| tally.reads = Arc::clone(&counted));
    let node = Headless::founded_at(registry.build(), LEVEL_12.into()).await;
    let config = config::Config::default();
    let ingress = TestIngress::serve(node, Arc::default(), &config, settings(), Duration::from_secs(60));
    let site = Site { ingress, reads, admin: String::new() };

    let different = watch_behind_balancer(&site, "/Tally/a/total", &["de"; 10]).await;
    let mut equal = Vec::new();
    for _ in 0..10 {
        let mut watch = site.watch("/Tally/b/total", &[("accept-language", "de")]).await;
        watch.data().await;
        equal.push(watch);
    }
    for (key, mut watches, is_shared) in [("b", equal, true), ("a", different, false)] {
        site.reads.store(0, Ordering::Relaxed);
        let reply = site.ingress.request_as("", &format!("POST /Tally/{key}/add"), "1").await;
        assert_eq!(reply.status, 200, "{reply:?}");
        assert_eq!(results(&mut watches).await, vec![json!(1); 10]);
        let evaluations = site.reads.load(Ordering::Relaxed);
        assert_eq!(evaluations < 10, is_shared, "{evaluations} evaluations of `{key}`");
    }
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
