//! The data directory of a single node, which a test prepares and then starts.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::Duration;

use abide_config::Config;
use abide_metadata::{
    ClusterDocument, MetadataOptions, MetadataServer, NodeDescription, NodeEntry, ProvisionSettings, Txn,
};
use abide_node::{LogFilter, Node, NodeError};
use abide_types::{NodeId, Role};
use tempfile::TempDir;
use tokio::sync::Mutex;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Two nodes that start at once in one process would both try to install the recorder of the metrics.
static TURN: Mutex<()> = Mutex::const_new(());

pub struct Directory {
    pub config: Config,
    _base: TempDir,
}

impl Directory {
    pub fn new() -> Self {
        let base = tempfile::tempdir().unwrap();
        let any = Some(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
        let mut config = Config {
            cluster_name: "test".to_owned(),
            node_name: "node1".to_owned(),
            base_dir: base.path().to_owned(),
            default_num_partitions: 1,
            bind_address: any,
            ..Config::default()
        };
        config.ingress.bind_address = any;
        config.admin.bind_address = any;
        fs::create_dir_all(config.node_dir()).unwrap();
        Self { config, _base: base }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.config.node_dir().join(name)
    }

    /// Marks the directory as the data of a cluster with the fingerprint 7.
    pub fn claim(&self, cluster: &str) {
        let marker = format!(r#"{{"cluster_name":"{cluster}","node_name":"node1","fingerprint":"0000000000000007"}}"#);
        fs::write(self.path("node.json"), marker).unwrap();
    }

    /// Creates the metadata of a new cluster, and returns its fingerprint.
    pub async fn provision(&self) -> u64 {
        self.provision_with(|_| ()).await
    }

    pub async fn provision_with(&self, change: fn(&mut ClusterDocument)) -> u64 {
        self.provision_with_peer(change, None).await
    }

    /// If `peer` is given, the cluster gets a second member, which listens at that address.
    pub async fn provision_with_peer(&self, change: impl FnOnce(&mut ClusterDocument), peer: Option<String>) -> u64 {
        let node = NodeDescription {
            cluster_name: self.config.cluster_name.clone(),
            name: self.config.node_name.clone(),
            address: "127.0.0.1:0".to_owned(),
            ingress_address: None,
            admin_address: None,
            roles: vec![Role::MetadataServer],
            location: String::new(),
        };
        let server = MetadataServer::start(&self.path("metadata"), node, MetadataOptions::default()).await.unwrap();
        let fingerprint = server.provision(ProvisionSettings { partitions: 1, ..Default::default() }).await.unwrap();
        let (metadata, joined) = server.join().await.unwrap();
        let mut cluster = metadata.view().cluster.as_deref().cloned().unwrap();
        change(&mut cluster);
        metadata.commit(Txn::new().replace(&cluster)).await.unwrap();
        if let Some(address) = peer {
            let mut nodes = metadata.view().nodes.as_ref().clone();
            let own = nodes.nodes[&joined.node].clone();
            let entry = NodeEntry { name: "node2".to_owned(), roles: vec![Role::Admin], directory: 2, address, ..own };
            nodes.nodes.insert(NodeId(nodes.next_id), entry);
            nodes.next_id += 1;
            metadata.commit(Txn::new().replace(&nodes)).await.unwrap();
        }
        server.stop().await;
        fingerprint
    }

    /// Gives the node port a free address, and returns it.
    pub fn choose_address(&mut self) -> SocketAddr {
        let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap();
        self.config.bind_address = Some(address);
        address
    }

    pub async fn run_until_failure(&self) -> NodeError {
        let _turn = TURN.lock().await;
        let log_filter = LogFilter::new(String::new(), Box::new(|_| Ok(())));
        let node = tokio::spawn(Node::run(self.config.clone(), Box::new(|| unreachable!()), log_filter, "test"));
        tokio::time::timeout(TEST_TIMEOUT, node).await.expect("the node still runs").unwrap().unwrap_err()
    }
}
