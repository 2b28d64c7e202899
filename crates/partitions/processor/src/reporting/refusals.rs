//! The deletions that this node has refused, because a last check found that their rule does not hold.
//!
//! Only a bug can cause that. A panic would not help, because the next leader or process would meet the same state. The
//! node therefore keeps the data, and status reports the refusal. Start at [`Refusals::allow`].

use std::collections::BTreeMap;
use std::fmt::Display;

use abide_types::PartitionId;
use parking_lot::Mutex;

/// What a node was about to delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Deletion {
    /// The beginning of a log.
    Trim,
    /// The store of a partition that has moved to other nodes.
    FormerStore,
}

/// A deletion that has failed its last check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedDeletion {
    /// The partition whose data was kept.
    pub partition: PartitionId,
    /// What the check has found.
    pub cause: String,
}

/// The cause of each refusal. It stays until a later deletion of the same kind passes, or the process ends.
#[derive(Default)]
pub(crate) struct Refusals(Mutex<BTreeMap<(PartitionId, Deletion), String>>);

impl Refusals {
    /// Records the result of a check, and returns whether the deletion may proceed.
    #[must_use]
    pub(crate) fn allow(&self, partition: PartitionId, deletion: Deletion, checked: Result<(), impl Display>) -> bool {
        let Err(violation) = checked else {
            self.0.lock().remove(&(partition, deletion));
            return true;
        };
        let cause = violation.to_string();
        let earlier = self.0.lock().insert((partition, deletion), cause.clone());
        if earlier.is_none() {
            tracing::error!(%partition, cause, "refused a deletion that breaks its rule; report this as a bug");
        }
        false
    }

    pub(crate) fn list(&self) -> Vec<RefusedDeletion> {
        let causes = self.0.lock();
        let refused = causes.iter().map(|(&(partition, _), cause)| RefusedDeletion { partition, cause: cause.clone() });
        refused.collect()
    }
}
