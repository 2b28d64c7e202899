//! Distinguishes a new invocation from all others, including earlier ones with the same id.
//!
//! The id of a workflow's run follows from its key, and that of an idempotent request from its idempotency key. Both
//! keys can be used again when their retention has passed. Each run therefore gets its own random seed, and a *run tag*
//! that is part of the ids of its awakeables.
//!
//! The tag is a secret, because a client knows the id of its invocation, and must not be able to approve its own order.
//! It is derived from a key that the leader has announced, so that no command has to carry random bytes. The row keeps
//! the secret, because the next leader announces another key.

use abide_types::{Feature, InvocationId, RunTag};
use bytes::Bytes;
use sha2::{Digest as _, Sha256};
use xxhash_rust::xxh3::xxh3_128;

use crate::apply::Transaction;
use crate::legacy;
use crate::proto::{HandlerKind, Invocation};
use crate::term::SecretKey;

impl Transaction<'_> {
    /// Sets the random seed and the run tag of a new invocation. The seed is never 0, which older SDKs read as absent.
    pub(crate) fn identify(&self, id: &InvocationId, invocation: &mut Invocation) {
        if !self.has(Feature::DistinctRuns) {
            invocation.random_seed = legacy::ids::seed_of(self.term.version, id).max(1);
            return;
        }
        // The time distinguishes clusters, whose incarnations can be equal.
        let mut run = [0; InvocationId::LENGTH + 16];
        run[..24].copy_from_slice(&id.to_bytes());
        run[24..32].copy_from_slice(&invocation.incarnation.to_be_bytes());
        run[32..].copy_from_slice(&self.at.0.to_be_bytes());
        let hash = xxh3_128(&run);
        invocation.random_seed = (hash as u64).max(1);
        if let Some(key) = &self.term.secret_key {
            invocation.secret = secret(key, id, invocation.incarnation);
            return;
        }
        let is_workflow = invocation.target.as_ref().is_some_and(|target| target.handler_kind() == HandlerKind::Run);
        if is_workflow || invocation.idempotency_key.is_some() {
            invocation.run = ((hash >> 64) as u32).max(1);
        }
    }
}

/// The keyed hash of a run. The input has a fixed length and the digest is cut off, so length extension is impossible.
/// An HMAC would hash four blocks instead of one.
fn secret(key: &SecretKey, id: &InvocationId, incarnation: u64) -> Bytes {
    let hasher = Sha256::new().chain_update(key).chain_update(id.to_bytes()).chain_update(incarnation.to_be_bytes());
    Bytes::copy_from_slice(&hasher.finalize()[..RunTag::SECRET_LENGTH])
}
