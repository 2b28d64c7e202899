//! Reads and changes documents of the metadata. Changes use compare-and-set.
//!
//! Start at [`change`] for one document, and at `apply` for a change that depends on the state of the cluster.

use std::sync::Arc;
use std::time::Duration;

use abide_metadata::{CommitError, Document, Metadata, Txn, Versioned};
use abide_types::NodeId;

use super::cluster_snapshot::ClusterSnapshot;
use super::error::OperationError;

/// How often a change is tried before an operator has to repeat it.
pub(super) const MAX_ATTEMPTS: usize = 8;
/// How long a change waits until this node's view contains it.
const VIEW_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads the latest version of a document, not this node's view.
pub(crate) async fn read(metadata: &Metadata, key: &str) -> Result<Option<Versioned>, OperationError> {
    Ok(metadata.read(key).await?)
}

/// Reads and parses the latest version of a document. A missing document is an empty one.
pub(crate) async fn load<D: Document>(metadata: &Metadata) -> Result<D, OperationError> {
    let stored = read(metadata, D::KEY).await?;
    Ok(match stored {
        Some(stored) => D::from_versioned(&stored)?,
        None => D::default(),
    })
}

/// Changes one document. `change` returns `false` if there is nothing to change.
///
/// `change` runs again if the document changed in the meantime, so the last call counts. Returns when this node's view
/// contains the change.
pub async fn change<D: Document>(
    metadata: &Metadata,
    mut change: impl FnMut(&mut D) -> Result<bool, OperationError>,
) -> Result<(), OperationError> {
    for _ in 0..MAX_ATTEMPTS {
        let mut document: D = load(metadata).await?;
        if !change(&mut document)? || commit(metadata, Txn::new().replace(&document)).await? {
            return Ok(());
        }
    }
    Err(OperationError::Contended)
}

/// The result of planning a command.
pub(crate) struct Planned<T> {
    pub(crate) reply: T,
    /// The snapshot with the changed documents. `None` for a dry run, and if there is nothing to change.
    pub(crate) after: Option<ClusterSnapshot>,
}

/// Plans a command and commits all documents that it has changed in one transaction.
///
/// The transaction requires that the nodes, the replication and the rules are still those that `plan` has judged.
/// Otherwise two operators could each drain one of the last two spare nodes. After a conflict, `plan` runs again with
/// the new documents.
pub(crate) async fn apply<T>(
    cluster: &ClusterSnapshot,
    metadata: &Metadata,
    plan: impl Fn(&ClusterSnapshot) -> Result<Planned<T>, OperationError>,
) -> Result<T, OperationError> {
    let mut before = cluster.clone();
    for _ in 0..MAX_ATTEMPTS {
        let Planned { reply, after } = plan(&before)?;
        let Some(after) = after else {
            return Ok(reply);
        };
        if commit(metadata, transaction(&before, &after)).await? {
            return Ok(reply);
        }
        before = before.with_view(&metadata.view());
    }
    Err(OperationError::Contended)
}

/// The controller changes the partition table all the time during moves, so its version counts only if the command
/// writes it.
fn transaction(before: &ClusterSnapshot, after: &ClusterSnapshot) -> Txn {
    fn write<D: Document + PartialEq>(txn: Txn, before: &Arc<D>, after: &Arc<D>) -> Txn {
        if before == after { txn } else { txn.replace(&**after) }
    }
    fn require<D: Document + PartialEq>(txn: Txn, before: &Arc<D>, after: &Arc<D>) -> Txn {
        if before == after { txn.expect(D::KEY, before.version()) } else { txn.replace(&**after) }
    }
    let txn = require(Txn::new(), &before.nodes, &after.nodes);
    let txn = require(txn, &before.document, &after.document);
    let txn = write(txn, &before.table, &after.table);
    require(txn, &before.rules, &after.rules)
}

/// Commits a transaction. Returns `false` if a document has another version than the transaction expects. In both
/// cases, it waits until this node's view has the version that decided.
pub async fn commit(metadata: &Metadata, txn: Txn) -> Result<bool, OperationError> {
    let (version, is_committed) = match metadata.commit(txn).await {
        Ok(version) => (version, true),
        Err(CommitError::Conflict { actual, .. }) => (actual, false),
        Err(error) => return Err(OperationError::Commit(error)),
    };
    wait_for_view(metadata, version).await;
    Ok(is_committed)
}

/// Waits a few seconds until this node's view has `version`. A late view is harmless, because transactions check
/// versions.
pub(crate) async fn wait_for_view(metadata: &Metadata, version: u64) {
    let _ = metadata.view_at_least(version, VIEW_TIMEOUT).await;
}

/// Waits until a removed node has lost its metadata vote. The leader of the metadata plane takes the vote in any case.
pub(crate) async fn wait_for_vote_removal(metadata: &Metadata, node: NodeId) {
    if let Err(error) = metadata.remove_node(node).await {
        tracing::warn!(%node, %error, "a removed node still has its metadata vote");
    }
}
