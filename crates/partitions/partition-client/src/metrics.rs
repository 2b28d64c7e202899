//! Counts requests to partitions by their result, and new invocations by whether their leader is on this node.

use abide_types::PartitionId;
use metrics::{Counter, counter};

use crate::protocol::Response;

const REQUESTS: &str = "restate_invocation_client_requests_total";
const ROUTED: &str = "abide_invocations_routed_total";

/// The counters of one node. Created once, because a lookup by label is slow.
pub(crate) struct ClientMetrics {
    partitions: Vec<[Counter; STATUSES.len()]>,
    routed_locally: Counter,
    forwarded: Counter,
}

/// The result of one attempt to send a request to a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AttemptResult {
    Answered,
    NotLeader,
    Overloaded,
    Stopped,
    NoLeader,
}

/// The label of each [`AttemptResult`], in the order of its variants.
const STATUSES: [&str; 5] = ["success", "not-leader", "overloaded", "stopped", "no-leader"];

impl AttemptResult {
    pub(crate) fn of(response: Option<&Response>) -> Self {
        match response {
            None => Self::NoLeader,
            Some(Response::NotLeader) => Self::NotLeader,
            Some(Response::Overloaded | Response::Refused(_)) => Self::Overloaded,
            Some(Response::Stopped(_)) => Self::Stopped,
            Some(_) => Self::Answered,
        }
    }
}

impl ClientMetrics {
    pub(crate) fn new(partitions: u16) -> Self {
        let of = |partition: u16| {
            let partition = partition.to_string();
            STATUSES.map(|status| counter!(REQUESTS, "partition_id" => partition.clone(), "status" => status))
        };
        Self {
            partitions: (0..partitions).map(of).collect(),
            routed_locally: counter!(ROUTED, "leader" => "local"),
            forwarded: counter!(ROUTED, "leader" => "remote"),
        }
    }

    /// Counts an attempt to send a new invocation to a leader.
    pub(crate) fn routed(&self, is_local: bool) {
        if is_local { self.routed_locally.increment(1) } else { self.forwarded.increment(1) }
    }

    pub(crate) fn ended(&self, partition: PartitionId, how: AttemptResult) {
        if let Some(counters) = self.partitions.get(usize::from(partition.0)) {
            counters[how as usize].increment(1);
        }
    }
}
