//! Keeps a starting server away from its peers while its directory may belong to another history. Start at [`run`].
//!
//! A copy of a directory has the fingerprint of its original and knows the original's addresses. Once it has announced
//! itself there, the original nodes take it for their member. A starting server therefore first only asks who answers,
//! which changes nothing. It announces itself, and exchanges messages of Raft, only if it finds no reason for a [`Quarantine`].
//! At a new address, it does not even ask until an operator has confirmed the move.

use std::sync::Arc;

use abide_pacing::Backoff;
use abide_rpc::proto::metadata as pb;
use abide_types::Relation;

use super::clearance::{Clearance, Quarantine};
use super::core::Core;
use super::marks::MARK_INTERVAL;
use crate::documents::NodeEntry;
use crate::identify::{Answer, ask_all};
use crate::options::NodeDescription;
use crate::transport::host_and_port;

/// Asks the other servers at the start, during a quarantine, and whenever a related cluster has shown up.
pub(super) async fn run(core: Arc<Core>) {
    let _ = core.options.is_move_pending.subscribe().wait_for(|is_pending| !*is_pending).await.map(drop);
    let mut backoff = Backoff::new(core.options.retry_pause_min, MARK_INTERVAL);
    loop {
        let answers = core.ask_around().await;
        core.judge_claims(&answers).await;
        let clearance = core.examine(&answers);
        let former = core.clearance.send_replace(clearance.clone());
        match &clearance {
            Clearance::Quarantined(quarantine) => {
                if former != clearance {
                    tracing::warn!("not joining the cluster: {quarantine}");
                }
                if matches!(quarantine, Quarantine::Duplicate { .. }) {
                    return;
                }
                backoff.wait().await;
            }
            _ => core.suspicion.notified().await,
        }
    }
}

/// The address of a server, as its directory stores it.
pub(super) fn place_of(node: &NodeDescription) -> pb::Place {
    pb::Place { address: host_and_port(&node.address).to_owned() }
}

impl Core {
    /// The address of this start.
    pub(crate) fn place(&self) -> pb::Place {
        place_of(&self.description)
    }

    /// Why this server waits, if it does.
    pub(crate) fn quarantine(&self) -> Option<Quarantine> {
        match &*self.clearance.borrow() {
            Clearance::Quarantined(quarantine) => Some(quarantine.clone()),
            Clearance::Pending | Clearance::Granted => None,
        }
    }

    pub(super) fn is_cleared(&self) -> bool {
        self.clearance.borrow().is_granted()
    }

    pub(super) async fn wait_until_cleared(&self) {
        let _ = self.clearance.subscribe().wait_for(Clearance::is_granted).await.map(drop);
    }

    /// Whether the directory may be a copy, so that it does not show where the cluster runs.
    pub(super) fn may_be_copy(&self) -> bool {
        let clearance = self.clearance.borrow().clone();
        match clearance {
            Clearance::Pending => self.former_address() != self.place().address,
            Clearance::Quarantined(Quarantine::Duplicate { .. }) => true,
            Clearance::Quarantined(Quarantine::Restored { .. }) | Clearance::Granted => false,
        }
    }

    /// Where the directory has last run. Data of version 0.7.0 or earlier has that only in the `nodes` document.
    fn former_address(&self) -> String {
        if let Some(place) = self.identity().place {
            return place.address;
        }
        let nodes = self.nodes();
        let entry = self.node().and_then(|node| nodes.get(node));
        entry.map_or_else(|| self.place().address, |entry| entry.address.clone())
    }

    /// The other nodes of the cluster, as far as this server knows.
    fn other_members(&self) -> Vec<NodeEntry> {
        let nodes = self.nodes();
        let others = nodes.members().filter(|(node, _)| Some(*node) != self.node());
        others.map(|(_, entry)| entry.clone()).collect()
    }

    /// Asks for the identity of each server that could tell something about this directory.
    async fn ask_around(&self) -> Vec<Answer> {
        let mut addresses = std::mem::take(&mut *self.claimants.lock());
        addresses.extend(self.other_addresses());
        let members = self.other_members();
        if !members.is_empty() {
            addresses.insert(self.former_address());
            addresses.extend(members.into_iter().map(|member| member.address));
        }
        ask_all(&self.channels, &self.options, addresses, |address| self.inquiry(address), MARK_INTERVAL).await
    }

    fn examine(&self, answers: &[Answer]) -> Clearance {
        let members = self.other_members();
        // A single node has no peer that could take a copy for it.
        if members.is_empty() || *self.registered.borrow() {
            return Clearance::Granted;
        }
        let is_peer =
            |reply: &pb::IdentifyReply| reply.fingerprint == self.fingerprint() && reply.start != self.start();
        let peers: Vec<&Answer> = answers.iter().filter(|answer| is_peer(&answer.reply)).collect();
        let quarantine = self.find_original(&peers).or_else(|| self.find_restore(&members, &peers, answers));
        // The restored cluster can be silent for a restart. Only a peer that serves shows that this one has continued.
        let earlier = self.quarantine().filter(|_| !peers.iter().any(|peer| peer.reply.is_registered));
        quarantine.or(earlier).map_or(Clearance::Granted, Clearance::Quarantined)
    }

    /// Only the address of the last run counts. Otherwise an original that lists its copy would wait for it.
    fn find_original(&self, peers: &[&Answer]) -> Option<Quarantine> {
        let address = self.former_address();
        let node = self.identity().node;
        let runs = peers.iter().any(|peer| peer.address == address && peer.reply.node == node);
        runs.then_some(Quarantine::Duplicate { address })
    }

    fn find_restore(&self, members: &[NodeEntry], peers: &[&Answer], answers: &[Answer]) -> Option<Quarantine> {
        let pedigree = self.pedigree();
        let last_run_ms = self.progress.borrow().last_run_ms();
        let has_run_since = |restored_at_ms: u64| {
            let has_run = |peer: &pb::IdentifyReply| peer.is_registered || restored_at_ms <= peer.last_run_ms;
            restored_at_ms <= last_run_ms || peers.iter().any(|peer| has_run(&peer.reply))
        };
        let is_replacement = |answer: &&Answer| {
            let is_restored = pedigree.relation_of(&answer.pedigree()) == Relation::RestoredFromThis;
            let origin = answer.reply.origin.as_ref().filter(|_| is_restored);
            let is_member = |member: &NodeEntry| member.address == answer.address && member.name == answer.reply.name;
            members.iter().any(is_member) && origin.is_some_and(|origin| !has_run_since(origin.restored_at_ms))
        };
        answers.iter().find(is_replacement).map(|answer| Quarantine::Restored { address: answer.address.clone() })
    }
}
