//! A cluster in which a test decides what happens between the steps of one request. Start at [`Cluster::start`].
//!
//! Node 1 runs the real recovery service, metadata server and repository. The logs and stores of all nodes are scripted
//! [`Peers`]. No controller changes the metadata.

use std::net::{Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use abide_audit::AuditLog;
use abide_clock::simulated::{self, Simulated};
use abide_config::Config;
use abide_controller::{Controller, ControllerOptions, ControllerParts};
use abide_log::{LogChain, LogClient};
use abide_metadata::{
    ClusterDocument, Document, MetadataOptions, MetadataServer, NodeEntry, Nodes, PartitionEntry, PartitionTable,
    ProvisionSettings, Txn, View, keys,
};
use abide_node_status::joining;
use abide_node_status::log_filter::LogFilter;
use abide_node_status::ports::{BoundPort, Port};
use abide_node_status::state::{Member, NodeState};
use abide_processor::{SnapshotOptions, SnapshotRepository};
use abide_rpc::proto::recovery::recovery_client::RecoveryClient;
use abide_rpc::proto::recovery::{CarryOutPlan, MetadataHolding, PlanOptions, RecoveryPlan};
use abide_rpc::proto::snapshots::snapshots_client::SnapshotsClient;
use abide_snapshots::{ClusterId, LocalFile, NewSnapshot};
use abide_types::{Epoch, Lsn, PartitionId, Role};
use axum::Router;
use parking_lot::MutexGuard;
use tempfile::TempDir;

use super::losses::{self, Fact};
use super::peers::{self, Peers, Script};
use crate::commit;
use crate::recovery::facts::Facts;
use crate::services::grpc;

pub(super) const PARTITION: PartitionId = PartitionId(0);

pub(super) struct Cluster {
    pub(super) peers: Peers,
    pub(super) state: Arc<NodeState>,
    pub(super) repository: Arc<SnapshotRepository>,
    /// The options of the operator's requests.
    pub(super) options: PlanOptions,
    pub(super) directory: TempDir,
    _clock: Simulated,
}

impl Cluster {
    /// Stores the nodes and partitions of `facts` in the metadata, and lets the nodes report their statuses.
    pub(super) async fn start(facts: Facts) -> Self {
        let clock = Simulated::begin();
        tokio::spawn(advance_clock());
        let directory = TempDir::new().unwrap();
        let peers = Peers::default();
        let state = Arc::new(node_state(&peers));
        join(&state, &peers, &directory).await;
        let options = SnapshotOptions {
            destination: Some(format!("file://{}/snapshots", directory.path().display())),
            staging: directory.path().join("staging"),
            ..SnapshotOptions::default()
        };
        let repository = SnapshotRepository::open(options).unwrap();
        let cluster = Self { peers, state, repository, options: PlanOptions::default(), directory, _clock: clock };
        cluster.reset(facts).await;
        cluster
    }

    /// Replaces the nodes, the partitions and the script.
    pub(super) async fn reset(&self, facts: Facts) {
        let view = self.view();
        let mut nodes = Nodes { next_id: 6, ..Nodes::clone(&view.nodes) };
        for (node, entry) in facts.nodes.members().skip(1) {
            let roles = vec![Role::Worker, Role::LogServer];
            nodes.nodes.insert(node, NodeEntry { address: address(node.0), roles, directory: 1, ..entry.clone() });
        }
        let mut document = ClusterDocument::clone(view.cluster.as_ref().unwrap());
        document.partitions = facts.partitions.len().try_into().unwrap();
        document.replication = facts.replication;
        let mut table = PartitionTable { version: view.partition_table.version, ..PartitionTable::default() };
        let mut txn = Txn::new().replace(&nodes).replace(&document);
        for partition in &facts.partitions {
            table.partitions.insert(partition.id, partition.entry.clone());
            txn = txn.put(keys::log(partition.id), partition.chain.to_json());
        }
        assert!(commit::commit(&self.member().metadata, txn.replace(&table)).await.unwrap());
        *self.script() = Script { facts, ..Script::default() };
    }

    pub(super) fn script(&self) -> MutexGuard<'_, Script> {
        self.peers.script.lock()
    }

    /// Changes what a node reports.
    pub(super) fn add(&self, fact: Fact) {
        losses::add(&mut self.script().facts, fact);
    }

    /// Lets a process answer over gRPC.
    pub(super) fn listen(&self, server: MetadataHolding) {
        self.script().servers.insert(server.address.clone(), server);
    }

    /// The answer of a node whose metadata server belongs to this cluster, and has no entries.
    pub(super) fn server(&self, node: u32) -> MetadataHolding {
        let fingerprint = self.member().joined.fingerprint;
        MetadataHolding {
            node,
            name: format!("node{node}"),
            address: address(node),
            fingerprint,
            ..MetadataHolding::default()
        }
    }

    pub(super) fn client(&self) -> RecoveryClient<Router> {
        RecoveryClient::new(grpc::router(&self.state, &self.repository, Arc::new(|_| {})))
    }

    pub(super) fn snapshots_client(&self) -> SnapshotsClient<Router> {
        SnapshotsClient::new(grpc::router(&self.state, &self.repository, Arc::new(|_| {})))
    }

    pub(super) async fn plan(&self) -> RecoveryPlan {
        self.client().plan_recovery(self.options).await.unwrap().into_inner()
    }

    /// Confirms `plan`. Returns the recovered partitions.
    pub(super) async fn carry_out(&self, plan: &RecoveryPlan) -> Result<Vec<u32>, String> {
        let RecoveryPlan { partitions, missing, .. } = plan.clone();
        let reply = self.client().carry_out(CarryOutPlan { options: Some(self.options), partitions, missing }).await;
        let done = reply.map_err(|status| status.message().to_owned())?.into_inner();
        Ok(done.partitions.iter().map(|plan| plan.partition).collect())
    }

    pub(super) fn member(&self) -> &Member {
        self.state.member.get().unwrap()
    }

    pub(super) fn view(&self) -> Arc<View> {
        self.member().metadata.view()
    }

    pub(super) fn chain(&self) -> LogChain {
        LogChain::from_json(&self.view().raw(&keys::log(PARTITION)).unwrap().value).unwrap()
    }

    /// The positions at which recoveries have continued the log.
    pub(super) fn cuts(&self) -> Vec<u64> {
        self.chain().recoveries().iter().map(|mark| mark.at.0).collect()
    }

    pub(super) fn entry(&self) -> PartitionEntry {
        self.view().partition_table.partitions[&PARTITION].clone()
    }

    pub(super) async fn put(&self, key: String, document: Vec<u8>) {
        assert!(commit::commit(&self.member().metadata, Txn::new().put(key, document)).await.unwrap());
    }

    pub(super) async fn change<D: Document>(&self, change: impl Fn(&mut D)) {
        let changed = commit::change(&self.member().metadata, |document: &mut D| {
            change(document);
            Ok(true)
        });
        changed.await.unwrap();
    }

    pub(super) fn id(&self) -> ClusterId {
        ClusterId::new(&self.state.config.cluster_name, self.member().joined.fingerprint)
    }

    /// Records a past recovery of the metadata. Returns the identity that the cluster had before it.
    pub(super) async fn add_former_id(&self) -> ClusterId {
        let former = ClusterId::new(self.id().name, 7);
        self.change(|cluster: &mut ClusterDocument| cluster.former_fingerprints.push(former.fingerprint.clone())).await;
        former
    }

    /// The export of a store at `lsn`, by the leader of `epoch`.
    pub(super) fn export(&self, lsn: u64, epoch: u64) -> NewSnapshot {
        let name = format!("{lsn}.sst");
        let path = self.directory.path().join(&name);
        std::fs::write(&path, &name).unwrap();
        let files = vec![LocalFile { name, path }];
        NewSnapshot { lsn: Lsn(lsn), epoch: Epoch(epoch), node: 1, partitions: 1, created_at: lsn, files }
    }
}

