//! A node below the floor does not start beside a member that runs an older release.

use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use abide_metadata::ClusterDocument;
use abide_node::NodeError;
use abide_rpc::proto::cluster::{Answer, NodeStatus, answer};
use abide_rpc::{Fabric, FabricOptions, Handler, Identity, Peer, Reply, Service, Sniffed, sniff};
use abide_types::{Feature, Generation, NodeId};
use bytes::Bytes;
use prost::Message as _;
use tokio::net::TcpListener;

use crate::alone::alone;
use crate::directory::Directory;

/// Answers each call with the status of a node that has version 0.7.0.
struct OlderNode;

impl Handler for OlderNode {
    fn on_message(&self, _from: NodeId, _payload: Bytes) {}

    fn on_call(&self, _from: NodeId, _payload: Bytes, reply: Reply) {
        let status = NodeStatus { version: "0.7.0-dev".to_owned(), ..NodeStatus::default() };
        reply.send(Answer { body: Some(answer::Body::Node(status)) }.encode_to_vec().into());
    }
}

async fn serve_as_older_node(listener: TcpListener, fingerprint: u64) {
    let identity = Identity { fingerprint, node: NodeId(2), generation: Generation(1) };
    let fabric = Fabric::new(identity, FabricOptions::default());
    fabric.register(Service::Cluster, Arc::new(OlderNode));
    let first = Peer { address: "127.0.0.1:0".to_owned(), generation: Generation(1) };
    fabric.set_peers(BTreeMap::from([(NodeId(1), first)]));
    while let Ok((stream, _)) = listener.accept().await {
        let fabric = Arc::clone(&fabric);
        tokio::spawn(async move {
            if let Ok(Sniffed::Fabric(stream)) = sniff(stream, Duration::from_secs(10)).await {
                fabric.accept(stream).await;
            }
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_exits_beside_an_older_member_and_leaves_the_formats_alone() {
    alone(async || {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let directory = Directory::new();
        let lower = |cluster: &mut ClusterDocument| cluster.state_machine = Feature::FLOOR - 1;
        let fingerprint = directory.provision_with_peer(lower, Some(address)).await;
        tokio::spawn(serve_as_older_node(listener, fingerprint));

        let failure = directory.run_until_failure().await;
        assert!(matches!(&failure, NodeError::OlderMember(member) if member.name == "node2"), "{failure}");
        assert!(failure.to_string().contains("stop all nodes"), "{failure}");
        for file in fs::read_dir(directory.path("log/journal")).unwrap() {
            let content = fs::read(file.unwrap().path()).unwrap_or_default();
            assert!(!content.starts_with(b"ABIDEJR2"), "a file is salted");
        }
    })
    .await;
}
