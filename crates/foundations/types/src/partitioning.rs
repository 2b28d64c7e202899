//! Maps keys to partitions: see `docs/reference/service-protocol.md`, "Partition keys".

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

/// The number of [`ServiceKeys::Few`].
const SERVICE_BUCKETS: u64 = 512;
/// The number of [`ServiceKeys::Many`] is this power of two. More keys would scatter the rows of a partition.
const MANY_KEYS_BITS: u32 = 14;
/// Up to this number of partitions, a new cluster has [`ServiceKeys::Few`].
const FEW_KEYS_PARTITIONS_MAX: u16 = 24;

/// The partition keys of a plain service. Fixed when a cluster is provisioned, because idempotency keys and records of
/// other systems have to reach the same partition each time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ServiceKeys {
    /// 512 hashes, which give the same ids as in Restate. They are too uneven for many partitions.
    #[default]
    Few,
    /// 16,384 keys at equal distances.
    Many,
}

impl ServiceKeys {
    /// The keys of a new cluster with this number of partitions.
    pub const fn of_new_cluster(partitions: u16) -> Self {
        if partitions <= FEW_KEYS_PARTITIONS_MAX { Self::Few } else { Self::Many }
    }

    /// The key of an invocation of `service`. Without an idempotency key, `random` selects it.
    pub fn key(self, service: &str, idempotency_key: Option<&str>, random: u64) -> PartitionKey {
        let number = idempotency_key.map_or(random, |key| hash_parts(&[key], None));
        match self {
            Self::Few => PartitionKey::of_bucket(service, number),
            Self::Many => PartitionKey::spaced(service, number, MANY_KEYS_BITS),
        }
    }
}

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

    /// One of 2^`width` keys of a plain service at equal distances. It begins with the last `width` bits of `number`.
    pub(crate) fn spaced(service: &str, number: u64, width: u32) -> Self {
        Self(number << (u64::BITS - width) | Self::of_bucket(service, 0).0 >> width)
    }

    fn of_bucket(service: &str, random: u64) -> Self {
        Self(hash_parts(&[service, "unscoped/service"], Some(random % SERVICE_BUCKETS)))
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
        assert_eq!(ServiceKeys::Few.key("greeter", Some("k10"), 0).0, 0x38c3_2fd8_c406_c8f8);
        assert_eq!(PartitionKey::of_scope("tenA").0, 0x4fc3_ea43_0fc5_3530);
    }

    #[test]
    fn many_keys_reach_all_partitions_equally() {
        for (service, count) in [("greeter", 25), ("Cart", 240), ("mail", 960)] {
            let mut keys = vec![0; usize::from(count)];
            for number in 0..1 << MANY_KEYS_BITS {
                let key = ServiceKeys::of_new_cluster(count).key(service, None, number);
                keys[usize::from(partition_of(key, count).0)] += 1;
            }
            let least = (1 << MANY_KEYS_BITS) / count;
            assert!(keys.iter().all(|count| (least..=least + 1).contains(count)));
        }
        assert_eq!(ServiceKeys::of_new_cluster(24), ServiceKeys::Few);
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
