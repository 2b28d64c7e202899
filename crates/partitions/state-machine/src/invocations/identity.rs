//! Distinguishes a new invocation from all others, including earlier ones with the same id.
//!
//! The id of a workflow's run follows from its key, and that of an idempotent request from its idempotency key. Both
//! keys can be used again when their retention has passed. Each run therefore gets its own random seed, and a *run tag*
//! that is part of the ids of its awakeables.

use abide_types::{Feature, InvocationId};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::apply::Transaction;
use crate::proto::{HandlerKind, Invocation};

impl Transaction<'_> {
    /// Sets the random seed of a new invocation, and its run tag if its id can be reused. The seed is never 0, which
    /// older SDKs read as absent.
    pub(crate) fn identify(&self, id: &InvocationId, invocation: &mut Invocation) {
        if !self.has(Feature::DistinctRuns) {
            invocation.random_seed = seed_of_id(id, self.term.version).max(1);
            return;
        }
        // The time distinguishes clusters, whose incarnations can be equal.
        let mut run = [0; InvocationId::LENGTH + 16];
        run[..24].copy_from_slice(&id.to_bytes());
        run[24..32].copy_from_slice(&invocation.incarnation.to_be_bytes());
        run[32..].copy_from_slice(&self.at.0.to_be_bytes());
        let hash = xxh3_128(&run);
        invocation.random_seed = (hash as u64).max(1);
        let is_workflow = invocation.target.as_ref().is_some_and(|target| target.handler_kind() == HandlerKind::Run);
        if is_workflow || invocation.idempotency_key.is_some() {
            invocation.run = ((hash >> 64) as u32).max(1);
        }
    }
}

/// The seed before version 7.
fn seed_of_id(id: &InvocationId, version: u32) -> u64 {
    // The first bytes of the UUID can be a time, which is not random, so the whole id is hashed.
    if Feature::OrderedIds.is_in(version) {
        return xxh3_64(&id.to_bytes());
    }
    let [a, b, c, d, e, f, g, h, ..] = id.uuid();
    u64::from_be_bytes([h, g, f, e, d, c, b, a]) ^ id.partition_key().0.rotate_left(17)
}
