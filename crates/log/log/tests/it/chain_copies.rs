//! The copies of a chain on the log servers, which restore segments that the metadata plane has lost.

use std::time::Duration;

use abide_clock::sleep;

use crate::cluster::{Cluster, REPLICAS, run, run_on_node_1};
use crate::metadata::{PublishFault, State};
use crate::servers::Fault;

/// Commits "b" in a segment of epoch 2, which the metadata plane then forgets.
async fn write_lost_segment(cluster: &Cluster, nodes: &[u32]) {
    let version = cluster.metadata.state().version;
    let outdated = State { version, chain: cluster.metadata.chain(), ..State::default() };
    cluster.write(2, nodes, "b").await;
    *cluster.metadata.state() = outdated;
}

#[test]
fn a_leader_serves_only_after_a_write_quorum_of_its_own_voters_has_the_chain() {
    run(async |cluster| {
        cluster.write(1, REPLICAS, "a").await;
        cluster.write(2, REPLICAS, "b").await;
        cluster.write(3, REPLICAS, "c").await;
        cluster.fail(&[4, 5], Fault::LosesChains);
        assert_eq!(cluster.inherit(4, &[3, 4, 5]).await, Err("the metadata plane"));
        let copy = cluster.servers.get(1).chain.clone().unwrap();
        assert_eq!(copy.chain, cluster.metadata.chain(), "a former replica learns where the log has moved");
        cluster.fail(&[4], Fault::RefusesChains);
        assert_eq!(cluster.inherit(5, &[3, 4, 5]).await, Err("the metadata plane"));
        cluster.heal(&[4]);
        assert_eq!(cluster.inherit(6, &[3, 4, 5]).await.unwrap(), "abc");
    });
}

#[test]
fn the_newest_copy_is_restored_although_the_first_attempt_fails() {
    for outdated in REPLICAS {
        run(async |cluster| {
            cluster.write(1, REPLICAS, "a").await;
            cluster.fail(&[*outdated], Fault::LosesChains);
            write_lost_segment(&cluster, REPLICAS).await;
            cluster.metadata.state().next_fault = Some(PublishFault::RequestLost);
            assert_eq!(cluster.inherit(3, REPLICAS).await.unwrap(), "ab");
        });
    }
}

#[test]
fn a_log_that_the_metadata_does_not_know_is_restored() {
    run(async |cluster| {
        write_lost_segment(&cluster, REPLICAS).await;
        assert_eq!(cluster.inherit(3, REPLICAS).await.unwrap(), "b");
    });
}

#[test]
fn a_takeover_waits_for_the_copy_of_a_server_that_knows_a_later_segment() {
    run(async |cluster| {
        cluster.write(1, REPLICAS, "a").await;
        cluster.fail(&[1], Fault::LosesChains);
        write_lost_segment(&cluster, REPLICAS).await;
        cluster.fail(&[2, 3], Fault::HidesChain);
        assert!(cluster.inherit(3, REPLICAS).await.is_err());
        let fences = cluster.servers.get(2).fences;
        assert!(fences < 20, "the takeover must pause between its attempts, but has made {fences} in a second");
        cluster.heal(&[2]);
        assert_eq!(cluster.inherit(4, REPLICAS).await.unwrap(), "ab");
    });
}

#[test]
fn a_search_during_an_outage_does_not_prove_that_the_chain_is_complete() {
    run(async |cluster| {
        cluster.write(1, REPLICAS, "a").await;
        write_lost_segment(&cluster, REPLICAS).await;
        cluster.fail(REPLICAS, Fault::Down);
        // The outage ends between the first search, after 200 ms, and the next fence.
        let outage = async {
            sleep(Duration::from_millis(201)).await;
            cluster.heal(REPLICAS);
        };
        let (inherited, ()) = tokio::join!(cluster.inherit(3, REPLICAS), outage);
        assert_eq!(inherited.unwrap(), "ab");
    });
}

#[test]
fn the_new_replicas_have_the_chain_when_the_former_ones_are_gone() {
    run(async |cluster| {
        cluster.write(1, REPLICAS, "a").await;
        write_lost_segment(&cluster, &[4, 5]).await;
        cluster.fail(REPLICAS, Fault::Down);
        assert_eq!(cluster.inherit(3, &[4, 5]).await.unwrap(), "ab");
    });
}

#[test]
fn the_own_log_server_has_the_chain_when_the_former_replicas_have_missed_it() {
    run_on_node_1(async |cluster| {
        cluster.write(1, &[3, 4, 5], "a").await;
        cluster.fail(&[3, 4, 5], Fault::LosesChains);
        write_lost_segment(&cluster, &[1, 2]).await;
        assert_eq!(cluster.inherit(3, &[1, 2]).await.unwrap(), "ab");
    });
}

#[test]
fn a_publication_whose_reply_is_lost_needs_its_copies_too() {
    run(async |cluster| {
        cluster.fail(&[2, 3], Fault::LosesChains);
        cluster.metadata.state().next_fault = Some(PublishFault::ReplyLost);
        assert_eq!(cluster.inherit(1, REPLICAS).await, Err("the metadata plane"));
    });
}

#[test]
fn the_copy_with_the_latest_epoch_is_restored_whatever_its_version() {
    run(async |cluster| {
        cluster.write(1, REPLICAS, "a").await;
        cluster.fail(&[1], Fault::LosesChains);
        write_lost_segment(&cluster, REPLICAS).await;
        // Versions repeat after a recovery of the metadata.
        cluster.servers.get(1).chain.as_mut().unwrap().version = 99;
        assert_eq!(cluster.inherit(3, REPLICAS).await.unwrap(), "ab");
    });
}
