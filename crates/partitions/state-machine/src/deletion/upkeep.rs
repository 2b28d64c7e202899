//! The work that each record does after its commands: it deletes what has expired, collects garbage, and indexes the
//! invocations of earlier versions.
//!
//! A record earns this work by what it writes, so deleting keeps up with any rate, whichever replica leads. An idle
//! leader orders more with a `Cleanup`. Start at [`Transaction::do_upkeep`].

use abide_types::{Feature, Lsn};

use crate::apply::{Allowance, Expired, Transaction};
use crate::store::StoreError;

/// The rows that a record may delete for each journal entry and each piece that it writes. An invocation has one row
/// more than it has entries.
const ROWS_A_WRITE: usize = 2;

impl Transaction<'_> {
    /// Takes note of a row that the upkeep will have to delete.
    pub(crate) fn earn_upkeep(&mut self) {
        self.allowance.rows += ROWS_A_WRITE;
    }

    /// Takes note of the last record that the leader had applied when it proposed the current command.
    pub(crate) fn note_seen(&mut self, seen: u64) {
        self.allowance.seen = self.allowance.seen.max(Some(Lsn(seen)));
    }

    /// Uses up the allowance of the record.
    pub(crate) fn do_upkeep(&mut self) -> Result<Expired, StoreError> {
        let Allowance { rows, seen } = std::mem::take(&mut self.allowance);
        if rows == 0 || !self.has(Feature::History) {
            return Ok(Expired::default());
        }
        self.index_earlier(rows)?;
        let before = self.reads.rows.get();
        let expired = Expired { invocations: self.expire_due(rows)?, rows_read: self.reads.rows.get() - before };
        self.expire_streams(rows)?;
        if let Some(seen) = seen {
            self.collect_garbage(seen, rows)?;
        }
        Ok(expired)
    }
}
