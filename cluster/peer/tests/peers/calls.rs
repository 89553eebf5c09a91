//! Requests and answers.

use std::{collections::HashSet, net::SocketAddr, sync::atomic::Ordering, time::Duration};

use abide_peer::{Bound, Declined, NotSent, PeerLimits, PeerSettings, RequestClass, RequestError, Timing};
use bytes::Bytes;
use futures_util::FutureExt as _;

use crate::support::{Network, SOON, identity, pair, patient, refusing_address, start, start_with, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_requests_get_own_responses() {
    let (one, two) = pair().await;
    let asks = (0..1_000_u32).map(|number| {
        let peers = one.peers.clone();
        tokio::spawn(async move {
            let request = Bytes::copy_from_slice(&number.to_be_bytes());
            assert_eq!(peers.request(2, request.clone(), SOON).await, Ok(request));
        })
    });
    for ask in asks.collect::<Vec<_>>() {
        ask.await.unwrap();
    }
    let declined = Declined { code: 7, message: "not now".to_owned() };
    assert_eq!(one.request(2, b"decline").await, Err(RequestError::Declined(declined)));
    let large = Bytes::from(vec![3; 32 << 20]);
    assert_eq!(one.peers.request(2, large.clone(), SOON).await, Ok(large));
    let by_addr = one.peers.request_addr(&two.addr.to_string(), Bytes::from_static(b"x"), SOON).await;
    assert_eq!(by_addr.as_deref(), Ok(&b"x"[..]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_distinguish_unsent_from_unknown() {
    let limits = PeerLimits { frame_bytes: 1 << 20, asks_in_flight: 1, ..PeerLimits::default() };
    let settings = PeerSettings { limits, ..patient() };
    let local = "127.0.0.1:0".parse::<SocketAddr>().unwrap();
    let one = start_with(identity(1, 1), settings.clone(), local);
    let two = start_with(identity(2, 1), settings, local);
    let not_sent = |reason| Err(RequestError::NotSent(reason));
    assert_eq!(one.request(2, b"x").await, not_sent(NotSent::NotAPeer));
    let (nobody, _socket) = refusing_address();
    one.aim(&[(2, nobody)]);
    assert_eq!(one.request(2, b"x").await, not_sent(NotSent::NotConnected));
    let by_addr = one.peers.request_addr(&nobody.to_string(), Bytes::new(), SOON).await;
    assert!(matches!(by_addr, Err(RequestError::NotSent(NotSent::Connect(_)))), "{by_addr:?}");
    one.join(&[(2, two.addr)]).await;
    let large = Bytes::from(vec![0; (1 << 20) + 1]);
    assert_eq!(one.peers.request(2, large, SOON).await, not_sent(NotSent::TooLarge(1 << 20)));
    assert!(two.seen.asked.lock().unwrap().is_empty());

    let unknown = |result| match result {
        Err(RequestError::Unknown(reason)) => reason,
        other => panic!("{other:?}"),
    };
    assert!(unknown(one.request(2, b"large").await).contains("too large"));
    // The first poll sends the request. It cannot time out before the next poll, so it reaches its handler.
    let mut late = Box::pin(one.peers.request(2, Bytes::from_static(b"never"), Duration::from_millis(50)));
    assert!(late.as_mut().now_or_never().is_none());
    until(|| two.seen.callers.lock().unwrap().len() == 2, || "not handled".to_owned()).await;
    assert!(unknown(late.await).contains("within 50 ms"));
    until(|| two.seen.given_up.load(Ordering::Relaxed) == 1, || "the handler still waits".to_owned()).await;
    let peers = one.peers.clone();
    let waits = tokio::spawn(async move { peers.request(2, Bytes::from_static(b"never"), SOON).await });
    let handled = || two.seen.callers.lock().unwrap().len() == 3;
    until(handled, || "not handled".to_owned()).await;
    assert_eq!(one.request(2, b"x").await, not_sent(NotSent::Full));
    assert_eq!(one.peers.full(), [(2, Bound::Requests(RequestClass::Immediate))]);
    two.peers.stop().await;
    unknown(waits.await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_reported_unsent_is_never_handled() {
    let timing = Timing { backoff_max: Duration::from_millis(50), ..patient().timing };
    let settings = PeerSettings { timing, ..patient() };
    let one = start_with(identity(1, 1), settings, "127.0.0.1:0".parse().unwrap());
    let two = start(identity(2, 1));
    let network = Network::before(two.addr).await;
    one.join(&[(2, network.addr)]).await;
    let mut not_sent = HashSet::new();
    let mut unknown = 0;
    let mut answered = 0;
    for round in 0..20_u32 {
        one.until_connected(2).await;
        let asks = (0..200_u32).map(|number| {
            let peers = one.peers.clone();
            let request = Bytes::from(format!("{round} {number}"));
            tokio::spawn(async move { (request.clone(), peers.request(2, request, SOON).await) })
        });
        let before = two.seen.asked.lock().unwrap().len();
        let asks: Vec<_> = asks.collect();
        // Cut at another stage each time, from none handled to nearly all.
        let handled = || two.seen.asked.lock().unwrap().len() - before >= round as usize * 10;
        until(|| handled() || asks.iter().all(|ask| ask.is_finished()), || "not handled".to_owned()).await;
        network.cut();
        for ask in asks {
            match ask.await.unwrap() {
                (_, Ok(_)) => answered += 1,
                (request, Err(RequestError::NotSent(_))) => drop(not_sent.insert(request)),
                (_, Err(RequestError::Unknown(_))) => unknown += 1,
                (_, Err(declined)) => panic!("{declined}"),
            }
        }
    }
    // Let the requests in flight arrive.
    tokio::time::sleep(Duration::from_millis(200)).await;
    let wrong = not_sent.intersection(&two.seen.asked.lock().unwrap()).count();
    assert_eq!(wrong, 0, "{answered} answered, {unknown} unknown, {} not sent", not_sent.len());
    assert!(answered > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_requests_block_no_others_and_cancel_promptly() {
    const WAITING: usize = 10_000;
    let (one, two) = pair().await;
    let waits: Vec<_> = (0..WAITING)
        .map(|_| {
            let peers = one.peers.clone();
            tokio::spawn(
                async move { peers.wait(2, Bytes::from_static(b"never"), RequestClass::Long, SOON * 100).await },
            )
        })
        .collect();
    let handled = || two.seen.callers.lock().unwrap().len();
    until(|| handled() == WAITING, || format!("{} handled", handled())).await;
    for class in [RequestClass::Immediate, RequestClass::Work, RequestClass::Long] {
        one.peers.wait(2, Bytes::from_static(b"x"), class, SOON).await.unwrap();
    }
    let (leaving, staying) = waits.split_at(WAITING - 10);
    leaving.iter().for_each(|wait| wait.abort());
    let given_up = || two.seen.given_up.load(Ordering::Relaxed);
    until(|| given_up() == leaving.len(), || format!("{} left", given_up())).await;
    assert!(!staying.iter().any(|wait| wait.is_finished()));
    one.aim(&[]);
    until(|| staying.iter().all(|wait| wait.is_finished()), || "they still wait".to_owned()).await;
}
