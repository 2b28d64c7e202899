//! A start checks and repairs the data directory before it uses the stores.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::Duration;

use abide_config::Config;
use abide_metadata::{
    ClusterDocument, Connector as _, Http2, MetadataOptions, MetadataServer, NodeDescription, ProvisionSettings, Txn,
};
use abide_node::{DataDirError, LogFilter, Node, NodeError};
use abide_rpc::proto::metadata as pb;
use abide_rpc::proto::metadata::metadata_client::MetadataClient;
use abide_types::Role;
use tempfile::TempDir;
use tokio::sync::Mutex;

use crate::alone::alone;

/// How long a node waits for a cluster that does not exist.
const JOIN_TIMEOUT: Duration = Duration::from_millis(500);
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Two nodes that start at once in one process would both try to install the recorder of the metrics.
static TURN: Mutex<()> = Mutex::const_new(());

struct Directory {
    config: Config,
    _base: TempDir,
}

impl Directory {
    fn new() -> Self {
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

    fn path(&self, name: &str) -> PathBuf {
        self.config.node_dir().join(name)
    }

    /// Marks the directory as the data of a cluster with the fingerprint 7.
    fn claim(&self, cluster: &str) {
        let marker = format!(r#"{{"cluster_name":"{cluster}","node_name":"node1","fingerprint":"0000000000000007"}}"#);
        fs::write(self.path("node.json"), marker).unwrap();
    }

    /// Creates the metadata of a new cluster, and returns its fingerprint.
    async fn provision(&self) -> u64 {
        self.provision_with(|_| ()).await
    }

    async fn provision_with(&self, change: fn(&mut ClusterDocument)) -> u64 {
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
        let (metadata, _) = server.join().await.unwrap();
        let mut cluster = metadata.view().cluster.as_deref().cloned().unwrap();
        change(&mut cluster);
        metadata.commit(Txn::new().replace(&cluster)).await.unwrap();
        server.stop().await;
        fingerprint
    }

    async fn run_until_failure(&self) -> NodeError {
        let _turn = TURN.lock().await;
        let log_filter = LogFilter::new(String::new(), Box::new(|_| Ok(())));
        let node = tokio::spawn(Node::run(self.config.clone(), Box::new(|| unreachable!()), log_filter, "test"));
        tokio::time::timeout(TEST_TIMEOUT, node).await.expect("the node still runs").unwrap().unwrap_err()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_a_cluster_with_another_name_is_not_opened() {
    let mut directory = Directory::new();
    directory.config.initialization_timeout = JOIN_TIMEOUT;
    directory.claim("other");
    let failure = directory.run_until_failure().await;
    assert!(matches!(failure, NodeError::DataDir(DataDirError::Foreign { .. })), "{failure}");
    assert!(!directory.path("metadata").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_joined_another_cluster_does_not_serve_its_data() {
    let directory = Directory::new();
    directory.claim("test");
    directory.provision().await;
    let failure = directory.run_until_failure().await;
    assert!(matches!(failure, NodeError::DataDir(DataDirError::FormerCluster { .. })), "{failure}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_does_not_serve_data_in_the_formats_of_a_later_version() {
    let upgrades: [fn(&mut ClusterDocument); 2] = [
        |cluster| cluster.state_machine = abide_node_member::supports().state_machine + 1,
        |cluster| cluster.features.extend(["of-a-later-version".to_owned()]),
    ];
    for upgrade in upgrades {
        let directory = Directory::new();
        directory.provision_with(upgrade).await;
        let failure = directory.run_until_failure().await;
        assert!(matches!(failure, NodeError::TooOld { .. }), "{failure}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_lost_its_metadata_waits_for_its_cluster() {
    let mut directory = Directory::new();
    directory.config.initialization_timeout = JOIN_TIMEOUT;
    directory.claim("test");
    let failure = directory.run_until_failure().await;
    assert!(matches!(failure, NodeError::NotJoined { .. }), "{failure}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_sets_its_outdated_stores_aside_and_creates_no_cluster() {
    let mut directory = Directory::new();
    directory.config.initialization_timeout = JOIN_TIMEOUT;
    directory.provision().await;
    fs::write(directory.path("outdated"), "ab").unwrap();
    let failure = directory.run_until_failure().await;
    assert!(matches!(failure, NodeError::NoCluster { .. }), "{failure}");
    assert!(directory.path("outdated-00000000000000ab/metadata").exists());
    assert!(directory.path("replaces").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_repairs_its_manifest_and_keeps_copies_of_new_files() {
    let directory = Directory::new();
    let fingerprint = format!("{:016x}", directory.provision().await);
    let current = fs::read_to_string(directory.path("metadata/CURRENT")).unwrap();
    let manifest = directory.path("metadata").join(current.trim());
    let spare = directory.path("metadata/spare");
    let intact = fs::read(&manifest).unwrap();
    let header = [u32::try_from(intact.len()).unwrap(), crc32c::crc32c(&intact)].map(u32::to_be_bytes);
    fs::create_dir(&spare).unwrap();
    fs::write(spare.join(current.trim()), [header.as_flattened(), &intact].concat()).unwrap();
    fs::write(&manifest, "damaged").unwrap();

    let has_joined =
        || fs::read_to_string(directory.path("node.json")).is_ok_and(|marker| marker.contains(&fingerprint));
    let started = async {
        while !has_joined() || !directory.path("partitions/spare").exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        () = started => {}
        failure = directory.run_until_failure() => panic!("{failure}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_keeps_its_data_after_a_recovery_has_changed_the_fingerprint() {
    let directory = Directory::new();
    directory.claim("test");
    let fingerprint = directory.provision_with(|cluster| cluster.former_fingerprints.push(format!("{:016x}", 7))).await;
    let fingerprint = format!("{fingerprint:016x}");
    let claimed = async {
        while !fs::read_to_string(directory.path("node.json")).unwrap().contains(&fingerprint) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        () = claimed => {}
        failure = directory.run_until_failure() => panic!("{failure}"),
    }
}

/// Runs a node, and sends it a peer's `report` about the cluster with the given fingerprint until it fails.
async fn failure_after(report: fn(u64) -> pb::IdentifyRequest) -> NodeError {
    let mut directory = Directory::new();
    let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap();
    directory.config.bind_address = Some(address);
    let fingerprint = directory.provision().await;
    let connector = Http2 { tls: None };
    let mut failure = std::pin::pin!(directory.run_until_failure());
    loop {
        let send = async {
            tokio::time::sleep(Duration::from_millis(10)).await;
            let channel = connector.connect(&address.to_string()).await.ok()?;
            let mut request = tonic::Request::new(report(fingerprint));
            request.metadata_mut().insert("abide-fingerprint", format!("{fingerprint:016x}").parse().unwrap());
            MetadataClient::new(channel).identify(request).await.ok()
        };
        tokio::select! {
            failure = &mut failure => return failure,
            _ = send => {}
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_stops_when_a_peer_has_continued_from_an_old_copy() {
    let report = |_| pb::IdentifyRequest {
        from: Some(pb::ServerAddress { node: 2, ..Default::default() }),
        marks: Some(pb::Marks { memory: pb::marks::Memory::Diverged.into(), ..Default::default() }),
        ..Default::default()
    };
    alone(async || {
        let failure = failure_after(report).await;
        assert!(matches!(failure, NodeError::Diverged(_)), "{failure}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_stops_when_its_cluster_was_recovered_without_it() {
    let report = |former| pb::IdentifyRequest {
        recovered: Some(pb::RecoveredCluster { fingerprint: 7, former: vec![former], addresses: Vec::new() }),
        ..Default::default()
    };
    alone(async || {
        let failure = failure_after(report).await;
        assert!(matches!(failure, NodeError::RestartRequired(_)), "{failure}");
    })
    .await;
}
