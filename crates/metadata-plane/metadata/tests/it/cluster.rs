//! Metadata servers on ephemeral ports, and functions that wait with a timeout.

use std::future::Future;
use std::path::Path;
use std::time::Duration;

use abide_metadata::{
    Joined, Metadata, MetadataOptions, MetadataServer, NodeDescription, ProvisionSettings, ServerStatus,
};
use abide_types::Role;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::Server;

/// Longer than any test step takes on a busy machine.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits for `future` with a timeout.
pub async fn soon<F: Future>(what: &str, future: F) -> F::Output {
    match tokio::time::timeout(TEST_TIMEOUT, future).await {
        Ok(output) => output,
        Err(_) => panic!("{what} did not happen within {TEST_TIMEOUT:?}"),
    }
}

pub fn describe(name: &str, address: &str, roles: &[Role]) -> NodeDescription {
    NodeDescription {
        cluster_name: "test".into(),
        name: name.into(),
        address: address.into(),
        ingress_address: None,
        admin_address: None,
        roles: roles.to_vec(),
        location: String::new(),
    }
}

pub fn options(addresses: &[String]) -> MetadataOptions {
    MetadataOptions {
        addresses: addresses.to_vec(),
        request_timeout: Duration::from_secs(20),
        ..MetadataOptions::default()
    }
}

/// A port that is bound, but not served yet.
pub struct Port {
    listener: TcpListener,
    pub address: String,
}

pub async fn port() -> Port {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    Port { listener, address }
}

pub async fn ports<const N: usize>() -> [Port; N] {
    let mut ports = Vec::new();
    for _ in 0..N {
        ports.push(port().await);
    }
    ports.try_into().unwrap_or_else(|_| unreachable!())
}

pub fn addresses(ports: &[Port]) -> Vec<String> {
    ports.iter().map(|port| port.address.clone()).collect()
}

/// A running server.
pub struct Node {
    pub server: MetadataServer,
    pub address: String,
    serving: JoinHandle<()>,
}

impl Node {
    pub async fn start(name: &str, directory: &Path, port: Port, options: MetadataOptions) -> Self {
        Self::start_behind(name, directory, port, options, |_| true).await
    }

    /// Starts a server that receives requests only while `is_open` returns true for it.
    pub async fn start_behind(
        name: &str,
        directory: &Path,
        port: Port,
        options: MetadataOptions,
        is_open: impl Fn(&MetadataServer) -> bool + Clone + Send + Sync + 'static,
    ) -> Self {
        let roles = [Role::MetadataServer, Role::Worker];
        let description = describe(name, &port.address, &roles);
        // A read of the former server in this process can hold the lock of the directory for a moment.
        let opened = async {
            loop {
                match MetadataServer::start(directory, description.clone(), options.clone()).await {
                    Err(abide_metadata::StartError::Open { .. }) => tokio::task::yield_now().await,
                    started => break started.unwrap(),
                }
            }
        };
        let server = soon("opening the store", opened).await;
        let routes = server.routes();
        let behind = server.clone();
        let gate =
            move |request| if is_open(&behind) { Ok(request) } else { Err(tonic::Status::unavailable("closed")) };
        let serving = tokio::spawn(async move {
            Server::builder()
                .layer(tonic::service::InterceptorLayer::new(gate))
                .add_routes(routes)
                .serve_with_incoming(TcpListenerStream::new(port.listener))
                .await
                .unwrap();
        });
        Self { server, address: port.address, serving }
    }

    pub async fn join(&self) -> (Metadata, Joined) {
        soon("joining", self.server.join()).await.unwrap()
    }

    /// Shuts down as after SIGTERM.
    pub async fn shutdown(self) {
        soon("shutdown", self.server.shutdown()).await;
        self.serving.abort();
    }

    /// Stops as after SIGKILL, as far as possible within a process.
    pub async fn kill(self) {
        self.serving.abort();
        soon("stop", self.server.stop()).await;
    }
}

/// Three servers. The first one provisions the cluster.
pub struct Three {
    pub nodes: Vec<Node>,
    pub clients: Vec<Metadata>,
    pub joined: Vec<Joined>,
    pub directories: Vec<TempDir>,
    pub addresses: Vec<String>,
}

pub async fn three() -> Three {
    three_with(|_| {}).await
}

/// Prints the log if `RUST_LOG` is set.
pub fn log() {
    // Another test of this process may have initialized it.
    let _ = tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
        .with_test_writer()
        .try_init();
}

pub async fn three_with(adjust: impl Fn(&mut MetadataOptions)) -> Three {
    log();
    let ports = ports::<3>().await;
    let addresses = addresses(&ports);
    let directories: Vec<TempDir> = (0..3).map(|_| TempDir::new().unwrap()).collect();
    let mut nodes = Vec::new();
    for (index, port) in ports.into_iter().enumerate() {
        let mut options = options(&addresses);
        adjust(&mut options);
        options.auto_provision = (index == 0).then(ProvisionSettings::default);
        let name = format!("n{}", index + 1);
        nodes.push(Node::start(&name, directories[index].path(), port, options).await);
    }
    let results = futures::future::join_all(nodes.iter().map(Node::join)).await;
    let (clients, joined) = results.into_iter().unzip();
    let three = Three { nodes, clients, joined, directories, addresses };
    until("three voters", &three.nodes, |status| status.voters.len() == 3 && !status.changing).await;
    three
}

/// Waits until `holds` returns true for the status of each server.
pub async fn until(what: &str, nodes: &[Node], holds: impl Fn(&ServerStatus) -> bool) {
    for node in nodes {
        let held = tokio::time::timeout(TEST_TIMEOUT, until_status(&node.server, &holds)).await;
        let status = node.server.status();
        assert!(held.is_ok(), "{what} did not happen within {TEST_TIMEOUT:?}: {status:?}");
    }
}

/// Polls, because no event covers all fields of the status.
async fn until_status(server: &MetadataServer, holds: impl Fn(&ServerStatus) -> bool) {
    let mut ticks = tokio::time::interval(Duration::from_millis(5));
    while !holds(&server.status()) {
        ticks.tick().await;
    }
}

impl Three {
    /// The index of the server that all servers consider the leader.
    pub async fn leader(&self) -> usize {
        leader_of(&self.nodes).await
    }
}

pub async fn leader_of(nodes: &[Node]) -> usize {
    soon("a leader", async {
        let mut ticks = tokio::time::interval(Duration::from_millis(5));
        loop {
            ticks.tick().await;
            let agreed: Vec<_> = nodes.iter().map(|node| *node.server.leader().borrow()).collect();
            if let Some(index) = nodes.iter().position(|node| node.server.is_leader())
                && agreed.iter().all(|leader| *leader == agreed[0])
                && agreed[0] == nodes[index].server.status().node
            {
                return index;
            }
        }
    })
    .await
}
