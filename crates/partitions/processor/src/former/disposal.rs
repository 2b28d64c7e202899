//! Carries out the decision about a former store, after a last check of the rule for its deletion. Start at [`dispose`].

use std::error::Error;
use std::sync::Arc;

use abide_partition_store::{PartitionStore, PartitionStores};
use abide_supervisor::may_block;
use abide_types::Lsn;

use crate::node::context::Context;
use crate::node::former_stores::History;
use crate::reporting::refusals::Deletion;

/// What happens to a former store in the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// The partition has returned to this node, and its replica continues with the store.
    Reuse,
    Delete,
    SetAside,
}

/// A fate, and what is known of the other copies.
#[derive(Debug, Clone, Copy)]
pub(super) struct Decision {
    pub fate: Fate,
    /// The last record whose effects are on the disks of all voters. `None` if no leader has confirmed that.
    pub on_all_voters: Option<Lsn>,
}

impl Decision {
    /// A decision that has not asked the voters.
    pub fn local(fate: Fate) -> Self {
        Self { fate, on_all_voters: None }
    }
}

/// Why a store could be the only copy of its rows.
#[derive(Debug, Clone, Copy, thiserror::Error)]
enum Violation {
    #[error("cannot delete the former store: its history is not proven")]
    Unproven,
    #[error("cannot delete the former store: not all voters have its last record {applied} on their disks")]
    NotOnVoters { applied: Lsn },
}

/// Closes the store, and deletes its rows from the database unless a replica uses them again.
pub(super) fn dispose(
    context: &Context,
    stores: &Arc<PartitionStores>,
    mut store: PartitionStore,
    history: History,
    decision: Decision,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let partition = store.partition();
    // A store that is reused or set aside keeps its data. It needs no check, and an earlier refusal to delete it ends.
    let checked = if decision.fate == Fate::Delete { check_deletion(&store, history, decision) } else { Ok(()) };
    if !context.refusals.allow(partition, Deletion::FormerStore, checked) {
        checked?;
    }
    if decision.fate == Fate::SetAside {
        let folder = may_block(|| store.set_aside())?;
        tracing::warn!(%partition, folder, "set a former store aside, because its history is not proven");
    }
    may_block(|| drop(store));
    if decision.fate != Fate::Reuse {
        may_block(|| stores.drop_partition(partition))?;
    }
    if decision.fate == Fate::Delete {
        tracing::info!(%partition, "deleted its store");
    }
    Ok(())
}

/// A store may be deleted if it is empty, or if it is a prefix of the log and all voters have its records.
fn check_deletion(store: &PartitionStore, history: History, decision: Decision) -> Result<(), Violation> {
    if !store.has_content() {
        return Ok(());
    }
    if history != History::Prefix {
        return Err(Violation::Unproven);
    }
    let applied = store.applied();
    if decision.on_all_voters < Some(applied) {
        return Err(Violation::NotOnVoters { applied });
    }
    Ok(())
}
