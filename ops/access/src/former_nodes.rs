//! Revokes the `admin-token` of nodes that have left the cluster, because their disks are no longer guarded.

use std::collections::BTreeMap;

use abide_engine::request::EngineError;
use abide_model::access::{AccessAction, AccessRow, TokenRow, node_token_name};
use abide_model::id::NodeId;
use abide_model::table::NodeState;

use crate::Authenticator;

impl Authenticator {
    /// Revokes the tokens of removed nodes, and of those that a restore left behind.
    pub(crate) async fn revoke_former_nodes(&self) -> Result<(), EngineError> {
        if self.abandoned_tokens().is_empty() {
            return Ok(());
        }
        // This node's tables may lag, and another node may have revoked the tokens already.
        self.0.engine.access().confirm().await?;
        for (node, hash) in self.abandoned_tokens() {
            let path = format!("/tokens/{}", node_token_name(node));
            self.propose_audited(AccessAction::Revoke(hash), "DELETE", &path, &format!("{node} is not a member"))
                .await?;
        }
        Ok(())
    }

    /// Returns the hashes of the abandoned tokens, by the node that they are named after.
    fn abandoned_tokens(&self) -> BTreeMap<NodeId, Vec<u8>> {
        let wanted = self.0.engine.cluster().wanted();
        let is_member = |node: NodeId| wanted.nodes.get(&node).is_some_and(|row| row.state() != NodeState::Removed);
        let nodes = wanted.access.installed.keys().copied().map(NodeId);
        let tokens = nodes.filter_map(|node| Some((node, wanted.tokens.get(&node_token_name(node))?)));
        let abandoned = tokens.filter(|(_, token)| is_abandoned(token, &wanted.access, is_member));
        abandoned.map(|(node, token)| (node, token.hash.clone())).collect()
    }
}

/// Returns whether no member has the token in its file. Nodes may share one file, whose token is named after the first.
fn is_abandoned(token: &TokenRow, access: &AccessRow, is_member: impl Fn(NodeId) -> bool) -> bool {
    !access.installed.iter().any(|(node, hash)| *hash == token.hash && is_member(NodeId(*node)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_token_is_abandoned_with_its_last_node() {
        let token = TokenRow { hash: vec![7], ..TokenRow::default() };
        let access = AccessRow { installed: [(1, vec![7]), (2, vec![7]), (3, vec![8])].into(), ..AccessRow::default() };
        assert!(!is_abandoned(&token, &access, |node| node.0 > 1));
        assert!(is_abandoned(&token, &access, |node| node.0 > 2));
    }
}
