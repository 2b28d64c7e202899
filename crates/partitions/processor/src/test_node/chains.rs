//! The chain of one log, with a cache that can be outdated.

use std::future::ready;
use std::sync::Arc;

use abide_log::{BoxFuture, ChainStore, ChainStoreError, LogChain, Segment, SegmentReplica, StorageId};
use abide_types::{Epoch, Lsn, NodeId, PartitionId};
use parking_lot::Mutex;
use tokio::sync::watch;

/// The storage ID of each log server.
pub(crate) const STORAGE: StorageId = StorageId(1);

#[derive(Default)]
pub(crate) struct TestChains {
    pub(crate) stored: Mutex<LogChain>,
    pub(crate) cached: watch::Sender<Arc<LogChain>>,
}

impl ChainStore for TestChains {
    fn load(&self, _: PartitionId) -> BoxFuture<'_, Result<(u64, LogChain), ChainStoreError>> {
        Box::pin(ready(Ok((0, self.stored.lock().clone()))))
    }

    fn publish<'a>(
        &'a self,
        _: PartitionId,
        version: u64,
        chain: &'a LogChain,
    ) -> BoxFuture<'a, Result<u64, ChainStoreError>> {
        self.stored.lock().clone_from(chain);
        Box::pin(ready(Ok(version)))
    }

    fn subscribe(&self, _: PartitionId) -> watch::Receiver<Arc<LogChain>> {
        self.cached.subscribe()
    }
}

/// An open segment whose write quorum is a majority of `voters`.
pub(crate) fn segment(epoch: Epoch, base: Lsn, voters: &[u32]) -> Segment {
    let members = voters.iter().map(|node| SegmentReplica { node: NodeId(*node), storage: Some(STORAGE) });
    Segment::open(epoch, base, members.collect(), voters.len() / 2 + 1).unwrap()
}

/// A chain whose segments have these first records and voters, and the epochs from 1 on.
pub(crate) fn chain(segments: &[(u64, &[u32])]) -> LogChain {
    let mut chain = LogChain::default();
    for (base, voters) in segments {
        chain = chain.extended(segment(chain.epoch().next(), Lsn(*base), voters));
    }
    chain
}

/// Returns `chain` after a recovery in the next epoch, which has discarded the records from `at` on.
pub(crate) fn recovered(chain: &LogChain, at: Lsn) -> LogChain {
    let voters: Vec<u32> = chain.last().unwrap().nodes().map(|node| node.0).collect();
    chain.continued(Lsn::FIRST, segment(chain.epoch().next(), at, &voters))
}
