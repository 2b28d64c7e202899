//! Maps keys to partitions: see `docs/interfaces/service-protocol.md`, "Partition keys".

use std::fmt;
use std::ops::RangeInclusive;

use sha2::{Digest, Sha256};
use xxhash_rust::xxh3::xxh3_64;

/// A fixed range of the partition-key space. Numbered from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PartitionId(pub u16);

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// Number of partition keys for the invocations of a plain service.
const SERVICE_BUCKETS: u64 = 512;

/// A 64-bit hash that determines the partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PartitionKey(pub u64);

fn hash_parts(parts: &[&str], number: Option<u64>) -> u64 {
    let mut bytes = Vec::with_capacity(parts.iter().map(|part| part.len() + 1).sum::<usize>() + 8);
    for part in parts {
        bytes.extend_from_slice(part.as_bytes());
        bytes.push(0xFF);
    }
    if let Some(number) = number {
        bytes.extend_from_slice(&number.to_le_bytes());
    }
    xxh3_64(&bytes)
}

impl PartitionKey {
    /// The key of a virtual object or workflow. Equal keys of different services belong to the same
    /// partition.
    pub fn of_key(key: &str) -> Self {
        Self(hash_parts(&[key], None))
    }

    /// The key of invocations with a scope.
    pub fn of_scope(scope: &str) -> Self {
        Self(hash_parts(&[scope], None))
    }

    /// The key of an invocation of a plain service with an idempotency key.
    pub fn of_idempotency_key(service: &str, idempotency_key: &str) -> Self {
        Self::of_bucket(service, hash_parts(&[idempotency_key], None))
    }

    /// The key of an invocation of a plain service without an idempotency key. `random` distributes
    /// invocations over the buckets.
    pub fn of_bucket(service: &str, random: u64) -> Self {
        Self(hash_parts(
            &[service, "unscoped/service"],
            Some(random % SERVICE_BUCKETS),
        ))
    }
}

/// The first half of the SHA-256 hash of the present parts, joined by commas. It is the UUID of
/// invocations that a client can identify by name.
pub(crate) fn named_uuid<'a>(parts: impl IntoIterator<Item = Option<&'a str>>) -> [u8; 16] {
    let mut hash = Sha256::new();
    for (index, part) in parts.into_iter().flatten().enumerate() {
        if index > 0 {
            hash.update(b",");
        }
        hash.update(part.as_bytes());
    }
    let digest = hash.finalize();
    let mut uuid = [0; 16];
    uuid.copy_from_slice(&digest[..16]);
    uuid
}

/// The partition that owns `key` if the key space is divided into `count` equal ranges. `count`
/// must be at least 1.
pub fn partition_of(key: PartitionKey, count: u16) -> PartitionId {
    let size = range_size(count);
    let index = u128::from(key.0) / size;
    // The quotient is less than `count`, which is a u16.
    PartitionId(index as u16)
}

/// The keys that `partition` owns if there are `count` partitions.
pub fn partition_range(partition: PartitionId, count: u16) -> RangeInclusive<PartitionKey> {
    let size = range_size(count);
    let start = u128::from(partition.0) * size;
    let end = (start + size - 1).min(u128::from(u64::MAX));
    PartitionKey(start.min(u128::from(u64::MAX)) as u64)..=PartitionKey(end as u64)
}

fn range_size(count: u16) -> u128 {
    (1u128 << 64).div_ceil(u128::from(count.max(1)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn hashes_match_the_reference() {
        assert_eq!(PartitionKey::of_key("k1").0, 0x548a_e3cb_a540_55b3);
        assert_eq!(
            PartitionKey::of_idempotency_key("greeter", "k10").0,
            0x38c3_2fd8_c406_c8f8
        );
        assert_eq!(PartitionKey::of_scope("tenA").0, 0x4fc3_ea43_0fc5_3530);
    }

    proptest! {
        #[test]
        fn each_key_is_in_the_range_of_its_partition(key: u64, count in 1u16..200) {
            let partition = partition_of(PartitionKey(key), count);
            prop_assert!(partition.0 < count);
            prop_assert!(partition_range(partition, count).contains(&PartitionKey(key)));
        }
    }
}
