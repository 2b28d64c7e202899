//! The cluster changes between the plan, the fence and the commit.

use abide_log::{LogChain, StorageId};
use abide_metadata::{Nodes, PartitionTable, keys};
use abide_rpc::Service;
use abide_rpc::proto::partition::request::Kind::{AcceptFormerStore, RejectFormerStore};
use abide_types::{Epoch, Generation, Lsn, NodeId, PartitionId};
use tokio::sync::Notify;

use super::losses::Fact::{self, *};
use super::losses::{ONE_LEFT, loss, segment, status, two_partitions};
use super::scripted::{Cluster, PARTITION};

/// The fence is the first call of this service.
const AT_FENCE: Service = Service::Log;
/// The decision on a former store is the last call before the commit.
const BEFORE_COMMIT: Service = Service::Partition;
/// A loss that needs such a decision.
const FORMER_LEFT: &[Fact] = &[Log(3, 60..90), UnprovenFormer(3, 80), Empty(4)];

#[tokio::test]
async fn records_that_a_leader_commits_until_the_fence_are_kept() {
    let cluster = Cluster::start(loss(&[Empty(1), Log(3, 1..90)])).await;
    let plan = cluster.plan().await;
    cluster.script().appends_to = Some(3);
    assert_eq!(cluster.carry_out(&plan).await, Ok(vec![0]));
    let tail = status(&mut cluster.script().facts, 3).logs[0].segments[1].tail;
    assert!(tail > plan.partitions[0].kept);
    assert_eq!(cluster.cuts(), [tail]);
}

#[tokio::test]
async fn nothing_is_committed_unless_the_fence_and_the_decision_on_a_former_store_succeed() {
    let cluster = Cluster::start(loss(FORMER_LEFT)).await;
    let plan = cluster.plan().await;
    for service in [AT_FENCE, BEFORE_COMMIT] {
        cluster.script().failing = Some(service);
        assert!(cluster.carry_out(&plan).await.unwrap_err().contains("does not answer"));
        assert!(cluster.cuts().is_empty());
    }
    cluster.script().failing = None;
    assert_eq!(cluster.carry_out(&plan).await, Ok(vec![0]));
}

#[tokio::test]
async fn the_fence_announces_the_last_recovery() {
    let cluster = Cluster::start(loss(&[RecoveredAt(60), RecoveredAt(71), Granted(5), Store(3, 50), Empty(4)])).await;
    cluster.carry_out(&cluster.plan().await).await.unwrap();
    assert_eq!(cluster.script().announced.map(|mark| mark.at), Some(Lsn(71)));
}

#[tokio::test]
async fn a_loss_after_the_confirmation_or_during_the_fence_is_not_committed() {
    let changed = Err("partition 0 has changed since the plan was shown".to_owned());
    let cluster = Cluster::start(loss(ONE_LEFT)).await;
    let plan = cluster.plan().await;
    cluster.add(Log(3, 1..89));
    assert_eq!(cluster.carry_out(&plan).await, changed);
    assert_eq!(status(&mut cluster.script().facts, 3).logs[0].promised, 0);

    cluster.add(Log(3, 1..90));
    let lose_record = async { cluster.add(Log(3, 1..89)) };
    assert_eq!(cluster.peers.interrupt(cluster.carry_out(&plan), AT_FENCE, lose_record).await, changed);
    assert!(cluster.cuts().is_empty());
}

#[tokio::test]
async fn a_voter_that_returns_during_the_fence_saves_its_records_and_its_name() {
    let cluster = Cluster::start(loss(ONE_LEFT)).await;
    let plan = cluster.plan().await;
    let returns = async { cluster.add(Log(2, 1..95)) };
    assert_eq!(cluster.peers.interrupt(cluster.carry_out(&plan), AT_FENCE, returns).await, Ok(vec![]));
    assert!(cluster.cuts().is_empty());
    assert_eq!(released(&cluster), [1, 5]);
}

#[tokio::test]
async fn a_segment_that_changes_during_the_fence_needs_another_fence() {
    let facts = || loss(&[NoVote(3), Log(3, 1..90), Empty(4)]);
    let cluster = Cluster::start(facts()).await;
    let taken_over = cluster.chain().extended(segment(3, 90));
    let promoted = cluster.chain().promoted(Epoch(2), &[(NodeId(3), StorageId(1))]).unwrap();
    for chain in [taken_over, promoted] {
        cluster.reset(facts()).await;
        let plan = cluster.plan().await;
        let publish = cluster.put(keys::log(PARTITION), chain.to_json());
        assert_eq!(cluster.peers.interrupt(cluster.carry_out(&plan), AT_FENCE, publish).await, Ok(vec![]));
        assert_eq!(cluster.chain(), chain);
        assert_eq!(cluster.carry_out(&plan).await, Ok(vec![0]));
    }
}

