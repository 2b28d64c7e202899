//! Replaces a damaged store with what can still be read of it, at the request of an operator.
//!
//! The store copies its readable rows, and the state machine makes them consistent and names what is lost. The result
//! then replaces the store like any other state, so a failure or a crash leaves the damaged files as they were. Start
//! at [`salvage`].

use std::collections::BTreeSet;

use abide_log::Segment;
use abide_partition_store::{PartitionStore, Unreadable};
use abide_rpc::proto::snapshots::{LostItem, SalvageReply};
use abide_state_machine::proto::AnnounceLeader;
use abide_state_machine::{Loss, Salvage, StateMachine, StoreError, VERSION};
use abide_supervisor::may_block;
use abide_types::{Epoch, Lsn, PartitionId, ServiceKeys, error_chain};

use super::evidence::{Effects, Requirement};
use super::restore;
use crate::node::context::Context;
use crate::secret_key::new_secret_key;

/// The limit on the bytes of the losses that a reply lists, so that it fits into a message. A salvage that is not a dry
/// run also logs all losses on its node.
const NAMES_BYTES_MAX: usize = 1 << 20;

/// Salvages a damaged store. With `is_dry_run`, only reports what a salvage would lose. The inner error is for the
/// operator, and means that the store has not changed.
///
/// # Errors
/// The store has failed while its rows were replaced.
pub(super) async fn salvage(
    context: &Context,
    store: &mut PartitionStore,
    is_dry_run: bool,
) -> Result<Result<SalvageReply, String>, StoreError> {
    let partition = store.partition();
    let (applied, history) = match position(context, store).await {
        Ok(position) => position,
        Err(reason) => return Ok(Err(reason)),
    };
    may_block(|| store.begin_load())?;
    let repaired = may_block(|| {
        let repaired = load_repaired(context, store, applied)?;
        if !is_dry_run {
            let directory = store.keep_files(context.now())?;
            tracing::warn!(%partition, directory = %directory.display(), "keeping the files of the damaged store");
        }
        Ok::<_, StoreError>(repaired)
    });
    if is_dry_run || repaired.is_err() {
        may_block(|| store.abort_load())?;
    }
    let (losses, unreadable) = match repaired {
        Ok(repaired) => repaired,
        Err(error) => return Ok(Err(error_chain(&error))),
    };
    if !is_dry_run {
        for Loss { kind, name } in &losses {
            tracing::warn!(%partition, kind = kind.name(), name, "lost in a salvage");
        }
        restore::finish(store, applied, history).await?;
        tracing::warn!(%partition, %applied, losses = losses.len(), "an operator has salvaged the partition store");
    }
    Ok(Ok(reply(losses, &unreadable)))
}

/// Returns the applied LSN and the history of the store. If their row is damaged, they are read from the damaged files
/// and accepted only if they fit the log.
async fn position(context: &Context, store: &PartitionStore) -> Result<(Lsn, Epoch), String> {
    if let Some(position) = store.reader().verified_position() {
        return Ok(position);
    }
    let unknown = "the damage hides which records the store contains; restore a backup";
    let (applied, history) = may_block(|| store.guess_position()).ok_or(unknown)?;
    let requirement = Requirement { partition: store.partition(), first: Lsn::ZERO, effects: Effects::Unknown };
    // No checksum covers the LSN, but a garbled one is almost certainly outside of the log.
    let chain = context.chains.subscribe(store.partition()).borrow().clone();
    let is_in_log = requirement.local_tail(context, &chain) > Some(applied);
    if is_in_log && requirement.check(context, applied, history).await.is_ok() {
        Ok((applied, history))
    } else {
        Err(unknown.to_owned())
    }
}

/// Loads the readable rows beside the store, and repairs them.
fn load_repaired(
    context: &Context,
    store: &mut PartitionStore,
    applied: Lsn,
) -> Result<(BTreeSet<Loss>, Unreadable), StoreError> {
    let partition = store.partition();
    let unreadable = store.load_readable_rows()?;
    let salvage = Salvage {
        unreadable: &unreadable.keys,
        applied,
        now: context.now(),
        announcement: last_announcement(context, partition, applied),
    };
    let mut machine = StateMachine::new(partition, context.partitions);
    let mut rows = store.loaded_rows();
    let losses = abide_state_machine::salvage(&mut machine, &mut rows, &salvage)?;
    rows.close()?;
    Ok((losses, unreadable))
}

/// Reconstructs from the metadata the `AnnounceLeader` command of the leader that wrote the record `applied`.
///
/// Returns `None` if the log has no segment, or if the cluster was restored from a backup. The terms of a restored
/// cluster continue those of the old one, so they cannot be derived from its epochs.
fn last_announcement(context: &Context, partition: PartitionId, applied: Lsn) -> Option<AnnounceLeader> {
    let view = context.view();
    let chain = context.chains.subscribe(partition).borrow().clone();
    let segment = chain.segment_at(applied).or(chain.segments().first());
    let epoch = segment.map(Segment::epoch)?;
    restore::origin(context, partition).is_none().then(|| AnnounceLeader {
        epoch: epoch.0,
        state_machine_version: view.state_machine_in_force().min(VERSION),
        has_many_service_keys: view.service_keys() == ServiceKeys::Many,
        secret_key: new_secret_key(),
        ..AnnounceLeader::default()
    })
}

fn reply(losses: BTreeSet<Loss>, unreadable: &Unreadable) -> SalvageReply {
    let count = (unreadable.files.len() + losses.len()) as u64;
    let mut bytes = 0;
    let files = unreadable.files.iter().map(|file| LostItem {
        kind: "file".to_owned(),
        name: file.file_name().unwrap_or_default().display().to_string(),
        consequence:
            "all rows in it are lost without being listed, which can be much of the partition; prefer a backup"
                .to_owned(),
    });
    let item = |Loss { kind, name }| LostItem {
        kind: kind.name().to_owned(),
        name,
        consequence: kind.consequence().to_owned(),
    };
    let fits = |item: &LostItem| {
        bytes += item.name.len() + item.consequence.len();
        bytes <= NAMES_BYTES_MAX
    };
    SalvageReply {
        losses: files.chain(losses.into_iter().map(item)).take_while(fits).collect(),
        count,
        may_lose_more: unreadable.has_unknown_keys,
        ..SalvageReply::default()
    }
}
