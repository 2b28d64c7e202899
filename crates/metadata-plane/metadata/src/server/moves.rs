//! Tells a node that has moved from a copy of its directory. Start at [`Core::examine_move`].
//!
//! Both start at a new address. But the configuration of a moved node still leads to its cluster, and that of a copy
//! lists other nodes. Such a directory is *detached*. It continues only if all members have moved with it, because the
//! cluster then needs none of its former addresses.
//!
//! For example, the directories of N1 and N2 start on new machines that list only each other. They are a majority and
//! would take over the original N3, so they wait.

use std::collections::BTreeSet;

use abide_rpc::proto::metadata as pb;
use abide_types::{Generation, NodeId, Role};

use super::clearance::{Clearance, MovedNode, Quarantine};
use super::core::Core;
use crate::documents::{NodeEntry, Nodes};
use crate::identify::Answer;
use crate::options::{MetadataOptions, NodeDescription};
use crate::transport::host_and_port;

/// The addresses in the configuration of a server.
pub(super) fn place_of(node: &NodeDescription, options: &MetadataOptions) -> pb::Place {
    let listed: BTreeSet<&str> = options.addresses.iter().map(|address| host_and_port(address)).collect();
    pb::Place {
        address: host_and_port(&node.address).to_owned(),
        listed: listed.into_iter().map(str::to_owned).collect(),
    }
}

impl Core {
    /// The addresses in the configuration of this start.
    pub(crate) fn place(&self) -> pb::Place {
        place_of(&self.description, &self.options)
    }

    /// Where the directory has last run. Versions up to 0.7.0 stored that only in the `nodes` document.
    pub(super) fn former_address(&self) -> String {
        if let Some(place) = self.identity().place {
            return place.address;
        }
        let nodes = self.nodes();
        let entry = self.node().and_then(|node| nodes.get(node));
        entry.map_or_else(|| self.place().address, |entry| entry.address.clone())
    }

    /// Decides whether the addresses of this start let the server continue. `peers` are the answers of the other servers
    /// with its fingerprint.
    pub(super) fn examine_move(&self, peers: &[&Answer]) -> Clearance {
        let nodes = self.nodes();
        if !self.is_detached(&nodes) {
            return Clearance::Granted;
        }
        let listed: Vec<&Answer> = peers.iter().copied().filter(|peer| peer.is_listed).collect();
        if let Some(member) = listed.iter().find(|peer| !peer.reply.may_be_copy) {
            // The list leads to the cluster under other names, or the cluster has already moved.
            self.learn_servers(&member.reply.servers);
            return Clearance::Granted;
        }
        let own_entries: Vec<_> = listed.iter().filter_map(|peer| own_entry(&peer.reply)).cloned().collect();
        let mut moved = Vec::new();
        let mut left_behind = Vec::new();
        for (node, entry) in nodes.members() {
            match self.new_address(node, entry, &own_entries) {
                Some(address) => moved.push(MovedNode { node, generation: entry.generation, address }),
                None => left_behind.push(entry.address.clone()),
            }
        }
        // A member that still answers at its former address has not moved, even if a copy of it answers at a new one.
        let is_original = |peer: &&&Answer| listed.iter().all(|copy| copy.reply.start != peer.reply.start);
        let is_member = |address: &String| nodes.members().any(|(_, member)| member.address == *address);
        let answering = peers.iter().filter(is_original).map(|peer| peer.address.clone()).find(is_member);
        left_behind.extend(answering.clone().filter(|address| !left_behind.contains(address)));
        if left_behind.is_empty() {
            self.learn_servers(&own_entries);
            return Clearance::Moving(moved);
        }
        Clearance::Quarantined(Quarantine::Detached { former_address: self.former_address(), left_behind, answering })
    }

    /// Gives the members of a cluster that has moved their new addresses. The first registration does that for all of
    /// them. Otherwise the cluster would call the former address of a node that fails before its own registration.
    pub(super) fn record_moves(&self, nodes: &mut Nodes) {
        let Clearance::Moving(moved) = &*self.clearance.borrow() else {
            return;
        };
        for moved in moved {
            if let Some(entry) = nodes.nodes.get_mut(&moved.node).filter(|entry| entry.generation == moved.generation) {
                entry.address.clone_from(&moved.address);
            }
        }
    }

    /// A directory of an older version is never detached, because its former list is unknown.
    fn is_detached(&self, nodes: &Nodes) -> bool {
        let Some(former) = self.identity().place else {
            return false;
        };
        let place = self.place();
        let is_known = |address: &String| {
            former.listed.contains(address) || nodes.members().any(|(_, member)| member.address == *address)
        };
        former.address != place.address && former.listed != place.listed && !place.listed.iter().any(is_known)
    }

    /// Where a member runs now, if it has moved with this server.
    fn new_address(&self, node: NodeId, entry: &NodeEntry, servers: &[pb::ServerAddress]) -> Option<String> {
        if Some(node) == self.node() {
            return Some(self.place().address);
        }
        if let Some(server) = servers.iter().find(|server| server.node == node.0) {
            return Some(server.address.clone());
        }
        // A node without a metadata server cannot answer, but it asks to be registered.
        let waiting = self.addresses.waiting().into_iter().find(|(name, _)| *name == entry.name);
        waiting.filter(|_| !entry.roles.contains(&Role::MetadataServer)).map(|(_, address)| address)
    }

    fn learn_servers(&self, servers: &[pb::ServerAddress]) {
        for server in servers.iter().filter(|server| Some(NodeId(server.node)) != self.node()) {
            self.addresses.learn(NodeId(server.node), Generation(server.generation), &server.address);
        }
    }
}

fn own_entry(reply: &pb::IdentifyReply) -> Option<&pb::ServerAddress> {
    reply.servers.iter().find(|server| server.node == reply.node)
}
