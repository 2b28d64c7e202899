//! A leader that promotes replicas, helps them to catch up, and is fenced.

use std::time::Duration;

use abide_clock::sleep;
use abide_log::{AppendOutcome, AppendReply, Promotion, ReadOutcome, SegmentWriter, StorageId, promote_voters};
use abide_types::{Epoch, Lsn, NodeId};

use crate::cluster::{Cluster, LOG, REPLICAS, append, letters, run, run_on_node_1, segment, settle};
use crate::metadata::{PublishFault, State};
use crate::servers::{Fault, Server};

/// Begins a segment in which node 3 has no vote.
async fn lead_without_node_3(cluster: &Cluster) -> SegmentWriter {
    cluster.fail(&[3], Fault::Down);
    let writer = cluster.lead(1, REPLICAS).await;
    cluster.heal(&[3]);
    writer
}

async fn promote_node_3(cluster: &Cluster) -> Promotion {
    promote_voters(&cluster.client, &*cluster.metadata, LOG, Epoch(1), &[(NodeId(3), StorageId(3))]).await
}

#[test]
fn a_replica_helps_to_commit_only_after_the_chain_records_it() {
    run(async |cluster| {
        let mut writer = lead_without_node_3(&cluster).await;
        cluster.fail(&[2], Fault::Down);
        cluster.metadata.state().is_read_only = true;
        append(&mut writer, "a");
        assert_eq!(settle(&mut writer).await, Lsn(1));
        cluster.metadata.state().is_read_only = false;
        assert_eq!(settle(&mut writer).await, Lsn(2));
        assert_eq!(cluster.servers.get(1).chain.as_ref().unwrap().chain, cluster.metadata.chain());
    });
}

#[test]
fn a_former_leader_cannot_commit_by_promoting_a_replica() {
    run(async |cluster| {
        let mut writer = lead_without_node_3(&cluster).await;
        // Node 2 alone is a fence quorum, so the other nodes need not know of the successor.
        cluster.fail(&[2], Fault::Down);
        let successor = cluster.metadata.chain().extended(segment(2, 1));
        cluster.metadata.state().next_fault = Some(PublishFault::PrecededBy(successor));
        append(&mut writer, "a");
        assert_eq!(settle(&mut writer).await, Lsn(1));
        assert_eq!(promote_node_3(&cluster).await, Promotion::Deposed);
    });
}

#[test]
fn a_promotion_needs_copies_of_the_chain_on_the_disks_of_a_write_quorum() {
    run(async |cluster| {
        lead_without_node_3(&cluster).await;
        *cluster.servers.get(2) = Server::default();
        cluster.fail(&[1], Fault::LosesChains);
        assert_eq!(promote_node_3(&cluster).await, Promotion::Later);
        assert_eq!(promote_node_3(&cluster).await, Promotion::Later, "although the metadata has the voter now");
        cluster.heal(&[1]);
        assert_eq!(promote_node_3(&cluster).await, Promotion::Promoted);
    });
}

#[test]
fn a_slow_replica_skips_trimmed_records_but_no_unreadable_ones() {
    run(async |cluster| {
        let mut writer = cluster.lead(1, REPLICAS).await;
        cluster.fail(&[3], Fault::Down);
        append(&mut writer, "abc");
        settle(&mut writer).await;
        cluster.heal(&[3]);
        cluster.fail(&[1, 2], Fault::Reads(ReadOutcome::Corrupt { lsn: Lsn(1) }));
        settle(&mut writer).await;
        assert_eq!(cluster.servers.get(3).log.tail(Epoch(1)), Some(Lsn(1)));
        cluster.heal(&[1]);
        cluster.servers.get(1).log.trim(Lsn(2));
        settle(&mut writer).await;
        assert_eq!(letters(cluster.servers.get(3).records.values()), "bc");
    });
}

#[test]
fn each_replica_is_probed_at_its_own_position() {
    run(async |cluster| {
        let mut writer = cluster.lead(1, REPLICAS).await;
        cluster.fail(&[2], Fault::Down);
        append(&mut writer, "a");
        settle(&mut writer).await;
        cluster.heal(&[2]);
        writer.sequencer_mut().on_connected(NodeId(2));
        writer.sequencer_mut().on_connected(NodeId(3));
        writer.send();
        let probed = [2, 3].map(|node| cluster.servers.get(node).last_append.as_ref().unwrap().first);
        assert_eq!(probed, [Lsn(1), Lsn(2)]);
    });
}

#[test]
fn one_fenced_replica_deposes_the_leader() {
    run(async |cluster| {
        let mut writer = cluster.lead(1, REPLICAS).await;
        cluster.servers.get(2).log.fence(Epoch(2), Epoch(1));
        append(&mut writer, "a");
        assert_eq!(writer.receive().unwrap_err().promised, Epoch(2));
    });
}

