//! The metadata plane of a cluster with one node and two partitions, and a directory for its snapshots and backups.

use std::net::TcpListener;
use std::time::Duration;

use abide_metadata::{
    Metadata, MetadataOptions, MetadataServer, NodeDescription, PartitionEntry, PartitionTable, ProvisionSettings, Txn,
};
use abide_snapshots::ClusterId;
use abide_types::{Epoch, Lsn, PartitionId, Role};
use bytes::Bytes;
use serde_json::json;
use tempfile::TempDir;

use crate::snapshots::cluster_id;

pub(crate) struct Cluster {
    pub(crate) metadata: Metadata,
    pub(crate) server: MetadataServer,
    /// Reserves the address of the node.
    _port: TcpListener,
    pub(crate) directory: TempDir,
}

impl Cluster {
    /// Starts a cluster whose partitions have the epoch 1.
    pub(crate) async fn start() -> Self {
        let port = TcpListener::bind("127.0.0.1:0").unwrap();
        let node = NodeDescription {
            cluster_name: "test".to_owned(),
            name: "node1".to_owned(),
            address: port.local_addr().unwrap().to_string(),
            ingress_address: None,
            admin_address: None,
            roles: Role::ALL.to_vec(),
            location: String::new(),
        };
        let settings = ProvisionSettings { partitions: 2, ..ProvisionSettings::default() };
        let options = MetadataOptions { auto_provision: Some(settings), ..MetadataOptions::default() };
        let directory = TempDir::new().unwrap();
        let server = MetadataServer::start(&directory.path().join("metadata"), node, options).await.unwrap();
        let (metadata, _) = server.join().await.unwrap();
        let cluster = Self { metadata, server, _port: port, directory };
        cluster.grant(Epoch(1)).await;
        cluster
    }

    pub(crate) fn id(&self) -> ClusterId {
        cluster_id(&self.metadata.view()).unwrap()
    }

    pub(crate) fn url(&self) -> String {
        format!("file://{}", self.directory.path().display())
    }

    /// Sets the epoch of both partitions.
    pub(crate) async fn grant(&self, epoch: Epoch) {
        let version = self.metadata.view().partition_table.version;
        let entries = [0, 1].map(|id| (PartitionId(id), PartitionEntry { epoch, ..PartitionEntry::default() }));
        self.commit(Txn::new().replace(&PartitionTable { version, partitions: entries.into() })).await;
    }

    /// Returns when the view has the transaction.
    pub(crate) async fn commit(&self, txn: Txn) {
        let version = self.metadata.commit(txn).await.unwrap();
        self.metadata.view_at_least(version, Duration::from_secs(120)).await.unwrap();
    }
}

/// The document of a log with these recoveries, each with its epoch and the first record that it has not kept.
pub(crate) fn recovered_chain(recoveries: &[(Epoch, Lsn)]) -> Bytes {
    let marks: Vec<_> = recoveries.iter().map(|(epoch, at)| json!({"epoch": epoch.0, "at": at.0})).collect();
    json!({"segments": [], "salvaged": marks}).to_string().into()
}
