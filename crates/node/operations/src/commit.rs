//! Reads and changes documents of the metadata. Changes use compare-and-set.
//!
//! Start at [`change`]. Changes of several documents repeat [`commit`] up to [`MAX_ATTEMPTS`] times.

use std::pin::Pin;
use std::time::Duration;

use abide_metadata::{CommitError, Document, Metadata, Txn, Versioned};
use abide_types::NodeId;

use super::error::OperationError;

/// How often a change is tried before an operator has to repeat it.
pub(super) const MAX_ATTEMPTS: usize = 8;
/// How long a change waits until this node's view contains it.
const VIEW_TIMEOUT: Duration = Duration::from_secs(5);

/// Boxes futures of the metadata client. They nest so deeply that the compiler rejects a future that contains them.
type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Reads the latest version of a document, not this node's view.
pub(crate) async fn read(
    metadata: &Metadata,
    key: &str,
) -> Result<Option<Versioned>, OperationError> {
    let read: Boxed<'_, _> = Box::pin(metadata.read(key));
    Ok(read.await?)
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

/// Commits a transaction. Returns `false` if a document has another version than the transaction expects.
pub async fn commit(metadata: &Metadata, txn: Txn) -> Result<bool, OperationError> {
    let commit: Boxed<'_, _> = Box::pin(metadata.commit(txn));
    match commit.await {
        Ok(version) => {
            let visible: Boxed<'_, _> = Box::pin(metadata.view_at_least(version, VIEW_TIMEOUT));
            // The change is committed even if this node's view is late.
            let _ = visible.await;
            Ok(true)
        }
        Err(CommitError::Conflict { .. }) => Ok(false),
        Err(error) => Err(OperationError::Commit(error)),
    }
}

/// Removes a node from the voters, then from the cluster.
pub(crate) async fn remove_node(metadata: &Metadata, node: NodeId) -> Result<(), OperationError> {
    let removal: Boxed<'_, _> = Box::pin(metadata.remove_node(node));
    removal.await.map_err(OperationError::Remove)
}
