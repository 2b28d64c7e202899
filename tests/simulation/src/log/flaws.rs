//! Deliberate defects in what the log relies on. They prove that the rules are checked.

/// A deliberate defect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    /// Disks acknowledge a write before it is durable.
    EarlyAcknowledgement,
    /// A new leader gets the epoch of its predecessor.
    ReusedEpoch,
    /// A process never uses a connection again after it has broken once.
    ForgottenConnection,
    /// An empty disk has the identity of the disk that it replaces.
    ReusedDiskIdentity,
}

impl Flaw {
    /// All defects.
    pub const ALL: [Self; 4] =
        [Self::EarlyAcknowledgement, Self::ReusedEpoch, Self::ForgottenConnection, Self::ReusedDiskIdentity];
}