#[test]
fn a_promotion_applies_only_to_the_disk_that_the_chain_records() {
    run(async |cluster| {
        let mut writer = lead_without_node_3(&cluster).await;
        writer.follow_connections();
        writer.send();
        writer.receive().unwrap();
        writer.send();
        // The promotion ends, but the writer has not seen its result yet.
        sleep(Duration::from_millis(50)).await;
        assert_eq!(cluster.metadata.chain().last().unwrap().voters(), 3);
        *cluster.servers.get(3) = Server { storage: 33, ..Server::default() };
        cluster.fail(&[2], Fault::Down);
        cluster.metadata.state().is_read_only = true;
        append(&mut writer, "a");
        assert_eq!(settle(&mut writer).await, Lsn(1));
    });
}

#[test]
fn a_takeover_restores_a_promotion_that_the_metadata_has_lost() {
    run_on_node_1(async |cluster| {
        let mut writer = lead_without_node_3(&cluster).await;
        let version = cluster.metadata.state().version;
        let outdated = State { version, chain: cluster.metadata.chain(), ..State::default() };
        settle(&mut writer).await;
        // Node 1 misses the record, and is a fence quorum of the outdated chain.
        writer.sequencer_mut().on_disconnected(NodeId(1));
        writer.sequencer_mut().append("a".into());
        cluster.client.send(writer.sequencer_mut(), &mut Vec::new());
        writer.receive().unwrap();
        assert_eq!(writer.sequencer().committed(), Lsn(2));
        *cluster.metadata.state() = outdated;
        assert_eq!(cluster.inherit(2, REPLICAS).await.unwrap(), "a");
    });
}

#[test]
fn an_append_tells_remote_replicas_whether_it_may_use_their_reserve() {
    for is_full in [false, true] {
        run(async |cluster| {
            let mut writer = cluster.lead(1, &[1, 2]).await;
            let outcome = AppendOutcome::Stored { tail: Lsn(1) };
            let reply = AppendReply { partition: LOG, epoch: Epoch(1), storage: StorageId(1), is_full, outcome };
            writer.sequencer_mut().on_ack(NodeId(1), reply).unwrap();
            append(&mut writer, "a");
            assert_eq!(cluster.servers.get(1).last_append.as_ref().unwrap().reserve, is_full);
        });
    }
}

#[test]
fn a_copy_of_the_chain_counts_only_on_a_voter_that_replies() {
    run(async |cluster| {
        lead_without_node_3(&cluster).await;
        cluster.fail(&[2], Fault::Down);
        let voters = [(NodeId(1), StorageId(1))];
        let promotion = promote_voters(&cluster.client, &*cluster.metadata, LOG, Epoch(1), &voters).await;
        assert_eq!(promotion, Promotion::Later);
    });
}

#[test]
fn the_copy_with_the_latest_voters_is_restored() {
    run(async |cluster| {
        let mut writer = lead_without_node_3(&cluster).await;
        cluster.fail(&[1], Fault::LosesChains);
        settle(&mut writer).await;
        // Node 1 misses the promotion and the record, and is a fence quorum of its own copy.
        cluster.fail(&[1], Fault::Down);
        append(&mut writer, "a");
        assert_eq!(settle(&mut writer).await, Lsn(2));
        cluster.heal(&[1]);
        *cluster.metadata.state() = State::default();
        assert_eq!(cluster.inherit(2, REPLICAS).await.unwrap(), "a");
    });
}

#[test]
fn a_writer_promotes_one_new_disk_after_another() {
    run(async |cluster| {
        let mut writer = lead_without_node_3(&cluster).await;
        settle(&mut writer).await;
        *cluster.servers.get(2) = Server { storage: 22, ..Server::default() };
        append(&mut writer, "a");
        settle(&mut writer).await;
        assert_eq!(cluster.metadata.chain().last().unwrap().storage(NodeId(2)), Some(StorageId(22)));
    });
}

#[test]
fn records_that_no_replica_returns_do_not_count_as_trimmed() {
    run(async |cluster| {
        let mut writer = cluster.lead(1, REPLICAS).await;
        cluster.fail(&[3], Fault::Down);
        append(&mut writer, "ab");
        settle(&mut writer).await;
        cluster.heal(&[3]);
        cluster.fail(&[1, 2], Fault::Reads(ReadOutcome::Unknown));
        settle(&mut writer).await;
        cluster.heal(&[1, 2]);
        settle(&mut writer).await;
        assert_eq!(letters(cluster.servers.get(3).records.values()), "ab");
    });
}
