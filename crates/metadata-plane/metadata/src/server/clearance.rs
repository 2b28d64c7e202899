//! Whether a starting server may contact its peers, and why it waits otherwise. [`super::quarantine`] decides that. Start at
//! [`Clearance`].

use abide_types::{Generation, NodeId};

/// Why a starting server waits. It keeps its data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Quarantine {
    /// Another process has answered as this node, so the directory is a copy. This lasts until the server stops, because
    /// the copy would otherwise continue during each restart of its original.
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
                write!(f, "this data directory is a copy of the node at {address}; stop this process; {STAGING}")
            }
            Self::Detached { former_address, left_behind, answering } => {
                let cluster = match answering {
                    Some(address) => format!("its cluster, which runs at {address}"),
                    None => "its cluster".to_owned(),
                };
                write!(
                    f,
                    "this data directory last ran at {former_address}, and `metadata-client.addresses` does not list \
                     {cluster}; if the node has moved and this is not a copy, add {} to that list; {STAGING}",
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
    pub(super) fn is_granted(&self) -> bool {
        matches!(self, Self::Moving(_) | Self::Granted)
    }
}

/// A member of a cluster that has moved as a whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MovedNode {
    pub(super) node: NodeId,
    /// Its last generation at the former address.
    pub(super) generation: Generation,
    pub(super) address: String,
}
