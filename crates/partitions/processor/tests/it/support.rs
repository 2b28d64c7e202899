//! A node with one partition, without ports.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use abide_invoker::{Invoker, InvokerOptions};
use abide_log::{LocalLog, LogClient};
use abide_log_server::{LogServer, LogServerOptions};
use abide_metadata::{
    Joined, Metadata, MetadataOptions, MetadataServer, NodeDescription, PartitionEntry, PartitionTable,
    ProvisionSettings, Txn,
};
use abide_partition_store::PartitionStores;
use abide_processor::{
    Dependencies, DiskFull, Fatal, PartitionManager, ProcessorOptions, SnapshotOptions, SnapshotRepository,
};
use abide_rpc::{Fabric, FabricOptions, Identity};
use abide_schema::Schema;
use abide_types::{Epoch, NodeIncarnation, PartitionId, Role};
use tokio::sync::watch;

pub const PARTITION: PartitionId = PartitionId(0);

/// A node that has joined its own cluster. Its partition does not run yet.
pub struct Node {
    _server: MetadataServer,
    pub metadata: Metadata,
    pub log: Arc<dyn LocalLog>,
    joined: Joined,
}

impl Node {
    /// Starts the metadata server and the log server of a cluster with this node only.
    pub async fn provision(directory: &Path) -> Self {
        let description = NodeDescription {
            cluster_name: "test".to_owned(),
            name: "node1".to_owned(),
            address: "127.0.0.1:1".to_owned(),
            ingress_address: None,
            admin_address: None,
            roles: Role::ALL.to_vec(),
            location: String::new(),
        };
        let options =
            MetadataOptions { auto_provision: Some(ProvisionSettings::default()), ..MetadataOptions::default() };
        let log = LogServer::open(&directory.join("log"), LogServerOptions::default()).unwrap();
        let directory = directory.join("metadata");
        let server = MetadataServer::start(&directory, description, options).await;
        let server = server.unwrap();
        let (metadata, joined) = server.join().await.unwrap();
        Self { _server: server, metadata, log, joined }
    }

    pub fn incarnation(&self) -> NodeIncarnation {
        NodeIncarnation { node: self.joined.node, generation: self.joined.generation }
    }

    /// Places the partition on this node, which leads it if `leads` is true.
    pub async fn place_partition(&self, leads: bool) {
        let placed = PartitionEntry {
            replicas: [self.joined.node].into(),
            epoch: Epoch(u64::from(leads)),
            leader: leads.then(|| self.incarnation()),
            ..PartitionEntry::default()
        };
        self.place(placed).await;
    }

    /// Replaces the entry of the partition in the partition table.
    pub async fn place(&self, placed: PartitionEntry) {
        let version = self.metadata.view().partition_table.version;
        let table = PartitionTable { version, partitions: [(PARTITION, placed)].into() };
        let txn = Txn::new().replace(&table);
        let version = self.metadata.commit(txn).await.unwrap();
        self.metadata.view_at_least(version, Duration::from_secs(60)).await.unwrap();
    }

    /// Starts the partition.
    pub fn start(
        &self,
        directory: &Path,
        stores: Arc<PartitionStores>,
        disk_full: DiskFull,
        fatal: Fatal,
    ) -> Arc<PartitionManager> {
        let identity = Identity {
            fingerprint: self.joined.fingerprint,
            node: self.joined.node,
            generation: self.joined.generation,
        };
        let fabric = Fabric::new(identity, FabricOptions::default());
        let snapshots = SnapshotRepository::open(SnapshotOptions {
            staging: directory.join("staging"),
            ..SnapshotOptions::default()
        });
        let schema = watch::channel(Arc::new(Schema::default())).1;
        let invoker = Invoker::new(InvokerOptions::default(), schema.clone());
        let dependencies = Dependencies {
            node: self.incarnation(),
            partitions: 1,
            log: LogClient::new(self.joined.node, fabric.clone(), Some(self.log.clone())),
            fabric,
            metadata: self.metadata.clone(),
            schema,
            options: ProcessorOptions::default(),
            snapshots: snapshots.unwrap(),
            disk_full,
            fatal,
        };
        PartitionManager::start(dependencies, Some((stores, Arc::new(invoker))))
    }
}
