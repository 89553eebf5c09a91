//! Peers that must authenticate, with the local key or with certificates.

use std::path::Path;

use abide_peer::{
    NodeId, NotSent, PeerAdmission, PeerIdentity, PeerSettings, ProtocolRange, Refusal, RequestError, TlsMode,
};
use bytes::Bytes;

use crate::{
    support::{Node, SOON, identity, patient, start, start_with, until},
    with_tls::{issue, local, settings},
};

const REFUSED: Result<Bytes, RequestError> = Err(RequestError::NotSent(NotSent::Refused(Refusal::Unauthenticated)));

/// Starts a node of the user whose files are in `home`.
fn start_as(home: &Path, identity: PeerIdentity, admission: PeerAdmission) -> Node {
    start_with(identity, PeerSettings { admission, local_key: Some(home.join("key")), ..patient() }, local())
}

fn joiner() -> PeerIdentity {
    PeerIdentity { cluster_id: None, node: None, ..identity(0, 1) }
}

fn of_previous_release(node: NodeId) -> PeerIdentity {
    PeerIdentity { protocol: ProtocolRange { min: 1, max: 1 }, build: "0.1.16".to_owned(), ..identity(node, 1) }
}

async fn ask(from: &Node, to: &Node) -> Result<Bytes, RequestError> {
    from.peers.request_addr(&to.addr.to_string(), Bytes::from_static(b"join"), SOON).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peer_without_the_local_key_is_refused_in_both_directions() {
    let (ours, theirs) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let member = start_as(ours.path(), identity(1, 1), PeerAdmission::Authenticated);
    member.peers.check_credential().unwrap();
    for stranger in [
        start(joiner()),
        start(identity(2, 1)),
        start(of_previous_release(2)),
        start_as(theirs.path(), joiner(), PeerAdmission::Authenticated),
        start_as(theirs.path(), identity(2, 1), PeerAdmission::Anyone),
    ] {
        assert_eq!(ask(&stranger, &member).await, REFUSED);
        assert_eq!(ask(&member, &stranger).await, REFUSED);
    }
    assert!(member.seen.asked.lock().unwrap().is_empty());

    let second = start_as(ours.path(), joiner(), PeerAdmission::Authenticated);
    assert_eq!(ask(&second, &member).await.unwrap(), "join");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_demand_for_credentials_keeps_only_members_with_the_key() {
    let home = tempfile::tempdir().unwrap();
    let first = start_as(home.path(), identity(1, 1), PeerAdmission::Anyone);
    let second = start_as(home.path(), identity(2, 1), PeerAdmission::Anyone);
    let stranger = start(identity(3, 1));
    first.join(&[(2, second.addr), (3, stranger.addr)]).await;
    second.join(&[(1, first.addr)]).await;
    stranger.join(&[(1, first.addr)]).await;
    assert!(!home.path().join("key").exists(), "an open cluster needs no key");

    first.peers.set_admission(PeerAdmission::Authenticated);
    for (node, other) in [(&first, 2), (&second, 1)] {
        let is_encrypted = || node.status(other).connected && node.status(other).encrypted;
        until(is_encrypted, || format!("{:?}", node.peers.status())).await;
    }
    first.until_refused(3, "authenticate").await;
    stranger.until_refused(1, "authenticate").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn previous_release_needs_no_credential_until_the_upgrade_ends() {
    let home = tempfile::tempdir().unwrap();
    let upgraded = start_as(home.path(), identity(1, 1), PeerAdmission::PreviousRelease);
    let old = start(of_previous_release(2));
    upgraded.join(&[(2, old.addr)]).await;
    old.join(&[(1, upgraded.addr)]).await;
    assert_eq!(ask(&start(joiner()), &upgraded).await, REFUSED);

    upgraded.peers.set_admission(PeerAdmission::Authenticated);
    upgraded.until_refused(2, "authenticate").await;
    old.until_refused(1, "authenticate").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_switch_to_certificates_stay_authenticated() {
    let home = tempfile::tempdir().unwrap();
    let allow =
        PeerSettings { admission: PeerAdmission::Authenticated, ..settings(TlsMode::Allow, &issue(home.path(), None)) };
    let with_key = start_as(home.path(), identity(1, 1), PeerAdmission::Authenticated);
    let with_both =
        start_with(identity(2, 1), PeerSettings { local_key: Some(home.path().join("key")), ..allow.clone() }, local());
    let with_certificate = start_with(identity(3, 1), allow, local());
    for other in [&with_key, &with_certificate] {
        assert!(ask(other, &with_both).await.is_ok() && ask(&with_both, other).await.is_ok());
    }
    assert_eq!(ask(&start(joiner()), &with_certificate).await, REFUSED);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plain_peer_of_an_undecided_node_waits_for_the_decision() {
    let home = tempfile::tempdir().unwrap();
    let starting = start_as(home.path(), identity(1, 1), PeerAdmission::Undecided);
    let other = start(identity(2, 1));
    assert!(matches!(ask(&other, &starting).await, Err(RequestError::NotSent(NotSent::Connect(_)))));

    starting.peers.set_admission(PeerAdmission::Anyone);
    assert!(ask(&other, &starting).await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unauthenticated_node_cannot_report_a_removal() {
    let home = tempfile::tempdir().unwrap();
    let member = start_as(home.path(), identity(1, 1), PeerAdmission::Authenticated);
    let stranger = start(identity(2, 1));
    stranger.peers.ban(1);
    member.aim(&[(2, stranger.addr)]);
    member.until_refused(2, "authenticate").await;
    assert!(member.seen.banned_by.lock().unwrap().is_empty());
}
