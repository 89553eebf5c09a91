//! Connections whose other end is silent.

use std::{sync::atomic::Ordering, time::Duration};

use abide_peer::{PeerSettings, RequestError};
use bytes::Bytes;

use crate::steady_clock::ignore_pauses;
use crate::support::{Network, SOON, identity, start_with, until};

#[tokio::test]
async fn silent_peer_is_disconnected() {
    ignore_pauses();
    let start = |node| start_with(identity(node, 1), PeerSettings::default(), "127.0.0.1:0".parse().unwrap());
    let one = start(1);
    let two = start(2);
    let to_two = Network::before(two.addr).await;
    let to_one = Network::before(one.addr).await;
    one.join(&[(2, to_two.addr)]).await;
    two.join(&[(1, to_one.addr)]).await;
    // Busy and idle connections alike.
    for _ in 0..10 {
        one.peers.send(2, Bytes::from_static(b"x")).unwrap();
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let peers = one.peers.clone();
    let asks = tokio::spawn(async move { peers.request(2, Bytes::from_static(b"never"), SOON).await });
    until(|| !two.seen.callers.lock().unwrap().is_empty(), || "not asked".to_owned()).await;
    to_two.silence(true);
    to_one.silence(true);
    until(|| one.links().len() == 2 && two.links().len() == 2, || format!("{:?}", one.links())).await;
    // The accepting end gave up too: the handler was dropped with the connection.
    until(|| two.seen.given_up.load(Ordering::Relaxed) == 1, || "the handler still waits".to_owned()).await;
    assert!(matches!(asks.await.unwrap(), Err(RequestError::Unknown(_))));
    to_two.silence(false);
    to_one.silence(false);
    one.until_connected(2).await;
    two.until_connected(1).await;
    assert_eq!(one.links(), [(2, true), (2, false), (2, true)]);
}
