//! Commits one change of the metadata, concurrently with the event loop of the driver. Start at [`Job::start`].

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use abide_metadata::{
    ClusterDocument, CommitError, Document as _, Metadata, MetadataServer, Nodes, Txn, Upgrade, View,
};
use abide_types::PartitionId;

use crate::cluster::Placement;
use crate::observed;

/// What a job does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Change {
    /// Enables the features that all members support. The change fails if the list of nodes has changed in the
    /// meantime, because a new node may lack these features. Without a document, only the upgrade's timer changes.
    Features(Option<Box<ClusterDocument>>, Upgrade),
    /// Changes the partition table.
    Placements(BTreeMap<PartitionId, Placement>),
}

/// A change that has not finished.
pub(crate) struct Job {
    pub(crate) change: Change,
    run: Pin<Box<dyn Future<Output = bool> + Send>>,
}

impl Job {
    /// Prepares to commit `change`, on the condition that the documents still have their versions in `view`. The job
    /// makes progress only while [`finished`] is awaited, and fails after the time `within`.
    ///
    /// The change is never forwarded: `server` commits it only if it is the leader. Otherwise a node that stalled would
    /// carry out its outdated decisions through the leader that was elected in the meantime.
    pub(crate) fn start(
        change: Change,
        view: &View,
        server: &MetadataServer,
        metadata: &Metadata,
        within: Duration,
    ) -> Self {
        let txn = match &change {
            Change::Features(document, upgrade) => {
                let txn = Txn::new().expect(Nodes::KEY, view.nodes.version).replace(upgrade);
                match document {
                    Some(document) => txn.replace(&**document),
                    None => txn,
                }
            }
            Change::Placements(placements) => Txn::new().replace(&observed::changed(&view.partition_table, placements)),
        };
        let server = server.clone();
        let metadata = metadata.clone();
        let description = change.clone();
        let run = async move {
            let done = async {
                // Wait until the view has caught up. A plan from the old view would only cause a conflict.
                match commit(&server, txn, &description).await {
                    Some(version) => metadata.view_at_least(version, within).await.is_ok(),
                    None => false,
                }
            };
            let done = abide_clock::timeout(within, done).await;
            done.unwrap_or_else(|_| {
                tracing::warn!(waited = ?within, "timed out while changing the metadata");
                false
            })
        };
        Self { change, run: Box::pin(run) }
    }
}

/// Runs the job. Returns `true` if it was committed or met a conflict, and the view has caught up. Returns `false`
/// after an error or a timeout. Never returns if `job` is `None`.
pub(crate) async fn finished(job: Option<&mut Job>) -> bool {
    match job {
        Some(job) => job.run.as_mut().await,
        None => std::future::pending().await,
    }
}

/// Commits `txn`, and returns the version that the view must reach before the next decision. After a conflict, that is
/// the version of the conflicting document. Returns `None` after any other error.
async fn commit(server: &MetadataServer, txn: Txn, change: &Change) -> Option<u64> {
    let began = abide_clock::now();
    match server.commit_as_leader(txn).await {
        Ok(version) => {
            log(change, abide_clock::now() - began);
            Some(version)
        }
        Err(CommitError::Conflict { actual, .. }) => Some(actual),
        Err(error) => {
            tracing::warn!(%error, "cannot change the metadata");
            None
        }
    }
}

fn log(change: &Change, took: Duration) {
    match change {
        Change::Features(None, _) => tracing::info!("all nodes are upgraded; new features wait for the finalization"),
        Change::Features(Some(document), _) => tracing::info!(
            state_machine = document.state_machine_in_force(),
            features = ?document.features,
            "enabled features that all nodes support"
        ),
        Change::Placements(placements) => {
            for (partition, placement) in placements {
                tracing::debug!(
                    %partition,
                    epoch = %placement.epoch,
                    leader = placement.leader.map(tracing::field::display),
                    replicas = ?placement.replicas,
                    next = ?placement.next,
                    "partition placed"
                );
            }
            tracing::info!(partitions = placements.len(), ?took, "changed the partition table");
        }
    }
}
