//! The addresses that nodes report for themselves. The meta tables also store them, but updating those needs a leader. Nodes that
//! moved may have to find each other before they can elect one.

use std::collections::BTreeMap;

use abide_model::id::NodeId;

use super::wire::NodeAddress;

/// The newest address that each node told, with the boot of the process that told it. A later process has a greater one.
#[derive(Clone, Debug, Default)]
pub(super) struct Addresses(BTreeMap<NodeId, (u64, String)>);

impl Addresses {
    /// Takes note of what was told, unless something as new is known. Whether the address is another one now.
    pub(super) fn note(&mut self, told: &NodeAddress) -> bool {
        let node = NodeId(told.node);
        let known = self.0.get(&node);
        if told.address.is_empty() || known.is_some_and(|(boot, _)| told.boot <= *boot) {
            return false;
        }
        let moved = known.is_none_or(|(_, address)| *address != told.address);
        self.0.insert(node, (told.boot, told.address.clone()));
        moved
    }

    /// Where a node is; `None` when it was not heard of since this node started.
    pub(super) fn of(&self, node: NodeId) -> Option<&str> {
        self.0.get(&node).map(|(_, address)| address.as_str())
    }

    /// All of them.
    pub(super) fn told(&self) -> impl Iterator<Item = NodeAddress> {
        let told = |(node, (boot, address)): (&NodeId, &(u64, String))| NodeAddress {
            node: node.0,
            address: address.clone(),
            boot: *boot,
        };
        self.0.iter().map(told)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_process_of_a_node_says_where_it_is() {
        let at = |boot, address: &str| NodeAddress { node: 2, address: address.into(), boot };
        let mut addresses = Addresses::default();
        assert_eq!(addresses.of(NodeId(2)), None);
        assert!(addresses.note(&at(5, "a:1")));
        assert!(!addresses.note(&at(5, "b:1")) && !addresses.note(&at(4, "b:1")), "said by nobody, or long ago");
        assert!(!addresses.note(&at(6, "a:1")), "it is where it was");
        assert!(!addresses.note(&at(7, "")));
        assert_eq!(addresses.of(NodeId(2)), Some("a:1"));
        assert!(!addresses.note(&at(5, "a:1")));
        assert!(addresses.note(&at(7, "b:1")));
        assert_eq!(addresses.told().collect::<Vec<_>>(), [at(7, "b:1")]);
    }
}
