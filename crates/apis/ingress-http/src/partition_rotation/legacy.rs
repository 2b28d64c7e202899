//! Steers a call to a partition while the state machine is older than version 7.
//!
//! Such versions find the partition of an idempotency key only by its hash. The ingress therefore tries keys until the
//! hash of one fits.

use abide_types::{PartitionId, ServiceKeys, generated_key, partition_of};
use ulid::ULID_LEN;

/// The search ends after this many times the expected number of tries, because a partition can have no keys of a
/// service.
const TRIES_FACTOR: usize = 8;

/// Returns the first ULID from `unique` on that belongs to one of the `chosen` partitions, or `unique` if none is
/// found.
pub(super) fn search(service: &str, unique: u128, chosen: &[PartitionId], partitions: u16) -> u128 {
    let tries = TRIES_FACTOR * usize::from(partitions) / chosen.len();
    let mut text = [0; ULID_LEN];
    let is_chosen = |candidate: &u128| {
        let key = generated_key(*candidate, &mut text);
        let key = ServiceKeys::Few.key(service, Some(key), 0);
        chosen.contains(&partition_of(key, partitions))
    };
    (unique..).take(tries).find(is_chosen).unwrap_or(unique)
}
