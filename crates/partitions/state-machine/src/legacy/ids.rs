//! The ids of invocations and their random seeds before version 7.

use abide_types::{Feature, InvocationId, InvocationTarget};
use xxhash_rust::xxh3::xxh3_64;

pub(crate) fn id_of(
    version: u32,
    target: &InvocationTarget,
    scope: Option<&str>,
    idempotency_key: Option<&str>,
    random: u128,
) -> InvocationId {
    if Feature::OrderedIds.is_in(version) {
        target.ordered_id(scope, idempotency_key, random)
    } else {
        target.hashed_id(scope, idempotency_key, random)
    }
}

pub(crate) fn seed_of(version: u32, id: &InvocationId) -> u64 {
    // The first bytes of the UUID can be a time, which is not random, so the whole id is hashed.
    if Feature::OrderedIds.is_in(version) {
        return xxh3_64(&id.to_bytes());
    }
    let [a, b, c, d, e, f, g, h, ..] = id.uuid();
    u64::from_be_bytes([h, g, f, e, d, c, b, a]) ^ id.partition_key().0.rotate_left(17)
}
