//! Shares the threads and the network among the replicas of a node that are behind, as all are after a restart.
//!
//! Clients wait for leaders, so leaders catch up first. Followers then get half of the threads. With all threads, they
//! would delay heartbeats and elections for seconds. Start at [`CatchUps::follower`].

use abide_pacing::Bandwidth;
use tokio::sync::{Semaphore, SemaphorePermit, watch};

use crate::limits::ProcessorOptions;

/// The limits for the replicas of a node that have many records to apply or a store to copy.
pub(crate) struct CatchUps {
    /// Each leader holds a receiver while it catches up. Followers wait until no receiver is left.
    leaders: watch::Sender<()>,
    followers: Semaphore,
    copies: Semaphore,
    /// The limit on the data that new or lagging replicas fetch. A replica that catches up in order to lead is exempt.
    pub(crate) bandwidth: Bandwidth,
}

impl CatchUps {
    pub(crate) fn new(threads: usize, options: &ProcessorOptions) -> Self {
        Self {
            leaders: watch::Sender::new(()),
            followers: Semaphore::new(threads.div_ceil(2)),
            copies: Semaphore::new(options.copies_max),
            bandwidth: Bandwidth::new(options.copy_bytes_per_second),
        }
    }

    /// Gives a leader precedence: followers with many records to apply wait until the returned guard is dropped.
    pub(crate) fn leader(&self) -> impl Send + use<> {
        self.leaders.subscribe()
    }

    /// Waits for a permit to copy the store of another replica.
    pub(crate) async fn copy(&self) -> Option<SemaphorePermit<'_>> {
        self.copies.acquire().await.ok()
    }

    /// Waits for a follower's permit to apply many records, and then until no leader has precedence.
    pub(crate) async fn follower(&self) -> Option<SemaphorePermit<'_>> {
        let permit = self.followers.acquire().await.ok();
        self.leaders.closed().await;
        permit
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn followers_wait_for_all_leaders_and_for_each_other() {
        let catch_ups = CatchUps::new(2, &ProcessorOptions::default());
        for _ in 0..2 {
            let mut leaders = vec![catch_ups.leader(), catch_ups.leader()];
            while let Some(_leader) = leaders.pop() {
                assert!(catch_ups.follower().now_or_never().is_none());
            }
            let first = catch_ups.follower().now_or_never().flatten();
            assert!(first.is_some());
            assert!(catch_ups.follower().now_or_never().is_none());
        }
    }
}
