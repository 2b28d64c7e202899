//! The result of [`Layout::survival`](super::Layout::survival). Start at [`Survival`].

use std::collections::{BTreeMap, BTreeSet};

use abide_types::PartitionId;

/// What the metadata plane and each partition survive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Survival {
    /// The metadata plane. Its copies are the voters that answer.
    pub metadata: Verdict,
    /// The failures that leave clients an ingress. `None` if no member has that role.
    pub ingress: Option<Tolerance>,
    /// All partitions, including those that are not placed yet.
    pub partitions: BTreeMap<PartitionId, PartitionVerdict>,
}

/// What one part of the cluster survives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Verdict {
    /// Whether it can commit a write, at once or after a takeover that can succeed.
    pub serves: bool,
    /// The nodes that answer and need no other node for any part of the data.
    pub copies: usize,
    /// The further failures after which it still serves.
    pub tolerance: Tolerance,
}

/// The [`Verdict`] of a partition, and the facts behind it that need different advice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionVerdict {
    /// What the partition survives.
    pub verdict: Verdict,
    /// Whether enough replicas answer for a write, and for a takeover if the partition needs one.
    pub has_quorum: bool,
    /// Whether a replica that answers leads, or has a store that the reachable records continue.
    pub has_store: bool,
    /// Whether the nodes that answer certainly have each committed record or its effects.
    pub has_all_records: bool,
    /// The complete copies that also remain complete if their node crashes.
    pub flushed_copies: usize,
}

/// How many more failures can happen at the same time without preventing a write or a takeover, whichever nodes they
/// hit.
///
/// The numbers are alternatives: with `nodes: 1` and `zones: Some(1)`, one node or one zone can fail, but not both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tolerance {
    /// Single nodes.
    pub nodes: usize,
    /// Whole zones. `None` if a node has no location.
    pub zones: Option<usize>,
}

/// The parts of a cluster that do not serve.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outage {
    /// Whether the metadata plane is one of them.
    pub metadata: bool,
    /// The partitions.
    pub partitions: BTreeSet<PartitionId>,
}

impl Survival {
    /// What the cluster as a whole survives, which is what its weakest part survives.
    pub fn tolerance(&self) -> Tolerance {
        let partitions = self.partitions.values().map(|partition| partition.verdict.tolerance);
        partitions.chain(self.ingress).fold(self.metadata.tolerance, Tolerance::and)
    }

    /// The parts that do not serve.
    pub fn outage(&self) -> Outage {
        let stopped = self.partitions.iter().filter(|(_, partition)| !partition.verdict.serves);
        Outage { metadata: !self.metadata.serves, partitions: stopped.map(|(partition, _)| *partition).collect() }
    }
}

impl Tolerance {
    /// The failures that both tolerate.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self { nodes: self.nodes.min(other.nodes), zones: self.zones.zip(other.zones).map(|(one, two)| one.min(two)) }
    }
}

impl Outage {
    /// Whether everything serves.
    pub fn is_empty(&self) -> bool {
        !self.metadata && self.partitions.is_empty()
    }

    /// The parts that are not in `other`.
    #[must_use]
    pub fn beyond(&self, other: &Self) -> Self {
        Self { metadata: self.metadata && !other.metadata, partitions: &self.partitions - &other.partitions }
    }

    pub(super) fn add(&mut self, other: Self) {
        self.metadata |= other.metadata;
        self.partitions.extend(other.partitions);
    }
}
