//! Creates a cluster, exactly once. Start at [`Core::provision`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_rpc::proto::metadata as pb;
use abide_types::{Generation, NodeId, ServiceKeys, Timestamp};
use openraft::EmptyNode;
use openraft::async_runtime::WatchReceiver;

use super::core::Core;
use super::founding::Silence;
use super::leader::{Proposed, transaction};
use crate::documents::{ClusterDocument, Document as _, NodeEntry, NodeState, Nodes, Replication, Supports, keys};
use crate::errors::{JoinError, ProvisionError};
use crate::options::ProvisionSettings;
use crate::transport::host_and_port;
use crate::txn::Txn;
use crate::upgrade::Upgrade;

/// The node that creates a cluster gets the first ID.
const FIRST: NodeId = NodeId(1);
/// Nodes that are started together answer within this time, so a shorter wait for them is not logged.
const FIRST_LOG_AFTER: Duration = Duration::from_secs(2);
/// The interval of further log messages while the server waits.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// What an operator can do while a configured address does not answer.
const SILENCE_ADVICE: &str = "start those nodes; if they have never had a cluster, start this node once with \
    ABIDE_AUTO_PROVISION_TIMEOUT=0s to create one without them";

impl Core {
    /// Creates a cluster as soon as all configured addresses have answered that they have none. Also returns `Ok` if
    /// one of them has a cluster, which the caller then joins.
    ///
    /// A silent node may have a cluster, so only `auto_provision_timeout` ends the wait for it. If it has one, both
    /// clusters report the conflict when they meet.
    pub(crate) async fn provision_automatically(
        self: &Arc<Self>,
        settings: ProvisionSettings,
    ) -> Result<(), JoinError> {
        let begun = abide_clock::now();
        let mut log_at = begun + FIRST_LOG_AFTER;
        let mut silence = Silence::Blocks;
        loop {
            let provisioned = self.create(settings, Vec::new(), silence).await;
            *self.provisioning_obstacle.lock() = match &provisioned {
                Err(error @ ProvisionError::Waiting(_)) => Some(format!("{error}; {SILENCE_ADVICE}")),
                Err(error @ ProvisionError::Refused(_)) => Some(error.to_string()),
                _ => None,
            };
            let waited = abide_clock::now() - begun;
            let has_timed_out = self.options.auto_provision_timeout.is_some_and(|timeout| waited >= timeout);
            match provisioned {
                Ok(_) | Err(ProvisionError::AlreadyProvisioned { .. }) => return Ok(()),
                Err(ProvisionError::Start(error)) => return Err(error.into()),
                Err(ProvisionError::Invalid(detail)) => return Err(JoinError::Invalid(detail)),
                // The caller's join completes a provisioning that has already started.
                Err(error @ ProvisionError::Unavailable { .. }) => {
                    tracing::warn!(%error, "provisioning is not complete; retrying");
                    return Ok(());
                }
                Err(ProvisionError::Waiting(silent)) if has_timed_out => {
                    silence = Silence::Expected;
                    tracing::warn!(
                        silent,
                        "creating a cluster without the nodes that have not answered within \
                         `auto-provision-timeout`; if they have a cluster, stop this node and move its data away"
                    );
                }
                Err(ProvisionError::Waiting(silent)) if log_at <= abide_clock::now() => {
                    log_at = abide_clock::now() + LOG_INTERVAL;
                    tracing::warn!(
                        silent,
                        "not creating a cluster yet, because a node that does not answer may have one; {SILENCE_ADVICE}"
                    );
                }
                Err(ProvisionError::Refused(detail)) if log_at <= abide_clock::now() => {
                    log_at = abide_clock::now() + LOG_INTERVAL;
                    tracing::warn!(detail, "waiting for the cluster");
                    self.options.join_errors.send_replace(Some(detail));
                }
                Err(ProvisionError::Waiting(_) | ProvisionError::Refused(_)) => {}
            }
            abide_clock::sleep(self.options.retry_pause_max).await;
            if *self.stopping().borrow() {
                return Err(JoinError::Stopped);
            }
        }
    }

    /// Creates a cluster with this server as its first member, if all configured addresses answer that they have none.
    /// Returns the fingerprint.
    ///
    /// `documents` is empty, except for the restore of a backup. A restore ignores addresses that do not answer,
    /// because it usually follows the loss of machines.
    pub(crate) async fn provision(
        self: &Arc<Self>,
        settings: ProvisionSettings,
        documents: Vec<pb::FirstDocument>,
    ) -> Result<u64, ProvisionError> {
        let silence = if documents.is_empty() { Silence::Blocks } else { Silence::Expected };
        self.create(settings, documents, silence).await
    }

    async fn create(
        self: &Arc<Self>,
        settings: ProvisionSettings,
        documents: Vec<pb::FirstDocument>,
        silence: Silence,
    ) -> Result<u64, ProvisionError> {
        settings.validate().map_err(ProvisionError::Invalid)?;
        let _guard = self.joining_lock.lock().await;
        self.check_not_a_member()?;
        if self.options.has_joined_before {
            let reason = "this node has data of a cluster, which a new one could not use; \
                choose a node with an empty data directory";
            return Err(ProvisionError::Invalid(reason.to_owned()));
        }
        self.check_own_address().await?;
        let _turn = self.wait_for_turn(silence).await?;
        // The server may have joined a cluster while it was asking.
        self.check_not_a_member()?;
        let mut identity = self.identity();
        let fingerprint = abide_clock::random::bits().max(1);
        identity.node = FIRST.0;
        identity.fingerprint = fingerprint;
        identity.provisioning = Some(pb::ProvisionSpec {
            cluster_name: self.description.cluster_name.clone(),
            partitions: settings.partitions.into(),
            replicas: settings.replication.replicas.into(),
            write_quorum: settings.replication.write_quorum.into(),
            zones: settings.replication.zones.into(),
            regions: settings.replication.regions.into(),
            fingerprint,
            documents,
        });
        // From here on, this directory belongs to the new cluster. If the process fails, the next
        // start continues.
        self.store_identity(identity).await?;
        self.start_raft().await?;
        self.finish_provisioning().await?;
        Ok(fingerprint)
    }

