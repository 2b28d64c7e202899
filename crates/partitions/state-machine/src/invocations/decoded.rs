//! Keeps the rows of running invocations decoded, because each step of a handler reads its row again.
//!
//! An entry is used only if the store still has the bytes that it was encoded to. The cache thus needs no invalidation,
//! and cannot make replicas differ. The module `running` uses it.

use abide_types::InvocationId;
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::proto::Invocation;

/// Each invocation has one of this many places, and replaces the row that was there.
const PLACES: usize = 256;

/// Some rows of invocations, each with its decoded form.
#[derive(Debug, Clone, Default)]
pub(crate) struct DecodedRows(Vec<Option<(Bytes, Box<Invocation>)>>);

impl DecodedRows {
    pub(super) fn place_of(&mut self, id: &InvocationId) -> &mut Option<(Bytes, Box<Invocation>)> {
        self.0.resize(PLACES, None);
        &mut self.0[xxh3_64(&id.to_bytes()) as usize % PLACES]
    }
}
