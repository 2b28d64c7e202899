//! Remembers which leaders have written a partition's log. Start at [`Lineage::author_of`].
//!
//! Equal positions do not prove that two stores share a history. After a recovery, or after data directories were put
//! back, a log reaches the same LSNs and even the same epochs with other records. But each leader begins with an
//! announcement, and writes all records up to the next one. The LSN and the time of that announcement identify it.
//!
//! For example, a store has applied record 90, after an announcement at 50. It is a prefix of another store that has
//! the same announcement at 50, has applied record 90, and has no further announcement up to there.

use abide_types::{Epoch, Lsn, Timestamp};
use bytes::{Buf as _, BufMut as _, Bytes};

use crate::keys::{self, Table};
use crate::proto::Sink;
use crate::store::{Store, StoreError};
use crate::term::Term;

/// The number of announcements that a store remembers. Their row stays too small for a blob file.
const ANNOUNCEMENTS_MAX: usize = 250;
const ANNOUNCEMENT_BYTES: usize = 16;

/// The record with which a leader began to write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Announcement {
    /// Its position.
    pub lsn: Lsn,
    /// The time at which the leader wrote it.
    pub at: Timestamp,
}

/// The last announcements that a store has applied, the oldest first. Empty before version 10.
#[derive(Debug, Clone, Default)]
pub struct Lineage(Bytes);

impl Lineage {
    /// Reads the lineage of a store.
    ///
    /// # Errors
    /// The row cannot be read.
    pub fn read(store: &dyn Store) -> Result<Self, StoreError> {
        let row = store.get(&keys::table_start(Table::Lineage))?;
        Ok(Self(row.unwrap_or_default()))
    }

    /// The announcement of the leader that wrote the applied record `lsn`. `None` if the lineage begins later.
    pub fn author_of(&self, lsn: Lsn) -> Option<Announcement> {
        self.announcements().rfind(|announcement| announcement.lsn <= lsn)
    }

    /// Whether a recovery has discarded the record that created `sink`, a waiter of this partition. That is proven if
    /// another leader has written the record at its position.
    pub fn has_lost(&self, sink: &Sink) -> bool {
        let author = self.author_of(Lsn(sink.lsn));
        author.is_some_and(|author| author.at.0 != sink.announced_at)
    }

    fn announcements(&self) -> impl DoubleEndedIterator<Item = Announcement> {
        let decode = |mut bytes: &[u8]| Announcement { lsn: Lsn(bytes.get_u64()), at: Timestamp(bytes.get_u64()) };
        self.0.as_chunks::<ANNOUNCEMENT_BYTES>().0.iter().map(move |bytes| decode(bytes))
    }

    fn with(&self, announcement: Announcement) -> Self {
        let forgotten = self.0.len().saturating_sub((ANNOUNCEMENTS_MAX - 1) * ANNOUNCEMENT_BYTES);
        let mut row = self.0[forgotten..].to_vec();
        row.put_u64(announcement.lsn.0);
        row.put_u64(announcement.at.0);
        Self(row.into())
    }
}

impl From<Bytes> for Lineage {
    /// Takes the value of the row, as a scan returns it.
    fn from(row: Bytes) -> Self {
        Self(row)
    }
}

/// The epoch of the leader that wrote the last record of a store. Zero before version 3.
///
/// # Errors
/// The row cannot be read.
pub fn last_epoch(store: &dyn Store) -> Result<Epoch, StoreError> {
    Ok(Epoch(Term::read(store)?.epoch))
}

/// Reads the term of a store, with the time of its last announcement.
pub(crate) fn read_term(store: &dyn Store) -> Result<Term, StoreError> {
    let last = Lineage::read(store)?.announcements().next_back();
    let announced_at = last.map(|last| last.at).unwrap_or_default();
    Ok(Term { announced_at, ..Term::read(store)? })
}

/// Adds the announcement in the record `lsn`.
pub(crate) fn extend(store: &mut dyn Store, lsn: Lsn, at: Timestamp) -> Result<(), StoreError> {
    let lineage = Lineage::read(store)?.with(Announcement { lsn, at });
    store.put(keys::table_start(Table::Lineage), lineage.0);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lineage(announcements: impl IntoIterator<Item = (u64, u64)>) -> Lineage {
        let add = |lineage: Lineage, (lsn, at)| lineage.with(Announcement { lsn: Lsn(lsn), at: Timestamp(at) });
        announcements.into_iter().fold(Lineage::default(), add)
    }

    #[test]
    fn two_histories_agree_only_up_to_their_fork() {
        let kept = lineage([(1, 1000), (50, 9000)]);
        // The first leader has written further, or another one has begun at the same position.
        for abandoned in [lineage([(1, 1000)]), lineage([(1, 1000), (50, 2000)])] {
            assert_eq!(abandoned.author_of(Lsn(49)), kept.author_of(Lsn(49)));
            assert_ne!(abandoned.author_of(Lsn(50)), kept.author_of(Lsn(50)));
        }
    }

    #[test]
    fn a_waiter_is_lost_only_if_another_leader_has_written_its_position() {
        let history = lineage([(10, 5000), (50, 2000)]);
        let is_lost = |lsn, announced_at| history.has_lost(&Sink { lsn, announced_at, ..Sink::default() });
        assert!(is_lost(50, 5000));
        assert!(!is_lost(49, 5000));
        assert!(!is_lost(50, 2000));
        assert!(!is_lost(9, 1000), "the lineage begins later");
        assert!(!is_lost(0, 0), "an earlier version has created it");
    }

    #[test]
    fn a_forgotten_announcement_proves_nothing() {
        let long = lineage((1..=300).map(|number| (10 * number, number)));
        assert_eq!(long.author_of(Lsn(509)), None);
        assert_eq!(long.author_of(Lsn(519)), Some(Announcement { lsn: Lsn(510), at: Timestamp(51) }));
    }
}