    fn check_not_a_member(&self) -> Result<(), ProvisionError> {
        let fingerprint = self.fingerprint();
        match self.node() {
            None => Ok(()),
            Some(_) => Err(ProvisionError::AlreadyProvisioned { fingerprint }),
        }
    }

    /// Completes a provisioning that this directory has started.
    pub(crate) async fn finish_provisioning(self: &Arc<Self>) -> Result<(), ProvisionError> {
        let mut identity = self.identity();
        let (Some(spec), Some(raft)) = (identity.provisioning.clone(), self.raft()) else {
            return Ok(());
        };
        let unavailable = |detail: String| ProvisionError::Unavailable { detail };
        let first = BTreeMap::from([(u64::from(FIRST.0), EmptyNode {})]);
        if !raft.is_initialized().await.map_err(|error| unavailable(error.to_string()))? {
            raft.initialize(first).await.map_err(|error| unavailable(error.to_string()))?;
        }
        let txn = transaction(first_documents(self, &spec));
        let committed = async {
            let mut metrics = raft.server_metrics();
            loop {
                match self.propose(txn.clone()).await {
                    // A conflict means that the first documents exist, so an earlier attempt has committed them.
                    Proposed::Committed(_) | Proposed::Conflict(_) => return Ok(()),
                    Proposed::Undecided => {}
                    Proposed::NotLeader(_) => {
                        // Raft signals that this server became leader, but not always that its
                        // first entry was committed.
                        let changed = abide_clock::timeout(self.options.retry_pause_max, metrics.changed());
                        if let Ok(Err(_)) = changed.await {
                            return Err(unavailable("raft stopped".into()));
                        }
                        metrics.borrow_watched();
                    }
                }
            }
        };
        abide_clock::timeout(self.options.request_timeout, committed)
            .await
            .unwrap_or_else(|_| Err(unavailable("the first server was not elected".into())))?;
        identity = self.identity();
        identity.provisioning = None;
        self.store_identity(identity).await?;
        tracing::info!(cluster = spec.cluster_name, fingerprint = format!("{:016x}", spec.fingerprint), "provisioned");
        Ok(())
    }
}

fn first_documents(core: &Core, spec: &pb::ProvisionSpec) -> Txn {
    let small = |number: u32| u8::try_from(number).unwrap_or(u8::MAX);
    let partitions = u16::try_from(spec.partitions).unwrap_or(u16::MAX);
    let has_many_keys = service_keys(partitions, &spec.documents) == ServiceKeys::Many;
    let now = Timestamp::from_system(abide_clock::time_of_day());
    let mut cluster = ClusterDocument {
        version: 0,
        restored_at: if spec.documents.is_empty() { 0 } else { now.0 },
        name: spec.cluster_name.clone(),
        fingerprint: spec.fingerprint,
        partitions,
        replication: Replication {
            replicas: small(spec.replicas),
            write_quorum: small(spec.write_quorum),
            zones: small(spec.zones),
            regions: small(spec.regions),
        },
        ..ClusterDocument::default()
    };
    cluster.raise_to_floor();
    let description = &core.description;
    let mut nodes = Nodes { next_id: FIRST.0 + 1, ..Nodes::default() };
    nodes.nodes.insert(
        FIRST,
        NodeEntry {
            name: description.name.clone(),
            // The registration of this start follows and sets generation 1.
            generation: Generation(0),
            address: host_and_port(&description.address).to_owned(),
            ingress_address: description.ingress_address.clone(),
            admin_address: description.admin_address.clone(),
            roles: description.roles.clone(),
            location: description.location.clone(),
            state: NodeState::Active,
            directory: core.identity().directory,
            never_votes: false,
            is_replaced: false,
            supports: Supports::default(),
        },
    );
    let mut first =
        Txn::new().expect(ClusterDocument::KEY, 0).replace(&nodes).put(ClusterDocument::KEY, cluster.to_bytes());
    if spec.documents.is_empty() {
        first = first.put(Upgrade::KEY, Upgrade::of_new_cluster().to_bytes());
    }
    if has_many_keys && spec.documents.is_empty() {
        first = first.put(keys::MANY_SERVICE_KEYS, bytes::Bytes::from_static(b"{}"));
    }
    spec.documents.iter().fold(first, |txn, document| txn.put(&document.key, document.value.clone()))
}

/// Selects the set of partition keys for plain services. A restore, which passes the `documents` of its backup, keeps
/// the set that the backup used.
fn service_keys(partitions: u16, documents: &[pb::FirstDocument]) -> ServiceKeys {
    if documents.is_empty() {
        ServiceKeys::of_new_cluster(partitions)
    } else if documents.iter().any(|document| document.key == keys::MANY_SERVICE_KEYS) {
        ServiceKeys::Many
    } else {
        ServiceKeys::Few
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_cluster_has_the_partition_keys_of_its_backup() {
        let documents = ["origin/0", keys::MANY_SERVICE_KEYS]
            .map(|key| pb::FirstDocument { key: key.to_owned(), value: "{}".into() });
        assert_eq!(service_keys(240, &documents[..1]), ServiceKeys::Few);
        assert_eq!(service_keys(240, &documents), ServiceKeys::Many);
    }
}
