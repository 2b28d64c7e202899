//! Property tests of the index of sealed files, and of the content of frames.

#![allow(clippy::unwrap_used, reason = "tests")]

use proptest::collection::vec;
use proptest::prelude::*;
use rocksdb::WriteBatch;

use super::*;
use crate::changes::{self, Change};
use crate::span::Span;

const SEGMENT: SegmentId = (PartitionId(1), Epoch(2));

/// `values` has the distance from the previous record, and the size.
fn run(first: u64, values: &[(u64, u64)]) -> Run {
    let mut end = 0;
    let values = values.iter().map(|(distance, size)| {
        end += distance + size;
        end - size..end
    });
    Run { segment: SEGMENT, file: 3, first: Lsn(first), committed: Lsn(first), values: values.collect() }
}

/// Small numbers, and those near the limits of their types.
fn number() -> impl Strategy<Value = u64> {
    prop_oneof![4 => 0..9_u64, 1 => u64::MAX - 2.., 1 => any::<u64>()]
}

#[test]
fn the_format_of_the_index_is_stable() {
    let run = run(5, &[(4200, 100), (20, 12)]);
    let (key, value) = run.rows().next().unwrap();
    assert_eq!(key, Key::Run(SEGMENT.0, SEGMENT.1, Lsn(6)));
    let extents = Extent::encode_all(3, &[run.extent()]);
    expect_test::expect![[r#"
        [e4, 10, 46, b4, 03, 05, e8, 20, 64, 14, 0c]
        [be, 37, a7, 26, 01, 02, 05, 07, 70]"#]]
    .assert_eq(&format!("{value:02x?}\n{extents:02x?}"));
}

#[test]
fn a_long_run_has_several_rows() {
    let run = run(7, &[(23, 100); 2 * ROW_RECORDS_MAX + 1]);
    let rows = run.rows().map(|(key, value)| Run::from_row(key, &value).unwrap());
    let rows: Vec<Run> = rows.collect();
    let ends: Vec<_> = rows.iter().map(|row| (row.first.0, row.end().0)).collect();
    assert_eq!(ends, [(7, 1031), (1031, 2055), (2055, 2056)]);
    assert!(rows.into_iter().flat_map(|row| row.values).eq(run.values));
}

proptest! {
    #[test]
    fn a_row_is_decoded_as_written_or_not_at_all(first in 1..1_u64 << 40, values in vec((0..1_u64 << 22, 12..1_u64 << 22), 1..30), at: usize, flip in 1_u8..) {
        let run = run(first, &values);
        let (key, mut row) = run.rows().next().unwrap();
        let mut extents = Extent::encode_all(3, &[run.extent()]);
        prop_assert_eq!(Extent::decode_all(3, &extents), Some(vec![run.extent()]));
        prop_assert_eq!(Extent::decode_all(4, &extents), None);
        prop_assert_eq!(Run::from_row(Key::Run(SEGMENT.0, SEGMENT.1, run.end()), &row), None);
        prop_assert_eq!(Run::from_row(key, &row), Some(run));
        for value in [&mut row, &mut extents] {
            let at = at % value.len();
            value[at] ^= flip;
        }
        prop_assert_eq!(Run::from_row(key, &row), None);
        prop_assert_eq!(Extent::decode_all(3, &extents), None);
    }

    #[test]
    fn no_numbers_with_a_valid_checksum_cause_a_panic(last in number(), numbers in vec(number(), 0..12), from in number(), end in number()) {
        let key = Key::Run(SEGMENT.0, SEGMENT.1, Lsn(last));
        let wanted = Lsn(from)..Lsn(end);
        if let Some(run) = Run::from_row(key, &encode(key, numbers.clone())) {
            prop_assert!(run.contains(Lsn(last)));
            let locations: Vec<_> = run.locations(wanted.clone()).collect();
            for span in Span::split(&locations).filter(|span| span.bytes().end - span.bytes().start < 4096) {
                prop_assert_eq!(span.records(vec![1; span.bytes().count()]), []);
            }
        }
        for extent in Extent::decode_all(3, &encode(Key::Sealed(3), numbers)).unwrap_or_default() {
            let overlaps = from.max(extent.records.start.0) < end.min(extent.records.end.0);
            prop_assert_eq!(extent.bytes_in(&wanted) > 0, overlaps);
        }
    }

    #[test]
    fn the_changes_of_a_frame_are_those_of_its_batch(writes in vec((0..3, vec(any::<u8>(), 0..20), vec(any::<u8>(), 0..200)), 0..6), at: usize, flip: u8) {
        let mut batch = WriteBatch::default();
        for (kind, key, value) in &writes {
            match kind {
                0 => batch.put(key, value),
                1 => batch.delete(key),
                _ => batch.delete_range(key, value),
            }
        }
        let mut payload = batch.data().to_vec();
        let mut copy = WriteBatch::default();
        for change in changes::decode(&payload).unwrap() {
            match change {
                Change::Put(key, value) => copy.put(key, &payload[value]),
                Change::Delete(key) => copy.delete(key),
                Change::DeleteRange(from, to) => copy.delete_range(from, to),
            }
        }
        prop_assert_eq!(copy.data(), batch.data());
        let at = at % payload.len();
        payload[at] ^= flip;
        changes::decode(&payload);
        changes::decode(&payload[..at]);
    }
}
