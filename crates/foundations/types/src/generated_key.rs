//! The idempotency keys that an ingress generates for calls without one.
//!
//! Such a key is a ULID with four letters in lower case. The UUID of its invocation begins with the time of the key, so
//! that rows are stored in the order of their arrival, and a backlog is read block by block. Start at
//! [`generated_key`].
//!
//! A key can also select its partition: see [`with_partition`].

use ulid::{ULID_LEN, Ulid};

use crate::partitioning::{PartitionId, PartitionKey, partition_range};

/// The first 20 random bits of a marked ULID, and their text. No other source of ULIDs mixes the cases.
const MARK: u128 = 0b01010_01011_01101_01110;
const MARK_TEXT: &[u8] = b"abde";
const MARK_SHIFT: u32 = 60;
const MARK_MASK: u128 = 0xF_FFFF << MARK_SHIFT;
const MARK_PLACE: std::ops::Range<usize> = 10..14;
/// The bytes of a ULID that are its time.
pub(crate) const TIME_BYTES: usize = 6;
/// The first five bits of a ULID, which its time leaves zero until the year 2248, state how many of the random bits
/// after the mark are the beginning of the partition key.
const WIDTH_SHIFT: u32 = 123;

/// Gives a ULID the mark, which leaves it 60 random bits.
pub fn with_mark(ulid: u128) -> u128 {
    ulid & !MARK_MASK | MARK << MARK_SHIFT
}

fn has_mark(ulid: u128) -> bool {
    ulid & MARK_MASK == MARK << MARK_SHIFT
}

/// Changes a marked ULID so that, as an idempotency key of `service`, it belongs to `partition` of `count`.
///
/// It uses no more random bits than the number of a partition has. All such keys of a service and a partition have the
/// same partition key, so that their rows are adjacent.
pub fn with_partition(ulid: u128, service: &str, partition: PartitionId, count: u16) -> u128 {
    let width = u32::from(count).next_power_of_two().ilog2().max(1);
    // The keys of the service are this far apart, and no range is shorter.
    let step = 1 << (u64::BITS - width);
    let lowest = PartitionKey::spaced(service, 0, width).0;
    let start = partition_range(partition, count).start().0;
    let first_bits = start.saturating_sub(lowest).div_ceil(step);
    let shift = MARK_SHIFT - width;
    let replaced = u128::MAX << WIDTH_SHIFT | ((1 << width) - 1) << shift;
    ulid & !replaced | u128::from(width) << WIDTH_SHIFT | u128::from(first_bits) << shift
}

/// The partition key that [`with_partition`] has put into a marked ULID.
pub(crate) fn selected_partition_key(ulid: u128, service: &str) -> Option<PartitionKey> {
    let width = (ulid >> WIDTH_SHIFT) as u32;
    (width > 0).then(|| PartitionKey::spaced(service, ulid as u64 >> (MARK_SHIFT - width), width))
}

/// Writes a ULID as an idempotency key.
pub fn generated_key(ulid: u128, text: &mut [u8; ULID_LEN]) -> &str {
    let key = Ulid::from(ulid).array_to_str(text);
    if has_mark(ulid) {
        key[MARK_PLACE].make_ascii_lowercase();
    }
    key
}

/// The ULID of a key that is exactly as [`generated_key`] writes a marked one.
pub fn parse_generated_key(key: &str) -> Option<u128> {
    if key.as_bytes().get(MARK_PLACE) != Some(MARK_TEXT) {
        return None;
    }
    let ulid = Ulid::from_string(key).ok()?.into();
    (generated_key(ulid, &mut [0; ULID_LEN]) == key).then_some(ulid)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::partition_of;

    proptest! {
        #[test]
        fn a_key_selects_any_partition_of_any_cluster(
            ulid: u128,
            service in "[a-z]{1,8}",
            count in prop_oneof![1..300u16, 1..=u16::MAX],
            number: u16,
        ) {
            for partition in [0, number % count, count - 1].map(PartitionId) {
                let ulid = with_partition(with_mark(ulid), &service, partition, count);
                let parsed = parse_generated_key(generated_key(ulid, &mut [0; ULID_LEN]));
                let key = parsed.and_then(|ulid| selected_partition_key(ulid, &service));
                prop_assert_eq!(key.map(|key| partition_of(key, count)), Some(partition));
            }
        }

        #[test]
        fn only_marked_keys_are_recognized(ulid: u128) {
            let marked = with_mark(ulid);
            let text = &mut [0; ULID_LEN];
            prop_assert_eq!(parse_generated_key(generated_key(marked, text)), Some(marked));
            for unmarked in [ulid, marked ^ 1 << MARK_SHIFT].into_iter().filter(|ulid| !has_mark(*ulid)) {
                prop_assert_eq!(parse_generated_key(generated_key(unmarked, text)), None);
            }
        }
    }

    #[test]
    fn keys_of_clients_are_not_mistaken_for_generated_ones() {
        assert!(parse_generated_key("01KD000000abde00000000000X").is_some());
        for key in [
            "01KD000000ABDE00000000000X",
            "01kd000000abde00000000000x",
            "91KD000000abde00000000000X",
            "01KD000000abde00000000000XY",
            "01KD000000abde0000000000\u{e9}",
            "",
        ] {
            assert_eq!(parse_generated_key(key), None, "{key}");
        }
    }
}
