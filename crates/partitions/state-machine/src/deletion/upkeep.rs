//! The *upkeep*: the work that a record does after its last command. It indexes invocations of earlier versions,
//! deletes expired invocations and streams, and deletes the pieces of large values that are no longer used.
//!
//! Deleting must keep up with writing at any rate, whichever replica leads. A record therefore earns an *allowance* of
//! two rows for each journal entry or similar row that it writes. Each kind of work may then process that many rows. An
//! allowance that is not used does not carry over to the next record.
//!
//! An idle partition earns nothing. Its leader proposes a `Cleanup`, which adds to the allowance of its record. Start
//! at [`Transaction::do_upkeep`].

use abide_types::{Feature, Lsn};

use crate::apply::{Allowance, Expired, Transaction};
use crate::store::StoreError;

/// The rows that a record may delete for each journal entry and each piece that it writes. Two are enough, because an
/// invocation has its own row and at most one row for each entry.
const ROWS_A_WRITE: usize = 2;

impl Transaction<'_> {
    /// Increases the allowance of this record. Called for each written row that the upkeep will have to delete later.
    pub(crate) fn earn_upkeep(&mut self) {
        self.allowance.rows += ROWS_A_WRITE;
    }

    /// Notes the last record that the leader had applied when it proposed the current command. The upkeep may delete
    /// the pieces that had no references after that record; see [`crate::values::references`].
    pub(crate) fn note_seen(&mut self, seen: u64) {
        self.allowance.seen = self.allowance.seen.max(Some(Lsn(seen)));
    }

    /// Does the upkeep with the allowance of this record, and returns how many expired invocations it has deleted.
    pub(crate) fn do_upkeep(&mut self) -> Result<Expired, StoreError> {
        if !self.has(Feature::History) {
            return Ok(Expired::default());
        }
        let Allowance { rows, seen } = std::mem::take(&mut self.allowance);
        if rows == 0 {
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
