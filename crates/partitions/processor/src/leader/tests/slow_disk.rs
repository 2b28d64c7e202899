//! Controls when the reads of a store's only thread for reading ahead end.

use std::sync::mpsc;

use abide_partition_store::{BackgroundReader, Parallelism, PartitionStore, StoreOptions};

/// The reads of one store.
pub(super) struct SlowDisk {
    reader: BackgroundReader,
    /// Set while the thread is stalled. Dropping it ends the stall.
    stall: Option<mpsc::Sender<()>>,
}

impl SlowDisk {
    /// The options that the store needs.
    pub(super) fn options() -> StoreOptions {
        let parallelism = Parallelism { read_ahead_threads: 1, ..Parallelism::default() };
        StoreOptions { parallelism, ..StoreOptions::default() }
    }

    pub(super) fn of(store: &PartitionStore) -> Self {
        Self { reader: store.background().clone(), stall: None }
    }

    /// Keeps further reads waiting.
    pub(super) fn stall(&mut self) {
        let (stall, end) = mpsc::channel();
        drop(self.reader.read(move |_| end.recv()));
        self.stall = Some(stall);
    }

    pub(super) fn resume(&mut self) {
        self.stall = None;
    }

    /// Lets the other tasks run, and the reads that they start, unless those are stalled.
    pub(super) async fn settle(&self) {
        for _ in 0..10 {
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
            if self.stall.is_none() {
                futures::executor::block_on(self.reader.read(|_| ()));
            }
        }
    }
}
