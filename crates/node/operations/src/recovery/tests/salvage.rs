//! Which replica is asked to salvage its store.

use abide_rpc::proto::partition::request::Kind::SalvageDryRun;
use abide_rpc::proto::snapshots::SalvageRequest;
use abide_types::PartitionId;

use super::losses::Fact::{self, *};
use super::losses::{loss, two_partitions};
use super::scripted::{Cluster, PARTITION};
use crate::salvage::salvage;

const ALL_DAMAGED: &[Fact] = &[DamagedStore(1, 70), DamagedStore(2, 90), DamagedStore(3, 80)];

#[tokio::test]
async fn the_leader_or_else_the_furthest_replica_salvages_and_a_dry_run_stays_one() {
    let cluster = Cluster::start(loss(ALL_DAMAGED)).await;
    salvage(cluster.member(), PARTITION, true).await.unwrap();
    cluster.add(Leads(1));
    salvage(cluster.member(), PARTITION, false).await.unwrap();
    assert_eq!(cluster.script().requests, [(2, SalvageDryRun(true)), (1, SalvageDryRun(false))]);
}

#[tokio::test]
async fn a_learner_that_may_have_an_intact_store_prevents_a_salvage() {
    let cluster = Cluster::start(loss(&[ALL_DAMAGED, &[Learner(4)]].concat())).await;
    let run = || salvage(cluster.member(), PARTITION, false);
    assert!(run().await.unwrap_err().starts_with("N4 does not answer"));
    for state in ["active", "catching-up", "stopped"] {
        cluster.add(State(4, state));
        assert!(run().await.unwrap_err().starts_with("no damage is known on N4"), "{state}");
    }
    cluster.add(State(4, "rebuilding"));
    run().await.unwrap();
    assert_eq!(cluster.script().requests, [(2, SalvageDryRun(false))]);
}

#[tokio::test]
async fn the_damage_of_another_partition_allows_no_salvage() {
    let cluster = Cluster::start(two_partitions(ALL_DAMAGED, &[Store(1, 9), Store(2, 9), Store(3, 9)])).await;
    let refusal = salvage(cluster.member(), PartitionId(1), false).await.unwrap_err();
    assert!(refusal.starts_with("no damage is known on N1"));
}

#[tokio::test]
async fn the_service_passes_a_dry_run_on() {
    let cluster = Cluster::start(loss(ALL_DAMAGED)).await;
    for dry_run in [true, false] {
        let replies = cluster.snapshots_client().salvage(SalvageRequest { partition: 0, dry_run }).await;
        replies.unwrap().into_inner().message().await.unwrap();
        assert_eq!(cluster.script().requests.pop(), Some((2, SalvageDryRun(dry_run))));
    }
}
