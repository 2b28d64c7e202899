//! Why nodes stopped. A node that fails tells the others before it exits.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use abide_clock::{Instant, now};
use abide_rpc::proto::cluster::NodeFailure;
use abide_types::NodeId;

/// The last failure of each node.
#[derive(Default)]
pub struct Failures(Mutex<BTreeMap<NodeId, (String, Instant)>>);

impl Failures {
    /// Records that a node stops for this reason.
    pub fn record(&self, node: NodeId, reason: String) {
        let mut failures = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        failures.insert(node, (reason, now()));
    }

    /// The last failure of a node, if it reported one to this node.
    pub fn of(&self, node: NodeId) -> Option<NodeFailure> {
        let failures = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (reason, at) = failures.get(&node)?;
        Some(NodeFailure {
            reason: reason.clone(),
            age_ms: u64::try_from((now() - *at).as_millis()).unwrap_or(u64::MAX),
        })
    }
}
