//! Copies of the log chains on the log servers.
//!
//! If an operator recovers the metadata from one server, the last segments of a chain can be missing. A takeover would
//! then fence an old segment and lose all records after it. Therefore a leader serves only after a write quorum of its
//! segment has stored the published chain ([`store`]). The replies to the next fence then reveal that segments are
//! missing, and the takeover restores the chain from these copies ([`newest`]).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use abide_types::{NodeId, PartitionId};
use tokio::task::JoinSet;

use crate::chain::{PublishedChain, Segment};
use crate::client::LogClient;

/// Stores a chain on the log servers of its last two segments. Returns whether a write quorum of the
/// last segment has it.
pub(crate) async fn store(
    client: &Arc<LogClient>,
    partition: PartitionId,
    published: &Arc<PublishedChain>,
    deadline: Duration,
) -> bool {
    let Some(last) = published.chain.last() else {
        return true;
    };
    // If the replicas have changed, a takeover from the previous segment asks the former ones.
    let segments = published.chain.segments().iter().rev().take(2);
    let nodes: BTreeSet<NodeId> = segments.flat_map(Segment::nodes).collect();
    let mut calls = JoinSet::new();
    for node in nodes {
        let client = client.clone();
        let published = published.clone();
        calls.spawn(async move {
            let stored = client.store_chain(node, partition, published, deadline);
            (node, stored.await)
        });
    }
    let mut stored = 0;
    while let Some(call) = calls.join_next().await {
        let Ok((node, answer)) = call else {
            continue;
        };
        let counts = match answer {
            Ok(storage) => last.storage(node) == Some(storage),
            Err(error) => {
                tracing::debug!(%partition, %node, %error, "cannot store the log chain on a replica");
                false
            }
        };
        stored += usize::from(counts);
        if last.write_quorum() <= stored {
            return true;
        }
    }
    false
}

/// What log servers know about a chain.
pub(crate) struct Known {
    /// The newest chain in their replies; `None` if no reply contains a chain.
    pub newest: Option<PublishedChain>,
    /// The log servers that have not answered.
    pub silent: Vec<NodeId>,
}

/// Asks the log servers on `nodes` for their copies of the chain. Returns the newest copy, and the nodes that have not
/// answered.
pub(crate) async fn newest(
    client: &Arc<LogClient>,
    partition: PartitionId,
    nodes: &[NodeId],
    deadline: Duration,
) -> Known {
    let mut calls = JoinSet::new();
    for node in nodes.iter().copied() {
        let client = client.clone();
        calls.spawn(async move { (node, client.tail(node, partition, deadline).await) });
    }
    let mut known = Known { newest: None, silent: nodes.to_vec() };
    while let Some(call) = calls.join_next().await {
        let Ok((node, Ok(tail))) = call else {
            continue;
        };
        known.silent.retain(|silent| *silent != node);
        let is_newest = |chain: &PublishedChain| {
            let best = known.newest.as_ref();
            best.is_none_or(|best| chain.is_newer_than(best))
        };
        if let Some(chain) = tail.chain.filter(is_newest) {
            known.newest = Some(chain);
        }
    }
    known
}
