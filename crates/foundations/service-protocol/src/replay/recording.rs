//! What a replay needs of an invocation.

use abide_types::{InvocationId, RunTag};

use crate::{ProtocolVersion, RawEntry, proto};

/// An invocation with its journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recording {
    /// Its id.
    pub id: InvocationId,
    /// The invocation in the ids of its awakeables. A restart that has copied steps has that of the original.
    pub awakeable_owner: InvocationId,
    /// The tag in the ids of its awakeables.
    pub run: RunTag,
    /// Its service.
    pub service: String,
    /// Its key, for objects and workflows.
    pub key: Option<String>,
    /// Its handler.
    pub handler: String,
    /// The version in which the journal is written.
    pub protocol: ProtocolVersion,
    /// The seed of its random numbers.
    pub random_seed: u64,
    /// Its scope.
    pub scope: Option<String>,
    /// Its limit key.
    pub limit_key: Option<String>,
    /// Its idempotency key.
    pub idempotency_key: Option<String>,
    /// All entries, from the Input on.
    pub journal: Vec<RawEntry>,
}

impl Recording {
    /// The first message of a request. It has no state, because the journal has all values that the handler has read.
    pub(super) fn start(&self, entries: usize) -> proto::Start {
        let since_7 = |text: &Option<String>| text.clone().filter(|_| self.protocol >= ProtocolVersion::V7);
        proto::Start {
            id: self.awakeable_owner.with_run(self.run),
            debug_id: self.id.to_string(),
            known_entries: u32::try_from(entries).unwrap_or(u32::MAX),
            partial_state: true,
            key: self.key.clone().unwrap_or_default(),
            random_seed: self.random_seed,
            scope: since_7(&self.scope),
            limit_key: since_7(&self.limit_key),
            idempotency_key: since_7(&self.idempotency_key),
            ..proto::Start::default()
        }
    }
}
