//! The addresses of the metadata servers, by node ID.
//!
//! A node may restart with another address, so Raft's membership contains no addresses. The address of the highest
//! generation wins, whether it comes from the `nodes` document or from the server itself.

use std::collections::{BTreeMap, BTreeSet};

use abide_types::{Generation, NodeId, Role};
use parking_lot::RwLock;

use crate::documents::Nodes;

/// The maximum number of waiting nodes that are remembered. Further ones are ignored.
const WAITING_MAX: usize = 256;

/// Addresses, each with the generation that reported it.
#[derive(Default)]
pub(crate) struct AddressBook {
    known: RwLock<BTreeMap<NodeId, (Generation, String)>>,
    /// The nodes that the `nodes` document lists as removed. Servers that lag behind still report their addresses.
    removed: RwLock<BTreeSet<NodeId>>,
    /// The addresses, by name, of the nodes that have asked to be registered since the `nodes` document last changed.
    /// Without a majority, nothing else tells a recovery where a node runs that has moved.
    waiting: RwLock<BTreeMap<String, String>>,
}

impl AddressBook {
    /// The address of a server.
    pub(crate) fn get(&self, node: NodeId) -> Option<String> {
        self.known.read().get(&node).map(|(_, address)| address.clone())
    }

    /// All known servers.
    pub(crate) fn all(&self) -> Vec<(NodeId, Generation, String)> {
        self.known.read().iter().map(|(node, (generation, address))| (*node, *generation, address.clone())).collect()
    }

    /// Records an address, unless one of a later generation is known. An address of the same generation is replaced. A
    /// server's own report thus overrides the document, because that server is about to register its new address.
    pub(crate) fn learn(&self, node: NodeId, generation: Generation, address: &str) {
        if address.is_empty() {
            return;
        }
        let mut known = self.known.write();
        if self.removed.read().contains(&node) {
            return;
        }
        match known.get(&node) {
            Some((newer, _)) if *newer > generation => {}
            _ => {
                known.insert(node, (generation, address.to_owned()));
            }
        }
    }

    /// Records that a node asks to be registered.
    pub(crate) fn note_waiting(&self, name: &str, address: &str) {
        let mut waiting = self.waiting.write();
        if waiting.len() < WAITING_MAX || waiting.contains_key(name) {
            waiting.insert(name.to_owned(), address.to_owned());
        }
    }

    /// The names and addresses of the nodes that wait for their registration. Some may have stopped since they asked.
    pub(crate) fn waiting(&self) -> Vec<(String, String)> {
        self.waiting.read().clone().into_iter().collect()
    }

    /// Records the addresses of the metadata servers in `nodes`, and forgets the nodes that were removed.
    pub(crate) fn update(&self, nodes: &Nodes) {
        // A node that still waits asks again.
        self.waiting.write().clear();
        let removed: BTreeSet<_> = nodes.nodes.keys().copied().filter(|node| nodes.get(*node).is_none()).collect();
        self.removed.write().clone_from(&removed);
        for (node, entry) in nodes.with_role(Role::MetadataServer) {
            let known = self.known.read().get(&node).map(|(newer, _)| *newer);
            if known.is_none_or(|known| known < entry.generation) {
                self.learn(node, entry.generation, &entry.address);
            }
        }
        self.known.write().retain(|node, _| !removed.contains(node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::documents::{NodeEntry, NodeState};

    #[test]
    fn the_latest_address_wins() {
        let book = AddressBook::default();
        book.learn(NodeId(1), Generation(2), "a:1");
        book.learn(NodeId(1), Generation(1), "old:1");
        assert_eq!(book.get(NodeId(1)).as_deref(), Some("a:1"));
        book.learn(NodeId(1), Generation(3), "b:1");
        assert_eq!(book.get(NodeId(1)).as_deref(), Some("b:1"));
    }

    #[test]
    fn a_late_report_does_not_bring_a_removed_node_back() {
        let entry = serde_json::json!({"name": "n1", "generation": 1, "address": "a:1", "roles": []});
        let entry = NodeEntry { state: NodeState::Removed, ..serde_json::from_value(entry).expect("a valid entry") };
        let book = AddressBook::default();
        book.learn(NodeId(1), Generation(1), "a:1");
        book.update(&Nodes { nodes: [(NodeId(1), entry)].into(), ..Nodes::default() });
        book.learn(NodeId(1), Generation(1), "a:1");
        assert_eq!(book.all(), []);
    }
}
