//! Identifies the lanes of the backlog.

use prost::Message as _;
use xxhash_rust::xxh3::xxh3_128;

use crate::proto::{self, Lane};

/// Identifies a lane: the hash of its description.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct LaneId(pub u128);

impl Lane {
    /// The id of the lane.
    pub fn id(&self) -> LaneId {
        LaneId(xxh3_128(&self.encode_to_vec()))
    }

    /// Whether the invocations of the lane have a scope or are subject to rules, so that they wait in a queue for
    /// capacity.
    pub fn has_queue(&self) -> bool {
        self.concurrency_scope.is_some() || !self.subjects.is_empty()
    }
}

impl proto::Deferred {
    /// The id of the invocation's lane.
    pub fn lane_id(&self) -> LaneId {
        LaneId(self.lane[..].try_into().map_or(0, u128::from_be_bytes))
    }
}
