//! Decides whether a state may replace the store of a replica.
//!
//! A snapshot or another replica can be older than the store. Such a state may replace the store only if the log still
//! has all records in between. For example, a single node trims its log as soon as its store is flushed. Yesterday's
//! snapshot then cannot replace today's damaged store. Start at [`Requirement::check`].

use abide_log::{LogChain, LogReader, Segment};
use abide_partition_store::PartitionReader;
use abide_types::{Epoch, Lsn, PartitionId, error_chain};

use crate::node::chain_store::superseded;
use crate::node::context::Context;

/// What the replacement of a store has to provide.
#[derive(Debug, Clone, Copy)]
pub(super) struct Requirement {
    pub(super) partition: PartitionId,
    /// The log is known to lack the records before this one.
    pub(super) first: Lsn,
    /// The effects that the store has, and that must not be lost.
    pub(super) effects: Effects,
}

/// The records whose effects a store has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effects {
    /// The records up to this LSN, which is zero for an empty store.
    Until(Lsn),
    /// Possibly all committed records, because the store's applied LSN is lost.
    Unknown,
}

impl Effects {
    pub(super) fn of(store: &PartitionReader) -> Self {
        store.verified_position().map_or(Self::Unknown, |(applied, _)| Self::Until(applied))
    }
}

impl Requirement {
    /// Checks whether a state that has applied the records up to `applied` may replace the store. For `history`, see
    /// [`abide_partition_store::PartitionStore::history`].
    ///
    /// # Errors
    /// The state may not replace the store. The error gives the reason for operators.
    pub(super) async fn check(&self, context: &Context, applied: Lsn, history: Epoch) -> Result<(), String> {
        if applied.next() < self.first {
            return Err(format!("it ends before {}", self.first));
        }
        let chain = context.chains.subscribe(self.partition).borrow().clone();
        if let Some(mark) = superseded(&chain, history, applied) {
            let at = mark.at;
            return Err(format!("it contains record {at}, which the log was recovered without"));
        }
        let last = match self.effects {
            Effects::Until(last) if last <= applied => return Ok(()),
            Effects::Until(last) => last,
            Effects::Unknown => self
                .local_tail(context, &chain)
                .ok_or("the log server of this node cannot tell where the log ends")?
                .previous(),
        };
        self.read_log(context, &chain, applied.next(), last).await
    }

    /// Reads the records from `from` to `last`, which checks that they exist and are intact.
    async fn read_log(&self, context: &Context, chain: &LogChain, mut from: Lsn, last: Lsn) -> Result<(), String> {
        let log = &context.log;
        let bytes_max = context.options.read_bytes_max;
        while from <= last {
            let page = LogReader::read_page(log, self.partition, chain, from, bytes_max).await;
            match page.map_err(|error| error_chain(&error))?.last() {
                Some(record) => from = record.lsn().next(),
                // After a restart, a log server returns its latest records only when the next leader has committed them
                // again.
                None if self.stores_locally(context, chain, from, last) => break,
                None => return Err(format!("no log server has record {from}")),
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Whether this node's log server has the records from `from` to `last` in the open segment.
    fn stores_locally(&self, context: &Context, chain: &LogChain, from: Lsn, last: Lsn) -> bool {
        let trimmed = context.log.local().map(|server| server.tail(self.partition).trimmed);
        chain.last().is_some_and(|open| open.base() <= from)
            && trimmed.is_some_and(|trimmed| trimmed <= from)
            && self.local_tail(context, chain) > Some(last)
    }

    /// The end of the open segment on this node's log server.
    pub(super) fn local_tail(&self, context: &Context, chain: &LogChain) -> Option<Lsn> {
        let epoch = chain.last().map(Segment::epoch)?;
        let stored = context.log.local()?.tail(self.partition).segments;
        stored.iter().find(|segment| segment.epoch == epoch).map(|segment| segment.tail)
    }
}