#[tokio::test]
async fn a_partition_that_becomes_ready_during_the_fence_of_another_one_needs_its_own() {
    let cluster = Cluster::start(two_partitions(ONE_LEFT, ONE_LEFT)).await;
    let plan = cluster.plan().await;
    cluster.add(Loading(3));
    let loaded = async { cluster.script().facts = two_partitions(ONE_LEFT, ONE_LEFT) };
    assert_eq!(cluster.peers.interrupt(cluster.carry_out(&plan), AT_FENCE, loaded).await, Ok(vec![1]));
    assert!(cluster.cuts().is_empty());
}

#[tokio::test]
async fn only_confirmed_partitions_with_a_write_quorum_of_nodes_are_recovered() {
    let cluster = Cluster::start(two_partitions(&[Log(3, 1..90)], &[Log(3, 1..90)])).await;
    let mut plan = cluster.plan().await;
    plan.partitions.remove(0);
    assert_eq!(cluster.carry_out(&plan).await, Ok(vec![]));
    cluster.script().facts = two_partitions(ONE_LEFT, ONE_LEFT);
    assert_eq!(cluster.carry_out(&plan).await, Ok(vec![1]));
    assert!(cluster.cuts().is_empty());
    let logs = status(&mut cluster.script().facts, 3).logs.clone();
    assert_eq!((logs[0].promised, logs[1].promised), (0, 3));
}

#[tokio::test]
async fn each_partition_of_a_request_has_its_own_fence_decision_and_epochs() {
    let first = [Empty(2), Log(3, 60..90), UnprovenFormer(3, 80)];
    let second = [Promised(2, 20), Log(3, 60..95), UnprovenFormer(3, 85)];
    let cluster = Cluster::start(two_partitions(&first, &second)).await;
    assert_eq!(cluster.carry_out(&cluster.plan().await).await, Ok(vec![0, 1]));
    for (node, promised) in [(2, [3, 20]), (3, [3, 3])] {
        let logs = status(&mut cluster.script().facts, node).logs.clone();
        assert_eq!([logs[0].promised, logs[1].promised], promised, "node {node}");
    }
    assert_eq!(cluster.script().requests, [(3, AcceptFormerStore(80)), (3, AcceptFormerStore(85))]);
    assert_eq!(cluster.script().requested_partitions, [0, 1]);
    let view = cluster.view();
    for (partition, cut, epoch) in [(PARTITION, Lsn(90), Epoch(4)), (PartitionId(1), Lsn(95), Epoch(21))] {
        let chain = LogChain::from_json(&view.raw(&keys::log(partition)).unwrap().value).unwrap();
        assert_eq!((chain.last().unwrap().base(), chain.epoch()), (cut, epoch));
        assert_eq!(view.partition_table.partitions[&partition].epoch, epoch.next());
    }
}

#[tokio::test]
async fn a_takeover_just_before_the_commit_is_not_overwritten() {
    let cluster = Cluster::start(loss(FORMER_LEFT)).await;
    let plan = cluster.plan().await;
    let chain = cluster.chain().extended(segment(3, 95));
    let publish = cluster.put(keys::log(PARTITION), chain.to_json());
    let result = cluster.peers.interrupt(cluster.carry_out(&plan), BEFORE_COMMIT, publish).await;
    assert_eq!(result.unwrap_err(), "the partitions have changed since the plan was shown");
    assert_eq!(cluster.chain(), chain);
    assert!(released(&cluster).is_empty());
}

#[tokio::test]
async fn the_new_epochs_follow_all_that_were_granted_or_promised() {
    let cluster = Cluster::start(loss(FORMER_LEFT)).await;
    for (granted, promised) in [(20, 10), (10, 20)] {
        cluster.reset(loss(FORMER_LEFT)).await;
        cluster.add(Promised(4, promised));
        let plan = cluster.plan().await;
        let grant = cluster.change(|table: &mut PartitionTable| {
            table.partitions.entry(PARTITION).or_default().epoch = Epoch(granted);
        });
        assert_eq!(cluster.peers.interrupt(cluster.carry_out(&plan), BEFORE_COMMIT, grant).await, Ok(vec![0]));
        assert_eq!(cluster.chain().epoch(), Epoch(21));
        assert_eq!(cluster.entry().epoch, Epoch(22));
    }
}

