//! The archives of `be1b82d6`. Only the cluster is new, and the others have the content of [`super::level_14`].

use e2e::http::call_once;
use e2e::netns::{self, Network, Place};
use e2e::{Process, Program, wait};

use super::level_13::check_desk;
use super::level_14::{
    check_chat_folder, check_flows, check_missing_key, check_replay, check_restored_backups, check_restored_bank,
    check_restored_cut, check_restored_moments, check_timers,
};
use super::{RELEASES, is_before_20_december_2036, unpack, wait_for_newest_level};
use crate::app;

pub(super) const RELEASE: &str = RELEASES[8];
/// The stored peer ports of the nodes `n0` to `n2`.
const PEER_PORTS: [u16; 3] = [18652, 18655, 18658];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chat_of_be1b82d6_upgraded_keeps_its_compressed_values() {
    check_chat_folder(RELEASE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn desk_of_be1b82d6_upgraded_keeps_its_owners_erasures_and_unique_values() {
    check_desk("be1b82d6-desk").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flows_of_be1b82d6_upgraded_continue() {
    check_flows(RELEASE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn named_timers_of_be1b82d6_upgraded_fire_unless_replaced() {
    check_timers(RELEASE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_of_be1b82d6_restored_keep_their_content() {
    check_restored_backups(RELEASE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_of_be1b82d6_restored_into_more_partitions_keeps_its_content() {
    check_restored_bank(RELEASE, "--partitions 16").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_of_be1b82d6_restored_to_a_moment_repeats_the_later_erasure() {
    check_restored_moments(RELEASE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_of_be1b82d6_restored_without_its_log_has_the_last_cut() {
    check_restored_cut(RELEASE).await;
}

#[test]
fn backup_of_be1b82d6_without_its_key_is_refused() {
    check_missing_key(RELEASE);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_of_be1b82d6_replayed_reproduce_their_hashes_and_history() {
    check_replay(RELEASE).await;
}

fn start_member(archive: &Program, node: usize) -> Process {
    let folder = archive.path(&format!("data/n{node}")).display().to_string();
    let peer = format!("127.0.0.1:{}", PEER_PORTS[node]);
    Program::new(app("trouble")).env("ABIDE_DATA", folder).env("ABIDE_PEER", peer).start()
}

/// Starts all nodes at once, because a node prints its addresses only once it has a quorum.
fn start_members(archive: &Program) -> [Process; 3] {
    std::thread::scope(|scope| {
        let starts = [0, 1, 2].map(|node| scope.spawn(move || start_member(archive, node)));
        starts.map(|start| start.join().unwrap())
    })
}

/// The nodes connect to their stored addresses, so the test runs in a network namespace with its own loopback.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_of_be1b82d6_killed_in_a_handover_finishes_its_flows() {
    let test = "released_folders::level_15::cluster_of_be1b82d6_killed_in_a_handover_finishes_its_flows";
    if netns::enter(test) != Place::Inside {
        return;
    }
    let _network = Network::new(0);
    let archive = unpack("be1b82d6-cluster", app("trouble"));
    let nodes = start_members(&archive);
    for node in &nodes {
        wait::until("the node is ready", || async {
            let response = node.admin.get("/ready").expect().await;
            if response.status == 200 { Ok(()) } else { Err(response.text()) }
        })
        .await;
    }
    wait_for_newest_level(&nodes[0]).await;

    let ingresses = nodes.each_ref().map(|node| node.ingress.clone());
    if is_before_20_december_2036() {
        for number in 0..40 {
            // A new invocation would return "paid 99".
            let receipt: String = call_once(&ingresses, "/Checkout/pay", 99, &format!("pay{number}")).await;
            assert_eq!(receipt, format!("paid {number}"));
        }
    }
    for number in 0..16 {
        let items: u64 = call_once(&ingresses, &format!("/Order/o{number}/add"), "rug", "rug").await;
        assert_eq!(items, 2, "o{number}");
    }
}
