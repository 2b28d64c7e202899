//! Whether a starting server may contact its peers, and why it waits otherwise. [`super::quarantine`] decides that. Start at
//! [`Clearance`].

/// Why a starting server waits. It keeps its data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Quarantine {
    /// Another process has answered as this node, so the directory is a copy. This lasts until the server stops, because
    /// the copy would otherwise continue during each restart of its original.
    Duplicate {
        /// The address of that process.
        address: String,
    },
    /// A cluster that was restored from a backup of this one has taken the place of a member, and this cluster has not
    /// run since. This lasts until the server stops, or until a peer serves again.
    Restored {
        /// The address of that member.
        address: String,
    },
}

impl std::fmt::Display for Quarantine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Duplicate { address } => write!(
                f,
                "this data directory is a copy of the node at {address}; stop this process; to make a staging \
                 cluster, restore a backup instead of copying directories; see \"Make a staging cluster\" in \
                 docs/operate/backup.md"
            ),
            Self::Restored { address } => write!(
                f,
                "a cluster that was restored from a backup of this one has replaced its node at {address}; to join that \
                 cluster, move this data directory away and start again; to continue with this data instead, stop that \
                 cluster, and then restart the nodes that wait"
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
    Granted,
}

impl Clearance {
    pub(super) fn is_granted(&self) -> bool {
        matches!(self, Self::Granted)
    }
}
