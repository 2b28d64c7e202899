//! What a survey concludes from stale metadata, and from nodes that do not report their disks.

use abide_log::PublishedChain;
use abide_metadata::{Nodes, keys};
use abide_node_status::state::Phase;
use abide_rpc::Service;
use abide_rpc::proto::recovery::{MetadataHolding, WaitingNode};
use abide_types::NodeId;
use tonic::Code;

use super::losses::Fact::*;
use super::losses::{ONE_LEFT, loss, segment, status, two_partitions};
use super::peers;
use super::scripted::{Cluster, PARTITION, address};

#[tokio::test]
async fn each_partition_is_planned_with_its_own_copies() {
    let first = [Log(3, 1..90), Store(3, 80), ProvenFormer(4, 70)];
    let second = [Log(3, 1..30), Store(3, 20), ProvenFormer(4, 10)];
    let cluster = Cluster::start(two_partitions(&first, &second)).await;
    assert_eq!(cluster.plan().await.ends, [90, 30]);
}

#[tokio::test]
async fn a_takeover_during_the_survey_does_not_look_like_a_loss() {
    let cluster = Cluster::start(loss(&[Log(1, 1..90), Log(2, 1..90)])).await;
    let takeover = async {
        let chain = cluster.chain().extended(segment(3, 50));
        cluster.put(keys::log(PARTITION), chain.to_json()).await;
        for status in cluster.script().facts.statuses.values_mut().flatten() {
            status.logs[0].segments[1].epoch = 3;
            status.metadata_version = cluster.view().version;
        }
    };
    assert_eq!(cluster.peers.interrupt(cluster.plan(), Service::Cluster, takeover).await.ends, [90]);
}

#[tokio::test]
async fn one_node_with_newer_metadata_is_enough_to_repeat_the_survey() {
    let cluster = Cluster::start(loss(&[Log(1, 1..50), Log(2, 1..90), Log(3, 1..50)])).await;
    let takeover = async {
        let chain = cluster.chain().extended(segment(3, 50));
        cluster.put(keys::log(PARTITION), chain.to_json()).await;
        let mut script = cluster.script();
        let leader = status(&mut script.facts, 2);
        leader.logs[0].segments[1].epoch = 3;
        leader.metadata_version = cluster.view().version;
    };
    assert_eq!(cluster.peers.interrupt(cluster.plan(), Service::Cluster, takeover).await.ends, [90]);
}

#[tokio::test]
async fn an_invalid_chain_does_not_count_as_an_empty_log() {
    let cluster = Cluster::start(loss(ONE_LEFT)).await;
    cluster.put(keys::log(PARTITION), b"{}".to_vec()).await;
    assert_eq!(cluster.client().plan_recovery(cluster.options).await.unwrap_err().code(), Code::DataLoss);
}

#[tokio::test]
async fn recovered_metadata_continues_with_the_newest_chain_that_it_has_lost() {
    let cluster = Cluster::start(loss(&[Granted(9), Log(1, 1..90), Log(2, 1..90), Empty(4), Empty(5)])).await;
    cluster.add_former_id().await;
    let stale = cluster.chain();
    let store_chain = |node, version, epoch| {
        let chain = stale.extended(segment(epoch, 50));
        cluster.script().chains.insert(node, PublishedChain { version, chain });
    };
    // Versions can go back with the metadata, so only the epochs order these copies.
    store_chain(1, 900, 3);
    store_chain(4, 800, 4);
    store_chain(5, 900, 3);
    status(&mut cluster.script().facts, 1).logs[0].segments[1].epoch = 4;
    cluster.add(Log(2, 1..60));
    let plan = cluster.plan().await;

    cluster.script().failing = Some(Service::Log);
    assert_eq!(cluster.client().plan_recovery(cluster.options).await.unwrap_err().code(), Code::Unavailable);
    cluster.script().failing = None;
    assert_eq!(cluster.carry_out(&plan).await, Ok(vec![0]));
    assert_eq!(cluster.cuts(), [90]);
}

#[tokio::test]
async fn an_older_chain_and_the_chain_of_the_current_leader_are_not_lost() {
    let cluster = Cluster::start(loss(&[Granted(9), Log(1, 1..90), Log(2, 1..90)])).await;
    cluster.add_former_id().await;
    let older = abide_log::LogChain::default().extended(segment(1, 1));
    for chain in [older, cluster.chain().extended(segment(9, 90))] {
        cluster.script().chains.insert(2, PublishedChain { version: 900, chain });
        assert_eq!(cluster.plan().await.partitions[0].waits_for, "node1 takes the log over");
    }
}

#[tokio::test]
async fn a_partition_does_not_take_the_lost_chain_of_another_one() {
    let both = [Granted(9), Log(1, 1..90), Log(2, 1..90)];
    let cluster = Cluster::start(two_partitions(&both, &both)).await;
    cluster.add_former_id().await;
    let chain = cluster.chain().extended(segment(3, 50));
    cluster.script().chains.insert(1, PublishedChain { version: 900, chain });
    assert_eq!(cluster.plan().await.partitions[1].waits_for, "node1 takes the log over");
}

#[tokio::test]
async fn a_node_that_reports_while_it_starts_is_awaited() {
    let cluster = Cluster::start(loss(ONE_LEFT)).await;
    assert!(!is_awaited(&cluster).await);
    status(&mut cluster.script().facts, 5).state = Phase::Starting.name().to_owned();
    assert!(is_awaited(&cluster).await);
}

#[tokio::test]
async fn a_node_is_sought_by_its_name_at_its_old_and_its_new_address() {
    let cluster = Cluster::start(loss(ONE_LEFT)).await;
    peers::connect(&cluster.member().fabric, &[3, 4]).await;
    let waiting = vec![WaitingNode { name: "node5".to_owned(), address: address(9) }];
    for (node, at, expected) in [(5, 5, true), (5, 9, true), (6, 5, false)] {
        cluster.script().servers.clear();
        cluster.listen(MetadataHolding { waiting: waiting.clone(), ..cluster.server(3) });
        cluster.listen(MetadataHolding { address: address(at), ..cluster.server(node) });
        assert_eq!(is_awaited(&cluster).await, expected, "node {node} at address {at}");
    }
}

#[tokio::test]
async fn a_node_without_metadata_is_awaited_only_if_it_has_joined_or_can_join() {
    let cluster = Cluster::start(loss(ONE_LEFT)).await;
    cluster.listen(MetadataHolding { node: 0, ..cluster.server(5) });
    assert!(is_awaited(&cluster).await);
    peers::connect(&cluster.member().fabric, &[3, 4]).await;
    assert!(!is_awaited(&cluster).await);
    cluster.change(|nodes: &mut Nodes| nodes.nodes.get_mut(&NodeId(5)).unwrap().is_replaced = true).await;
    assert!(is_awaited(&cluster).await);
}

/// Whether the plan waits for node 5.
async fn is_awaited(cluster: &Cluster) -> bool {
    cluster.plan().await.partitions[0].waits_for == "node5 is starting, and may have a copy"
}