/// The address of a node. Only [`Peers`] resolve it.
pub(super) fn address(node: u32) -> String {
    format!("node{node}.invalid:5122")
}

fn node_state(peers: &Peers) -> NodeState {
    let mut config = Config { node_name: "node1".to_owned(), ..Config::default() };
    config.metadata_client.addresses = (1..=3).map(|node| format!("http://{}", address(node))).collect();
    let port =
        BoundPort { port: Port::Node, address: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), advertised: address(1) };
    let log_filter = LogFilter::new(String::new(), Box::new(|_| Ok(())));
    let mut state = NodeState::new(Arc::new(config), None, vec![port], log_filter, AuditLog::default(), "test");
    state.connector = Arc::new(peers.clone());
    state
}

/// Advances the clock in small steps while the test runs, so that no call times out when the process has no CPU.
async fn advance_clock() {
    const STEP: Duration = Duration::from_millis(1);
    loop {
        tokio::time::sleep(STEP).await;
        let mut step = pin!(abide_clock::sleep(STEP));
        while futures::poll!(&mut step).is_pending() {
            simulated::advance();
        }
    }
}

/// Creates a cluster whose only metadata server is the one of `state`.
async fn join(state: &NodeState, peers: &Peers, directory: &TempDir) {
    let options = MetadataOptions {
        connector: Arc::new(Peers::default()),
        auto_provision: Some(ProvisionSettings::default()),
        ..MetadataOptions::default()
    };
    let path = directory.path().join("metadata");
    let server = MetadataServer::start(&path, joining::description(state), options).await.unwrap();
    let (metadata, joined) = state.server.get_or_init(|| server).join().await.unwrap();
    let fabric = peers.fabric(1);
    peers::connect(&fabric, &[2, 3, 4, 5]).await;
    let parts = ControllerParts { metadata: metadata.clone(), server: None, peers: Arc::clone(&fabric) };
    state.member.get_or_init(|| Member {
        joined,
        metadata,
        controller: Controller::start(parts, ControllerOptions::new(Duration::from_secs(60), 1)),
        log: LogClient::new(joined.node, fabric.clone(), None),
        fabric,
        log_server: None,
        stores: None,
        processors: OnceLock::new(),
        invoker: OnceLock::new(),
        kafka: OnceLock::new(),
        sql: OnceLock::new(),
    });
}
