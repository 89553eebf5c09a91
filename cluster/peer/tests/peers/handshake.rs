//! Accepted and refused handshakes.

use std::time::Duration;

use abide_peer::{NotSent, PeerIdentity, PeerSettings, ProtocolRange, Refusal, RequestError, SendError, Timing};
use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::{SOON, identity, pair, patient, start, start_with, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_peer_is_reconnected() {
    // The backoff alone would take at least half a minute.
    let minute = Duration::from_secs(60);
    let timing = Timing { backoff_min: minute, backoff_max: minute, ..patient().timing };
    let settings = PeerSettings { timing, ..patient() };
    let one = start_with(identity(1, 1), settings, "127.0.0.1:0".parse().unwrap());
    let two = start(identity(2, 1));
    one.join(&[(2, two.addr)]).await;
    two.join(&[(1, one.addr)]).await;
    one.peers.send(2, Bytes::from_static(b"first")).unwrap();
    two.until_frames(1).await;
    let addr = two.addr;
    two.peers.stop().await;
    until(|| one.links().len() == 2, || format!("{:?}", one.links())).await;
    assert_eq!(one.peers.send(2, Bytes::new()), Err(SendError::NotConnected));
    let two = start_with(identity(2, 2), patient(), addr);
    two.join(&[(1, one.addr)]).await;
    // The incoming connection ends the backoff.
    one.until_connected(2).await;
    assert_eq!(one.status(2).boot_id, Some(2));
    one.peers.send(2, Bytes::from_static(b"second")).unwrap();
    two.peers.send(1, Bytes::from_static(b"third")).unwrap();
    two.until_frames(1).await;
    one.until_frames(1).await;
    assert_eq!(one.links(), [(2, true), (2, false), (2, true)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frames_from_older_boot_are_dropped() {
    let (one, old) = pair().await;
    old.peers.send(1, Bytes::from_static(b"old")).unwrap();
    one.until_frames(1).await;
    // The older process lives on, as after a fault that cut it off for a while.
    let new = start(identity(2, 2));
    new.join(&[(1, one.addr)]).await;
    until(|| old.links().contains(&(1, false)), || format!("{:?}", old.links())).await;
    // The connection to the older process ended too: it is not taken for the newer one.
    until(|| one.links().contains(&(2, false)), || format!("{:?}", one.links())).await;
    for _ in 0..100 {
        let _ = old.peers.send(1, Bytes::from_static(b"old"));
        new.peers.send(1, Bytes::from_static(b"new")).unwrap();
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    one.until_frames(101).await;
    old.until_refused(1, &Refusal::OldBoot.to_string()).await;
    assert!(one.frames()[1..].iter().all(|(from, frame)| *from == 2 && &**frame == b"new"));
    let asked = old.peers.request(1, Bytes::new(), SOON).await.unwrap_err();
    assert!(matches!(asked, RequestError::NotSent(_)), "{asked}");
    one.until_refused(2, &Refusal::OldBoot.to_string()).await;
    one.join(&[(2, new.addr)]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_nodes_are_refused_with_reason() {
    let one = start(identity(1, 1));
    let refused = async |identity: PeerIdentity, refusal: Refusal| {
        let other = start(identity);
        other.aim(&[(1, one.addr)]);
        other.until_refused(1, &refusal.to_string()).await;
        let asked = other.peers.request_addr(&one.addr.to_string(), Bytes::new(), SOON).await;
        assert_eq!(asked, Err(RequestError::NotSent(NotSent::Refused(refusal))));
        assert!(other.links().is_empty());
        other.peers.stop().await;
    };
    refused(PeerIdentity { cluster_id: Some("c2".to_owned()), ..identity(2, 1) }, Refusal::OtherCluster).await;
    let protocol = ProtocolRange { min: 3, max: 4 };
    refused(PeerIdentity { protocol, ..identity(2, 1) }, Refusal::NoCommonProtocol).await;
    let protocol = ProtocolRange { min: 1, max: 1 };
    refused(PeerIdentity { protocol, build: "0.1.15".to_owned(), ..identity(2, 1) }, Refusal::NoCommonProtocol).await;
    one.peers.ban(3);
    refused(identity(3, 1), Refusal::Banned).await;
    assert!(one.seen.callers.lock().unwrap().is_empty());

    // Addresses that lead elsewhere: to another node, and back to the node itself.
    let two = start(identity(2, 1));
    two.aim(&[(1, one.addr), (4, one.addr), (5, two.addr)]);
    two.until_refused(4, &Refusal::WrongNode.to_string()).await;
    two.until_refused(5, &Refusal::Ourselves.to_string()).await;
    two.until_connected(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ban_closes_open_connections() {
    let (one, two) = pair().await;
    one.peers.ban(2);
    until(|| two.links().contains(&(1, false)), || format!("{:?}", two.links())).await;
    until(|| one.links().contains(&(2, false)), || format!("{:?}", one.links())).await;
    two.until_refused(1, &Refusal::Banned.to_string()).await;
    one.until_refused(2, &Refusal::Banned.to_string()).await;
    // Only the removed node is notified of the ban.
    until(|| !two.seen.banned_by.lock().unwrap().is_empty(), || "no ban was reported".to_owned()).await;
    assert_eq!(*two.seen.banned_by.lock().unwrap(), [1].into());
    assert!(one.seen.banned_by.lock().unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusal_is_reported_to_both_sides() {
    let empty = start(PeerIdentity { cluster_id: None, node: None, ..identity(1, 1) });
    let other = start(PeerIdentity { cluster_id: Some("c2".to_owned()), ..identity(1, 1) });
    let member = start(PeerIdentity { address: Some("a:1".to_owned()), ..identity(2, 1) });
    member.aim(&[(1, empty.addr)]);
    member.until_refused(1, &Refusal::NotJoined.to_string()).await;
    let said = |refusal| (Some("c1".to_owned()), Some("a:1".to_owned()), Some(1), refusal);
    assert_eq!(*empty.seen.refused.lock().unwrap(), [said(Refusal::NotJoined)].into());
    member.aim(&[(1, other.addr)]);
    member.until_refused(1, &Refusal::OtherCluster.to_string()).await;
    assert_eq!(*other.seen.refused.lock().unwrap(), [said(Refusal::OtherCluster)].into());
    let unreached = || member.seen.unreached.lock().unwrap().clone();
    until(|| unreached().len() == 2, || format!("{:?}", unreached())).await;
    assert_eq!(unreached(), [(1, Some(Refusal::NotJoined)), (1, Some(Refusal::OtherCluster))].into());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joining_node_sends_requests_then_becomes_member() {
    let one = start(identity(1, 1));
    let two = start(PeerIdentity { cluster_id: None, node: None, ..identity(2, 1) });
    one.aim(&[(2, two.addr)]);
    two.aim(&[(1, one.addr), (2, two.addr)]);
    let asked = two.peers.request_addr(&one.addr.to_string(), Bytes::from_static(b"join"), SOON).await;
    assert_eq!(asked.as_deref(), Ok(&b"join"[..]));
    let caller = one.seen.callers.lock().unwrap()[0].clone();
    assert_eq!((caller.node, caller.member, caller.remote.ip()), (None, false, two.addr.ip()));
    one.until_refused(2, &Refusal::NotJoined.to_string()).await;
    assert!(one.links().is_empty() && two.links().is_empty());

    two.peers.set_cluster("c1".to_owned());
    two.peers.set_node(2);
    two.until_connected(1).await;
    one.until_connected(2).await;
    one.peers.send(2, Bytes::from_static(b"welcome")).unwrap();
    two.until_frames(1).await;
    two.request(1, b"member").await.unwrap();
    let caller = one.seen.callers.lock().unwrap()[1].clone();
    assert_eq!((caller.node, caller.member, &*caller.build), (Some(2), true, "test"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connection_without_handshake_is_closed() {
    let one = start(identity(1, 1));
    let mut silent = tokio::net::TcpStream::connect(one.addr).await.unwrap();
    let mut heard = Vec::new();
    let _ = tokio::time::timeout(SOON, silent.read_to_end(&mut heard)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn malformed_input_leaves_node_serving() {
    let (one, two) = pair().await;
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let endless_frame = [&preface[..], &[0xff; 64]].concat();
    for nonsense in
        [&b"GET / HTTP/1.1\r\nhost: x\r\n\r\n"[..], &[0x16, 3, 1, 0, 5, 1, 2, 3], &[0; 4_096], &endless_frame]
    {
        let mut stranger = tokio::net::TcpStream::connect(one.addr).await.unwrap();
        stranger.write_all(nonsense).await.unwrap();
        let mut heard = Vec::new();
        let _ = tokio::time::timeout(SOON, stranger.read_to_end(&mut heard)).await.unwrap();
    }
    // A handshake that is too large to be read.
    let large = start(PeerIdentity { build: "x".repeat(1 << 20), ..identity(3, 1) });
    large.aim(&[(1, one.addr)]);
    large.until_refused(1, "too large").await;
    let asked = large.peers.request_addr(&one.addr.to_string(), Bytes::new(), SOON).await;
    assert!(matches!(asked, Err(RequestError::NotSent(_))), "{asked:?}");
    assert!(one.seen.callers.lock().unwrap().is_empty());
    two.request(1, b"x").await.unwrap();
    assert_eq!(two.links(), [(1, true)]);
}
