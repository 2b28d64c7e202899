//! Shares threads, memory and the network among the replicas of a node that are behind, as all are after a restart.
//!
//! Clients wait for leaders, so leaders catch up first. Followers then get half of the threads. With all threads, they
//! would delay heartbeats and elections for seconds. Start at [`CatchUps::follower`].

use std::time::Duration;

use abide_log::{Found, ReadError};
use abide_memory::{MemoryPool, Reservation};
use abide_pacing::Bandwidth;
use tokio::sync::{Semaphore, SemaphorePermit, watch};

use crate::limits::ProcessorOptions;

/// A read up to this size needs no reservation. It is twice the size that replicas ask for, so only a large record
/// exceeds it.
const FREE_BYTES: usize = 2 << 20;
/// How long a read may keep reserved memory. A read retries until a replica answers, and the memory would meanwhile be
/// missing for the other logs.
const RESERVED_READ_TIMEOUT: Duration = Duration::from_secs(15);

/// The limits for the replicas of a node that have many records to apply or a store to copy.
pub(crate) struct CatchUps {
    /// Each leader holds a receiver while it catches up. Followers wait until no receiver is left.
    leaders: watch::Sender<()>,
    followers: Semaphore,
    copies: Semaphore,
    large_records: MemoryPool,
    /// The limit on the data that new or lagging replicas fetch. A replica that catches up in order to lead is exempt.
    pub(crate) bandwidth: Bandwidth,
}

impl CatchUps {
    pub(crate) fn new(threads: usize, options: &ProcessorOptions) -> Self {
        Self {
            leaders: watch::Sender::new(()),
            followers: Semaphore::new(threads.div_ceil(2)),
            copies: Semaphore::new(options.copies_max),
            large_records: MemoryPool::new("large records", options.large_records_bytes_max),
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

    /// The memory for the reads of one replica.
    pub(crate) fn reads(&self) -> LogReads {
        LogReads { pool: self.large_records.clone(), needed: 0 }
    }
}

/// Keeps the reads of a replica within the node's memory for large records.
///
/// A read returns at least one record, whose size is not known before. If a record of 30 MB finds no memory, the
/// replica therefore drops it, waits for 30 MB, and reads it again.
pub(crate) struct LogReads {
    pool: MemoryPool,
    /// The size of the last read, if it was dropped.
    needed: usize,
}

impl LogReads {
    /// Whether the next read waits for memory first, in a queue with the other replicas.
    pub(crate) fn needs_memory(&self) -> bool {
        self.needed > 0
    }

    /// Runs `read`, and returns its records with their memory. After `None`, the caller reads again. Cancel-safe.
    pub(crate) async fn read(
        &mut self,
        read: impl Future<Output = Result<Found, ReadError>>,
    ) -> Result<Option<(Found, Reservation)>, ReadError> {
        let mut memory = self.pool.reserve(self.needed).await;
        let found = if self.needs_memory() {
            let Ok(found) = abide_clock::timeout(RESERVED_READ_TIMEOUT, read).await else {
                self.needed = 0;
                return Ok(None);
            };
            found?
        } else {
            read.await?
        };
        let bytes = found.weight();
        let fits = bytes <= FREE_BYTES || self.pool.try_grow(&mut memory, bytes);
        self.needed = if fits { 0 } else { bytes };
        Ok(fits.then_some((found, memory)))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use abide_clock::simulated::{self, Simulated};
    use abide_log::Record;
    use abide_types::{Epoch, Lsn, PartitionId};
    use futures::FutureExt as _;

    use super::*;

    const LARGE: usize = 3 << 20;

    #[test]
    fn a_record_that_cannot_be_read_again_returns_its_memory() {
        let _clock = Simulated::begin();
        let pool = MemoryPool::new("test", LARGE);
        let mut reads = LogReads { pool: pool.clone(), needed: LARGE };
        let mut reading = Box::pin(reads.read(std::future::pending()));
        assert!(reading.as_mut().now_or_never().is_none());
        assert_eq!(pool.used(), LARGE);
        simulated::advance();
        assert!(matches!(reading.now_or_never(), Some(Ok(None))));
        assert_eq!((pool.used(), reads.needs_memory()), (0, false));
    }

    #[test]
    fn a_replica_waits_for_memory_without_its_large_record() {
        let _clock = Simulated::begin();
        let options = ProcessorOptions { large_records_bytes_max: LARGE, ..ProcessorOptions::default() };
        let catch_ups = CatchUps::new(2, &options);
        let reads = Cell::new(0);
        let record = async |bytes| {
            reads.set(reads.get() + 1);
            let record = Record::new(PartitionId(0), Epoch(1), Lsn(1), vec![0; bytes].into());
            Ok(Found { records: vec![record], borrowed: false })
        };
        let first = catch_ups.reads().read(record(LARGE)).now_or_never();
        let mut second = catch_ups.reads();
        assert!(matches!(second.read(record(LARGE)).now_or_never(), Some(Ok(None))));
        assert!(second.read(record(LARGE)).now_or_never().is_none());
        assert_eq!(reads.get(), 2);
        assert!(matches!(catch_ups.reads().read(record(1000)).now_or_never(), Some(Ok(Some(_)))));
        drop(first);
        assert!(matches!(second.read(record(LARGE)).now_or_never(), Some(Ok(Some(_)))));
    }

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
