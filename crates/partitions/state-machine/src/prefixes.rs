//! The prefixes by which the rows of one object or invocation are scanned.
//!
//! A filter of whole keys cannot tell whether a file has any row of an object, so a scan would read a block of each
//! file. The store therefore adds these prefixes to its filters. Start at [`owner_prefix`].

use abide_types::InvocationId;

use crate::keys::Table;

/// The name of [`owner_prefix`] in table files. The store trusts the filters of each file that has this name, so a
/// function with other results needs another name.
pub const OWNER_PREFIX_NAME: &str = "abide.owner.1";

/// The tables whose keys begin with `key service`.
const OF_OBJECTS: [Table; 4] = [Table::State, Table::Inbox, Table::Promise, Table::PromiseWaiter];
/// The tables whose keys begin with an id, apart from the journal.
const OF_IDS: [Table; 4] = [Table::Sink, Table::StreamPart, Table::Restart, Table::Notification];
const TABLE_AND_ID_BYTES: usize = 1 + InvocationId::LENGTH;
const FIRST_JOURNAL_ROW: &[u8] = &0_u32.to_be_bytes();

/// Returns the beginning of `key` that names its table and its object, invocation or stream. Returns `None` if `key` is
/// too short, or if nothing scans such rows by their owner. `key` can be any bytes, such as the start of a range.
///
/// Invariant: each later key that begins with the result has the same result.
pub fn owner_prefix(key: &[u8]) -> Option<&[u8]> {
    let is_in = |tables: &[Table]| tables.iter().any(|table| key.first() == Some(&(*table as u8)));
    if is_in(&OF_OBJECTS) {
        let after_key = end_of_text(key, 1)?;
        key.get(..end_of_text(key, after_key)?)
    } else if is_in(&OF_IDS) {
        key.get(..TABLE_AND_ID_BYTES)
    } else if is_in(&[Table::Journal]) {
        // Row 0 is read by its key. Most journals have no other row, and so need no second entry in the filter.
        let (prefix, index) = key.split_at_checked(TABLE_AND_ID_BYTES)?;
        (index > FIRST_JOURNAL_ROW).then_some(prefix)
    } else {
        None
    }
}

/// The position after the text whose length is at `start`.
fn end_of_text(key: &[u8], start: usize) -> Option<usize> {
    let length = key.get(start..)?.first_chunk()?;
    (start + length.len()).checked_add(u32::from_be_bytes(*length) as usize)
}

#[cfg(test)]
mod tests {
    use abide_types::{Lsn, PartitionKey};

    use super::*;
    use crate::keys;

    #[test]
    fn the_prefixes_of_this_name_are_pinned() {
        assert_eq!(OWNER_PREFIX_NAME, "abide.owner.1");
        let id = InvocationId::new(PartitionKey(1), [2; 16]);
        let of_object = |table| Some(keys::object_of(table, "Cart", "k"));
        let of_id = |table| Some(keys::rows_of(table, &id));
        let cases = [
            (keys::state("Cart", "k", b"items"), of_object(Table::State)),
            (keys::state_of("Cart", "k"), of_object(Table::State)),
            (keys::inbox("Cart", "k", Lsn(1), 2), of_object(Table::Inbox)),
            (keys::promise("Cart", "k", "paid"), of_object(Table::Promise)),
            (keys::promise_waiters_of("Cart", "k", "paid"), of_object(Table::PromiseWaiter)),
            (keys::journal(&id, 1), of_id(Table::Journal)),
            (keys::sink(&id, Lsn(1), 2), of_id(Table::Sink)),
            (keys::objects_of(Table::State, "k"), None),
            (keys::state_of("Cart", "k").slice(..12), None),
            (keys::journal(&id, 0), None),
            (keys::rows_of(Table::Journal, &id), None),
        ];
        for (key, prefix) in cases {
            assert_eq!(owner_prefix(&key), prefix.as_deref(), "{key:?}");
        }
        let has_prefixes = |table: &u8| owner_prefix(&[&[*table], &[0; 31][..]].concat()).is_some();
        assert_eq!(Vec::from_iter((0..=u8::MAX).filter(has_prefixes)), [2, 4, 6, 7, 15, 16, 31, 35, 36]);
    }

    #[test]
    fn a_key_with_an_impossible_length_has_no_prefix() {
        for length in 0..40 {
            let key = [&[Table::State as u8], &vec![u8::MAX; length][..]].concat();
            assert_eq!(owner_prefix(&key), None);
        }
        assert_eq!(owner_prefix(&[]), None);
    }
}
