//! A node stops if its cluster has continued without it, or uses formats that it does not know.

use std::time::Duration;

use abide_metadata::{ClusterDocument, Connector as _, Http2};
use abide_node::NodeError;
use abide_rpc::proto::metadata as pb;
use abide_rpc::proto::metadata::metadata_client::MetadataClient;

use crate::alone::alone;
use crate::directory::Directory;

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

/// Runs a node, and sends it a peer's `report` about the cluster with the given fingerprint until it fails.
async fn failure_after(report: fn(u64) -> pb::IdentifyRequest) -> NodeError {
    let mut directory = Directory::new();
    let address = directory.choose_address();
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
        recovered: Some(pb::RecoveredCluster { fingerprint: 7, former: vec![former], ..Default::default() }),
        ..Default::default()
    };
    alone(async || {
        let failure = failure_after(report).await;
        assert!(matches!(failure, NodeError::RestartRequired(_)), "{failure}");
    })
    .await;
}
