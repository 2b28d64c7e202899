//! Which metadata server a recovery may continue from, and what a lost majority means for the logs.

use std::sync::Arc;

use abide_metadata::Nodes;
use abide_rpc::proto::recovery::{LogPosition, MetadataHolding, MetadataSurvey, RecoverMetadata, VoterSet};
use abide_types::{NodeId, Role};

use super::losses::Fact::*;
use super::losses::{ONE_LEFT, loss};
use super::scripted::Cluster;
use crate::recovery::metadata::{has_old_copies, own, survey};

/// A server with later entries than node 1, according to which most voters are missing.
fn ahead(cluster: &Cluster, node: u32) -> MetadataHolding {
    let last = Some(LogPosition { term: 99, node: 1, index: 99 });
    let voters = vec![1, 2, 3, 4, 5];
    let voter_sets = vec![VoterSet { voters: voters.clone() }];
    MetadataHolding { last, voters, voter_sets, ..cluster.server(node) }
}

#[tokio::test]
async fn an_order_is_refused_if_a_majority_or_a_better_server_has_returned() {
    let cluster = Cluster::start(loss(ONE_LEFT)).await;
    let shown = own(&cluster.state).unwrap();
    let order = RecoverMetadata { node: shown.node, fingerprint: shown.fingerprint, last: shown.last };
    let refusal = async |order: RecoverMetadata| {
        cluster.client().go_on_with_metadata(order).await.unwrap_err().message().to_owned()
    };
    assert!(refusal(order).await.starts_with("a majority of the metadata servers is reachable"));
    cluster.listen(ahead(&cluster, 2));
    assert_eq!(refusal(order).await, "node2 has more recent metadata");
    assert!(refusal(RecoverMetadata { fingerprint: 7, ..order }).await.ends_with("no longer answers"));
}

#[tokio::test]
async fn a_server_of_another_cluster_is_never_the_best() {
    let cluster = Cluster::start(loss(ONE_LEFT)).await;
    cluster.listen(ahead(&cluster, 2));
    assert_eq!(cluster.plan().await.metadata.unwrap().best, 2);
    cluster.listen(MetadataHolding { fingerprint: 7, ..ahead(&cluster, 2) });
    assert_eq!(cluster.plan().await.metadata.unwrap().best, 1);
}

#[tokio::test]
async fn the_best_server_is_sought_among_all_members_with_that_role() {
    let cluster = Cluster::start(loss(ONE_LEFT)).await;
    let last = Some(LogPosition { term: 0, node: 1, index: 1 });
    cluster.listen(MetadataHolding { last, ..cluster.server(2) });
    assert_eq!(cluster.plan().await.metadata.unwrap().best, 1);

    // The configuration names only the nodes 1 to 3.
    cluster.change(|nodes: &mut Nodes| nodes.nodes.get_mut(&NodeId(4)).unwrap().roles.push(Role::MetadataServer)).await;
    cluster.listen(ahead(&cluster, 4));
    assert_eq!(cluster.plan().await.metadata.unwrap().best, 4);
}

#[tokio::test]
async fn a_node_without_a_metadata_server_finds_the_servers_that_its_configuration_lacks() {
    let mut cluster = Cluster::start(loss(ONE_LEFT)).await;
    cluster.change(|nodes: &mut Nodes| nodes.nodes.get_mut(&NodeId(4)).unwrap().roles.push(Role::MetadataServer)).await;
    cluster.listen(ahead(&cluster, 4));
    // A server has its own list of the other servers.
    let _server = Arc::get_mut(&mut cluster.state).unwrap().server.take();
    assert_eq!(survey(&cluster.state).await.best, 4);
}

#[tokio::test]
async fn a_node_with_abandoned_metadata_plans_no_partitions() {
    let cluster = Cluster::start(loss(ONE_LEFT)).await;
    let former = vec![cluster.member().joined.fingerprint];
    // The recovered cluster can assign an ID again.
    for node in [2, 1] {
        cluster.listen(MetadataHolding { node, fingerprint: 7, former: former.clone(), ..cluster.server(2) });
        let plan = cluster.plan().await;
        assert_eq!(plan.unexamined, "node1 has to restart");
        assert!(plan.partitions.is_empty());
    }
}

#[tokio::test]
async fn a_plan_shows_the_losses_that_the_recovery_of_the_metadata_adds() {
    let cluster = Cluster::start(loss(&[Quorum(3), Log(3, 1..90), Empty(4)])).await;
    assert!(cluster.plan().await.partitions[0].is_lossless);

    cluster.listen(ahead(&cluster, 3));
    let plan = cluster.plan().await.partitions.remove(0);
    assert!(!plan.is_lossless);
    assert_eq!(plan.lost_voters, [1, 2]);

    cluster.listen(MetadataHolding { is_outdated: true, ..ahead(&cluster, 3) });
    assert_eq!(cluster.plan().await.partitions[0].lost_voters, [1, 2, 3]);
}

#[test]
fn an_old_copy_of_an_abandoned_server_costs_no_votes() {
    let survey = |fingerprint| {
        let best = MetadataHolding { node: 1, fingerprint: 8, former: vec![7], ..MetadataHolding::default() };
        let old = MetadataHolding { node: 2, fingerprint, is_outdated: true, ..MetadataHolding::default() };
        MetadataSurvey { servers: vec![best, old], best: 1, ..MetadataSurvey::default() }
    };
    assert!(has_old_copies(&survey(8)));
    assert!(!has_old_copies(&survey(7)));
}
