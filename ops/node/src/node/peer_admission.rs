//! Makes the peers of a cluster authenticate while it requires tokens, because a member can act as `admin`.

use std::path::PathBuf;

use abide_engine::cluster::Cluster;
use abide_engine::config::Config;
use abide_engine::driver::FOUNDER;
use abide_engine::shutdown::Stop;
use abide_model::level::AUTHENTICATED_PEERS;
use abide_model::table::NodeState;
use abide_peer::{PeerAdmission, PeerError, Peers};
use tokio::runtime::Handle;

/// Returns the file of the key that the nodes of this user share, beside the logins of the `abide` command.
pub(super) fn local_key(config: &Config) -> Option<PathBuf> {
    // Nodes on other machines would have other keys.
    if !config.peer.addr.ip().to_canonical().is_loopback() {
        return None;
    }
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let folder = variable("XDG_CONFIG_HOME").or_else(|| Some(std::env::home_dir()?.join(".config")))?;
    Some(folder.join("abide/local-peer.key"))
}

/// Returns the admission of a node with an empty folder, which does not know the level of its future cluster.
pub(super) fn while_empty(config: &Config) -> PeerAdmission {
    let holds_previous_level = (1..u32::from(AUTHENTICATED_PEERS)).contains(&config.upgrade.hold_level);
    match (config.auth.required, holds_previous_level) {
        (false, _) => PeerAdmission::Anyone,
        (true, true) => PeerAdmission::PreviousRelease,
        (true, false) => PeerAdmission::Authenticated,
    }
}

/// Sets the admission from the cluster's tables, and follows their changes until the node stops.
///
/// # Errors
/// Fails if the other members would refuse this node, because it has no credential.
pub(super) fn follow(
    config: &Config,
    cluster: Cluster,
    peers: Peers,
    runtime: &Handle,
    stop: Stop,
) -> Result<(), PeerError> {
    let mut changes = cluster.changes();
    let configured = while_empty(config);
    let admission = of_member(configured, &cluster);
    if admission != PeerAdmission::Anyone && has_other_members(&cluster) {
        peers.check_credential()?;
    }
    peers.set_admission(admission);

    runtime.spawn(async move {
        loop {
            tokio::select! {
                Ok(()) = changes.changed() => peers.set_admission(of_member(configured, &cluster)),
                () = stop.requested() => return,
            }
        }
    });
    Ok(())
}

/// `configured` is the result of [`while_empty`].
fn of_member(configured: PeerAdmission, cluster: &Cluster) -> PeerAdmission {
    if cluster.node() == FOUNDER && !cluster.has_meta_tables() {
        configured
    } else if configured == PeerAdmission::Anyone && !cluster.requires_tokens() {
        PeerAdmission::Anyone
    } else if cluster.level().has(AUTHENTICATED_PEERS) {
        PeerAdmission::Authenticated
    } else {
        // This includes a node that has just joined, because it may receive its tables from the previous release.
        PeerAdmission::PreviousRelease
    }
}

fn has_other_members(cluster: &Cluster) -> bool {
    cluster.wanted().nodes.iter().any(|(node, row)| *node != cluster.node() && row.state() != NodeState::Removed)
}

#[cfg(test)]
mod tests {
    use abide_model::access::AccessRow;
    use abide_model::id::NodeId;
    use abide_model::table::{ClusterRow, NodeRow};
    use abide_placement::Wanted;

    use super::*;
    use PeerAdmission::{Anyone, Authenticated, PreviousRelease};

    #[test]
    fn member_needs_credentials_by_its_setting_or_its_tables() {
        for (configured, is_closed, features, expected) in [
            (Anyone, false, 17, Anyone),
            (Anyone, true, 17, Authenticated),
            (Authenticated, false, 17, Authenticated),
            (PreviousRelease, true, 17, Authenticated),
            (Anyone, true, 16, PreviousRelease),
            (Authenticated, true, 16, PreviousRelease),
        ] {
            let cluster = Cluster::new(FOUNDER);
            cluster.set_wanted(Wanted {
                nodes: [(FOUNDER, NodeRow::default())].into(),
                cluster: ClusterRow { features, ..ClusterRow::default() },
                access: AccessRow { version: 1, required: is_closed, ..AccessRow::default() },
                ..Wanted::default()
            });
            assert_eq!(of_member(configured, &cluster), expected, "{configured:?} {is_closed} {features}");
        }
    }

    #[test]
    fn node_without_tables_trusts_the_previous_release_only_under_a_hold_or_after_its_join() {
        let mut config = Config::default();
        config.auth.required = true;
        assert_eq!(of_member(while_empty(&config), &Cluster::new(FOUNDER)), Authenticated);
        assert_eq!(of_member(while_empty(&config), &Cluster::new(NodeId(2))), PreviousRelease);

        config.upgrade.hold_level = 16;
        assert_eq!(while_empty(&config), PreviousRelease);
    }
}
