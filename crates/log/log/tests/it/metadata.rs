//! The chain of one log in memory, in place of the metadata plane.

use std::sync::Arc;

use abide_log::{BoxFuture, ChainStore, ChainStoreError, LogChain};
use abide_types::PartitionId;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

/// What goes wrong with one publication.
pub enum PublishFault {
    RequestLost,
    ReplyLost,
    /// Another node publishes this chain first.
    PrecededBy(LogChain),
}

#[derive(Default)]
pub struct State {
    pub version: u64,
    pub chain: LogChain,
    pub is_read_only: bool,
    pub next_fault: Option<PublishFault>,
}

#[derive(Default)]
pub struct Metadata {
    state: Mutex<State>,
    cache: watch::Sender<Arc<LogChain>>,
}

impl Metadata {
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub fn chain(&self) -> LogChain {
        self.state().chain.clone()
    }
}

impl State {
    fn publish(&mut self, expected: u64, chain: &LogChain) -> Result<u64, ChainStoreError> {
        let unavailable = Err(ChainStoreError::Unavailable("timed out".into()));
        match self.next_fault.take() {
            Some(PublishFault::RequestLost) => unavailable,
            Some(PublishFault::ReplyLost) => self.publish(expected, chain).and(unavailable),
            Some(PublishFault::PrecededBy(other)) => {
                self.publish(self.version, &other)?;
                self.publish(expected, chain)
            }
            None if self.is_read_only => unavailable,
            None if self.version != expected => Err(ChainStoreError::Conflict),
            None => {
                self.version += 1;
                self.chain = chain.clone();
                Ok(self.version)
            }
        }
    }
}

impl ChainStore for Metadata {
    fn load(&self, _: PartitionId) -> BoxFuture<'_, Result<(u64, LogChain), ChainStoreError>> {
        let version = self.state().version;
        Box::pin(std::future::ready(Ok((version, self.chain()))))
    }

    fn publish<'a>(
        &'a self,
        _: PartitionId,
        expected: u64,
        chain: &'a LogChain,
    ) -> BoxFuture<'a, Result<u64, ChainStoreError>> {
        Box::pin(std::future::ready(self.state().publish(expected, chain)))
    }

    fn subscribe(&self, _: PartitionId) -> watch::Receiver<Arc<LogChain>> {
        self.cache.send_replace(Arc::new(self.chain()));
        self.cache.subscribe()
    }
}
