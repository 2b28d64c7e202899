//! Keeps a starting server away from its peers while its directory may belong to another history. Start at [`run`].
//!
//! A copy of a directory has the fingerprint of its original and knows the original's addresses. Once it has announced
//! itself there, the original nodes take it for their member. A starting server therefore first only asks who answers,
//! which changes nothing. It announces itself, and exchanges messages of Raft, only if it finds no reason for a [`Quarantine`].

use std::sync::Arc;

use abide_pacing::Backoff;
use abide_rpc::proto::metadata as pb;

use super::core::Core;
use super::marks::MARK_INTERVAL;
use super::moves::MovedNode;
use crate::documents::NodeEntry;
use crate::identify::{Answer, ask_all};

/// Why a starting server waits. It keeps its data, and continues when the reason ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Quarantine {
    /// Another process runs as this node, so the directory is a copy.
    Duplicate {
        /// The address of that process.
        address: String,
    },
    /// The directory has a new address, its new configuration does not lead to its cluster, and some members have not moved
    /// with it.
    Detached {
        /// The address at which the directory has last run.
        former_address: String,
        /// The last known addresses of the nodes that have not moved with it.
        left_behind: Vec<String>,
        /// One of those at which the cluster answers.
        answering: Option<String>,
    },
    /// A cluster that was restored from a backup of this one has taken the place of a member, and this cluster has not
    /// run since.
    Restored {
        /// The address of that member.
        address: String,
    },
}

impl std::fmt::Display for Quarantine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        const STAGING: &str = "to make a staging cluster, restore a backup instead of copying directories; \
            see \"Make a staging cluster\" in docs/operate/backup.md";
        match self {
            Self::Duplicate { address } => {
                write!(
                    f,
                    "this data directory is a copy of a node that runs at {address}; stop this process; {STAGING}"
                )
            }
            Self::Detached { former_address, left_behind, answering } => {
                let cluster = match answering {
                    Some(address) => format!("its cluster, which runs at {address}"),
                    None => "its cluster".to_owned(),
                };
                write!(
                    f,
                    "this data directory last ran at {former_address}, and `metadata-client.addresses` does not list \
                     {cluster}; if this is no copy and the node has moved, add {} to that list; {STAGING}",
                    left_behind.join(", ")
                )
            }
            Self::Restored { address } => write!(
                f,
                "a cluster that was restored from a backup of this one has replaced its node at {address}; to join that \
                 cluster, move this data directory away and start again; to continue with this data instead, stop that \
                 cluster"
            ),
        }
    }
}

/// Whether a server may contact its peers as a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Clearance {
    /// The server has not asked the others yet.
    Pending,
    Quarantined(Quarantine),
    /// Granted, because all members have moved together.
    Moving(Vec<MovedNode>),
    Granted,
}

impl Clearance {
    fn is_granted(&self) -> bool {
        matches!(self, Self::Moving(_) | Self::Granted)
    }
}

/// Asks the other servers at the start, during a quarantine, and whenever a related cluster has shown up.
pub(super) async fn run(core: Arc<Core>) {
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
                backoff.wait().await;
            }
            _ => core.suspicion.notified().await,
        }
    }
}

impl Core {
    /// Why this server waits, if it does.
    pub(crate) fn quarantine(&self) -> Option<Quarantine> {
        match &*self.clearance.borrow() {
            Clearance::Quarantined(quarantine) => Some(quarantine.clone()),
            Clearance::Pending | Clearance::Moving(_) | Clearance::Granted => None,
        }
    }

    pub(super) fn is_cleared(&self) -> bool {
        self.clearance.borrow().is_granted()
    }

    pub(super) async fn wait_until_cleared(&self) {
        let _ = self.clearance.subscribe().wait_for(Clearance::is_granted).await.map(drop);
    }

    /// Whether the directory may be a copy, so that it is no evidence of where the cluster runs.
    pub(super) fn may_be_copy(&self) -> bool {
        let clearance = self.clearance.borrow().clone();
        match clearance {
            Clearance::Pending => self.former_address() != self.place().address,
            Clearance::Quarantined(Quarantine::Duplicate { .. } | Quarantine::Detached { .. }) => true,
            Clearance::Moving(_) => !*self.registered.borrow(),
            Clearance::Quarantined(Quarantine::Restored { .. }) | Clearance::Granted => false,
        }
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
        // The copy of a single node knows no other node that it could harm.
        if members.is_empty() || *self.registered.borrow() {
            return Clearance::Granted;
        }
        let is_peer =
            |reply: &pb::IdentifyReply| reply.fingerprint == self.fingerprint() && reply.start != self.start();
        let peers: Vec<&Answer> = answers.iter().filter(|answer| is_peer(&answer.reply)).collect();
        match self.find_original(&peers).or_else(|| self.find_restore(&members, &peers, answers)) {
            Some(quarantine) => Clearance::Quarantined(quarantine),
            None => self.examine_move(&peers),
        }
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
            // Older versions know no quarantine, so they run in any case.
            let has_run =
                |peer: &pb::IdentifyReply| peer.start == 0 || peer.is_registered || restored_at_ms <= peer.last_run_ms;
            restored_at_ms <= last_run_ms || peers.iter().any(|peer| has_run(&peer.reply))
        };
        let is_replacement = |answer: &&Answer| {
            let origin = answer.reply.origin.filter(|origin| pedigree.has_had(origin.fingerprint));
            let is_member = |member: &NodeEntry| member.address == answer.address && member.name == answer.reply.name;
            members.iter().any(is_member) && origin.is_some_and(|origin| !has_run_since(origin.restored_at_ms))
        };
        answers.iter().find(is_replacement).map(|answer| Quarantine::Restored { address: answer.address.clone() })
    }
}
