//! The limits on the memory of watches.

use abide_engine::engine::QueryCaller;
use abide_engine::request::InvokeRequest;
use abide_model::index::IndexQuery;

use super::*;

#[tokio::test]
async fn stalled_response_holds_a_window_of_results_and_later_gets_all() {
    let config = config::Ingress::default();
    let site = Site::start(IngressSettings::new(&config, config.addr, limit(1_000)), &config::Config::default()).await;
    let list = (0..100).map(|id| json!({ "id": id.to_string(), "watch": format!("/Board/{id}/count") })).collect();
    let mut events = site.subscribe(&[], list).await;
    let begun = std::time::Instant::now();
    events.data().await;
    // Each second of reading opens the window again.
    let windows = 1 + usize::try_from(begun.elapsed().as_secs()).unwrap();
    let received = 1 + events.buffer.matches("event: value").count();
    // A turn follows the reads that its object has already received.
    for key in 0..100 {
        site.change(&format!("{key}/trim"), "0").await;
    }
    assert!(site.reads.load(Ordering::Relaxed) as usize <= received + 32 * windows);
    events.by_id(99).await;
}

#[tokio::test]
async fn slow_subscribers_after_an_eviction_get_the_current_result() {
    let site = Site::open().await;
    let engine = &site.ingress.node.engine;
    let watch = |key: &str| {
        let request = InvokeRequest {
            service: "Board".into(),
            key: Some(key.into()),
            handler: "poster".into(),
            ..InvokeRequest::default()
        };
        engine.watch(request).unwrap()
    };
    let query = async || engine.indexes().watch(IndexQuery::new("Chore", "mine"), QueryCaller::Trusted).await.unwrap();
    let owner = "o".repeat(250);
    for key in 0..8 {
        site.assign(&key.to_string(), &owner, 1).await;
    }
    let [mut quick, mut slow] = [watch("a"), watch("a")];
    let [mut quick_query, mut slow_query] = [query().await, query().await];
    quick_query.next().await.unwrap();
    slow_query.next().await.unwrap();
    site.assign("0", &owner, 2).await;
    let page = quick_query.next().await.unwrap();
    let poster = quick.next().await.unwrap();

    let mut others: Vec<_> = (0..68).map(|key| watch(&key.to_string())).collect();
    for other in &mut others {
        other.next().await.unwrap();
    }
    let reads = site.reads.load(Ordering::Relaxed);
    assert!(slow.next().await.unwrap().eq(&poster));
    assert_eq!(site.reads.load(Ordering::Relaxed), reads + 1);
    assert_eq!(slow_query.next().await.unwrap(), page);
}

#[tokio::test]
async fn large_event_counts_until_it_is_read_and_ends_a_response_without_room() {
    let site = Site::open().await;
    let note = json!("x".repeat(100_000));
    site.change("a/add", &note.to_string()).await;
    let unsent = &site.ingress.service.0.unsent_events;
    let free = unsent.free();
    let mut stalled = site.watch("/Board/a/at?argument=0", &[]).await;
    stalled.body.frame().await.unwrap().unwrap();
    assert!(unsent.free() < free - 100_000);
    drop(stalled);

    let mut others = unsent.reservation([127, 0, 0, 2].into());
    assert!(others.grow(free));
    assert!(site.watch("/Board/a/at?argument=0", &[]).await.next().await.is_none());
    assert_eq!(site.watch("/Board/a/count", &[]).await.data().await, 1);
    drop(others);
    assert_eq!(site.watch("/Board/a/at?argument=0", &[]).await.data().await, note);
}

#[tokio::test]
async fn large_argument_is_refused_only_in_a_list_of_subscriptions() {
    let site = Site::open().await;
    let watch = |id, bytes: usize| json!({ "id": id, "watch": "/Board/a/at", "argument": "x".repeat(bytes - 2) });
    let opened = site.subscribe(&[], json!([watch("fits", 8_192), watch("large", 8_193)])).await.by_id(2).await;
    assert_eq!(opened["fits"].data["error"]["code"], 400);
    assert_eq!(opened["large"].data["status"], 413);
    let mut single = site.watch(&format!("/Board/a/at?argument=%22{}%22", "x".repeat(8_191)), &[]).await;
    assert_eq!(single.data().await["code"], 400);
}
