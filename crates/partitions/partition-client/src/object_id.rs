//! The identity of a virtual object or workflow. Start at [`ObjectId`].

use std::borrow::Cow;
use std::fmt;

use abide_state_machine::{keys, proto as state};
use abide_types::{PartitionId, PartitionKey, partition_of};

/// A virtual object or workflow. The same service and key name a different one in each scope.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectId {
    /// `None` for the object outside all scopes.
    pub scope: Option<String>,
    /// The name of the service, which has no slash.
    pub service: String,
    /// The key.
    pub key: String,
}

impl ObjectId {
    /// The partition that stores the object, in a cluster with `count` partitions.
    pub(crate) fn partition(&self, count: u16) -> PartitionId {
        let key = self.scope.as_deref().map_or_else(|| PartitionKey::of_key(&self.key), PartitionKey::of_scope);
        partition_of(key, count)
    }

    /// The name of the service in the rows of the object.
    pub(crate) fn stored_service(&self) -> Cow<'_, str> {
        let scope = self.scope.clone().map(|scope| state::ConcurrencyScope { scope, limit_key: None });
        keys::service_in(scope.as_ref(), &self.service)
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.service, self.key)?;
        self.scope.iter().try_for_each(|scope| write!(formatter, " in {scope}"))
    }
}
