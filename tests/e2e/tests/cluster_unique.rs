//! 100 clients claim one unique value on three nodes while a leader is killed. `E2E_KILLS` sets the number of rounds.

use std::time::Duration;

use e2e::http::{call_once, outcome_once};
use e2e::random::Random;
use e2e::{Cluster, Http, wait};
use futures_util::future::join_all;

use crate::app;

const CLIENTS: usize = 100;
/// The longest time between the start of the claims and the kill, in ms.
const KILL_DELAY_MS_MAX: u64 = 60;

fn path(nickname: &str, client: usize, handler: &str) -> String {
    format!("/Player/{nickname}-{client}/{handler}")
}

/// Returns whether the client got the nickname.
async fn claim(mut nodes: Vec<Http>, nickname: String, client: usize) -> bool {
    let first = client % nodes.len();
    nodes.rotate_left(first);
    let answer = outcome_once(&nodes, &path(&nickname, client, "claim"), &nickname, "claim").await;
    if answer.status == 200 {
        return true;
    }
    assert!(answer.status == 409 && answer.field("abide_code") == "AB0528", "{answer:?}");
    assert_eq!(answer.field("metadata")["abide.field"], "nickname");
    false
}

/// Returns the clients whose object stores the nickname.
async fn holders(nodes: &[Http], nickname: &str) -> Vec<usize> {
    let read = async |client| {
        let stored: Option<String> = call_once(nodes, &path(nickname, client, "nickname"), (), "read").await;
        stored.map(|_| client)
    };
    join_all((0..CLIENTS).map(read)).await.into_iter().flatten().collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn value_claimed_by_100_clients_during_a_failover_has_one_holder() {
    let mut random = Random::from_environment();
    let mut cluster = Cluster::start(app("players"), 3).await;
    let nodes = cluster.doors();
    let partitions = cluster.partitions().await;
    for round in 0..e2e::told("E2E_KILLS").unwrap_or(2_u32) {
        let nickname = format!("ace{round}");
        let victim = cluster.leader_of(&random.one_of(&partitions)).await;
        let claims: Vec<_> =
            (0..CLIENTS).map(|client| tokio::spawn(claim(nodes.clone(), nickname.clone(), client))).collect();
        tokio::time::sleep(Duration::from_millis(random.below(KILL_DELAY_MS_MAX))).await;
        cluster.kill(victim);
        let in_flight = claims.iter().filter(|claim| !claim.is_finished()).count();
        e2e::report(&format!("cluster_unique: node {victim} was killed with {in_flight} claims in flight"));

        let mut winners = Vec::new();
        for (client, claim) in claims.into_iter().enumerate() {
            winners.extend(claim.await.unwrap().then_some(client));
        }
        assert_eq!(winners.len(), 1, "{winners:?}");
        cluster.restart(victim);
        cluster.wait_healthy().await;
        assert_eq!(holders(&nodes, &nickname).await, winners);

        // A reservation that a refused client had kept would block the value for good.
        call_once::<()>(&nodes, &path(&nickname, winners[0], "release"), (), "release").await;
        wait::until("a new client gets the released value", || async {
            let answer = nodes[victim].json(&path(&nickname, CLIENTS, "claim"), &nickname).expect().await;
            if answer.status == 200 { Ok(()) } else { Err(answer) }
        })
        .await;
    }
    cluster.end();
}