#[tokio::test]
async fn the_commit_keeps_the_epochs_that_another_partition_receives_meanwhile() {
    let cluster = Cluster::start(loss(FORMER_LEFT)).await;
    let plan = cluster.plan().await;
    let other = PartitionId(1);
    let commits = Notify::new();
    let grants = async {
        commits.notified().await;
        for _ in 0..4 {
            cluster.change(|table: &mut PartitionTable| table.partitions.entry(other).or_default().epoch.0 += 1).await;
        }
    };
    let recovery = cluster.peers.interrupt(cluster.carry_out(&plan), BEFORE_COMMIT, async { commits.notify_one() });
    tokio::join!(grants, async { assert_eq!(recovery.await, Ok(vec![0])) });
    assert_eq!(cluster.view().partition_table.partitions[&other].epoch, Epoch(4));
}

#[tokio::test]
async fn the_log_continues_on_the_current_disks_and_the_node_with_the_best_copy_leads() {
    let cluster = Cluster::start(loss(&[Learner(5), Empty(2), Log(3, 1..90), Store(3, 80)])).await;
    status(&mut cluster.script().facts, 2).logs[0].storage = 9;
    cluster.carry_out(&cluster.plan().await).await.unwrap();
    let open = cluster.chain().last().unwrap().clone();
    assert_eq!(open.storage(NodeId(2)), Some(StorageId(9)));
    assert_eq!(open.write_quorum(), 2);
    let entry = cluster.entry();
    assert_eq!(entry.leader.unwrap().node, NodeId(3));
    assert_eq!(Vec::from_iter(entry.holders()), [NodeId(2), NodeId(3)]);
    assert_eq!(entry.write_quorum, 2);
}

#[tokio::test]
async fn a_former_store_is_accepted_as_the_best_copy_and_rejected_only_for_the_leader() {
    let unproven = [Log(3, 1..90), UnprovenFormer(3, 20), FormerEpoch(3, 1), UnprovenFormer(4, 99)];
    let proven = [Log(3, 1..90), ProvenFormer(3, 20), UnprovenFormer(4, 99)];
    let mut cluster = Cluster::start(loss(&[])).await;
    for (case, accepts_unproven, decisions, cut) in [
        (&unproven[..], false, vec![(3, RejectFormerStore(20))], 90),
        (&unproven[..], true, vec![(4, AcceptFormerStore(99))], 100),
        (&proven[..], false, vec![], 90),
    ] {
        cluster.reset(loss(case)).await;
        cluster.options.accepts_unproven = accepts_unproven;
        cluster.carry_out(&cluster.plan().await).await.unwrap();
        assert_eq!(cluster.script().requests, decisions);
        assert_eq!(cluster.cuts(), [cut]);
        assert!(cluster.view().raw(&keys::snapshots(PARTITION)).is_none());
    }
}

#[tokio::test]
async fn a_node_keeps_its_name_if_it_was_not_shown_as_missing_or_has_restarted() {
    let cluster = Cluster::start(loss(FORMER_LEFT)).await;
    cluster.add(Empty(5));
    let plan = cluster.plan().await;
    cluster.script().facts.statuses.remove(&NodeId(5));
    let restart =
        cluster.change(|nodes: &mut Nodes| nodes.nodes.get_mut(&NodeId(2)).unwrap().generation = Generation(2));
    cluster.peers.interrupt(cluster.carry_out(&plan), BEFORE_COMMIT, restart).await.unwrap();
    assert_eq!(released(&cluster), [1]);
}

#[tokio::test]
async fn a_node_that_starts_after_the_confirmation_delays_the_recovery_and_keeps_its_name() {
    let cluster = Cluster::start(loss(ONE_LEFT)).await;
    let plan = cluster.plan().await;
    cluster.listen(cluster.server(2));
    assert_eq!(cluster.carry_out(&plan).await, Ok(vec![]));
    assert_eq!(released(&cluster), [1, 5]);
}

/// The members whose names an empty node may take.
fn released(cluster: &Cluster) -> Vec<u32> {
    cluster.view().nodes.members().filter(|(_, member)| member.is_replaced).map(|(node, _)| node.0).collect()
}
