//! The order in which the exclusive calls of one object have run.

use abide_partition_client::Stored;
use abide_types::InvocationId;

/// The scope, the service and the key of an object.
pub(super) type Object = (Option<String>, String, Option<String>);

/// Orders the exclusive calls of one object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Turn {
    completed_at: u64,
    incarnation: u64,
}

/// The last exclusive calls of an object that have succeeded.
#[derive(Debug, Clone, Copy)]
pub(super) struct LastSuccess {
    pub(super) any: Option<(Turn, InvocationId)>,
    /// The last one that is not known to have only read.
    pub(super) with_effect: Option<(Turn, InvocationId)>,
}

impl Turn {
    pub(super) fn of(Stored { row, .. }: &Stored) -> Self {
        Self { completed_at: row.completed_at, incarnation: row.incarnation }
    }
}

pub(super) fn object_of(Stored { info, .. }: &Stored) -> Object {
    (info.scope.clone(), info.target.service.clone(), info.target.key.clone())
}
