use abide_rpc::proto::recovery::partition_plan::Step;
use abide_rpc::proto::recovery::{
    ExpectedReplicas, FoundBackup, MetadataHolding, MetadataSurvey, MissingNode, PartitionCopy, PartitionPlan,
};
use expect_test::{Expect, expect};

use super::*;

/// 2027-01-31T09:00:00Z.
const NINE: u64 = 1_801_386_000_000;

/// The default cluster after the loss of two disks.
fn two_of_three() -> RecoveryPlan {
    let survivor = MetadataHolding { node: 7, name: "node3".into(), last_run_at: NINE, ..MetadataHolding::default() };
    let missing =
        |name: &str| MissingNode { name: name.into(), error: "connection refused".into(), is_name_taken: true };
    let partition = |partition| PartitionPlan {
        partition,
        step: Step::AddNodes.into(),
        best: Some(PartitionCopy { node: 7, name: "node3".into(), is_proven: true, ..PartitionCopy::default() }),
        kept: 90,
        known: 90,
        replicas: vec![7],
        write_quorum: 2,
        written_at: NINE + u64::from(partition) * 1000,
        ..PartitionPlan::default()
    };
    RecoveryPlan {
        metadata: Some(MetadataSurvey { servers: vec![survivor], best: 7, ..MetadataSurvey::default() }),
        missing: vec![missing("node1"), missing("node2")],
        partitions: (0..24).map(partition).collect(),
        ends: vec![90; 24],
        ..RecoveryPlan::default()
    }
}

fn check(recovery: &RecoveryPlan, expected: &Expect) {
    let url = "s3://vault/shop".to_owned();
    let backup = FoundBackup { id: "01B".into(), created_at: NINE - 60_000, url: url.clone(), ends: vec![80; 24] };
    let lines = plan(recovery, &BackupsSurvey { urls: vec![url], latest: Some(backup), problems: Vec::new() });
    assert!(lines.len() < 24, "the plan and its question must fit on a screen");
    expected.assert_eq(&lines.join("\n"));
}

#[test]
fn equal_partitions_share_their_lines() {
    check(
        &two_of_three(),
        &expect![[r#"
            Missing nodes: node1, node2
              node1: connection refused
              node2: connection refused
            The metadata continues from node3. Each node then exits, and needs a restart.
            Other metadata servers set their metadata aside and rejoin, also if they return.
            Partitions 0-23 continue from the store of node3.
              The last kept records are from 2027-01-31T09:00:00Z to 2027-01-31T09:00:23Z.
            The latest backup is 01B, from 2027-01-31T08:59:00Z, at s3://vault/shop
            What is lost:
              Changes of deployments, settings and tokens that node3 has missed, if any.
              Later records of partitions 0-23, if any, even of acknowledged calls.
            What to do:
              If the missing nodes have their disks, start them instead: that loses no call.
              Never recover while they run behind a network partition.
              Recommended: confirm, unless later backups are elsewhere; add `--backups URL` then.
              Then 1 more node must run. An empty disk and the name of a lost node will do."#]],
    );
}

#[test]
fn an_empty_partition_beside_a_backup_leads_to_a_restore() {
    let mut recovery = two_of_three();
    recovery.partitions[5] = PartitionPlan { best: None, kept: 1, ..recovery.partitions[5].clone() };
    recovery.ends[5] = 1;
    check(
        &recovery,
        &expect![[r#"
        Missing nodes: node1, node2
          node1: connection refused
          node2: connection refused
        The metadata continues from node3. Each node then exits, and needs a restart.
        Other metadata servers set their metadata aside and rejoin, also if they return.
        Partitions 0-4, 6-23 continue from the store of node3.
          The last kept records are from 2027-01-31T09:00:00Z to 2027-01-31T09:00:23Z.
        Partition 5 begins EMPTY, because no store and no snapshot is left.
        The latest backup is 01B, from 2027-01-31T08:59:00Z, at s3://vault/shop
        What is lost:
          Changes of deployments, settings and tokens that node3 has missed, if any.
          Later records of partitions 0-4, 6-23, if any, even of acknowledged calls.
          ALL state and invocations of partition 5.
        What to do:
          If the missing nodes have their disks, start them instead: that loses no call.
          Never recover while they run behind a network partition.
          Recommended: restore the backup instead of confirming. It has 79 records of partition 5 that this plan loses.
          A restore takes partitions 0-4, 6-23 back to 2027-01-31T08:59:00Z, and loses 230 records.
          Without `backup-key-file`, it loses all tokens and secret headers.
          Stop all nodes, and move their data directories away, also of nodes that return later.
          Start them with `auto-provision = false`, and a new destination if they take snapshots. Run:
            abidectl backup restore 01B --from s3://vault/shop --resume"#]],
    );
}

#[test]
fn before_a_node_has_joined_the_plan_shows_what_the_metadata_knows() {
    let expected = |partition| {
        let running = if partition % 12 == 4 { Vec::new() } else { vec!["node3".to_owned()] };
        ExpectedReplicas { partition, running }
    };
    let recovery = RecoveryPlan {
        unexamined: "node3 has not joined the cluster yet".to_owned(),
        expected: (0..24).map(expected).collect(),
        partitions: Vec::new(),
        ends: Vec::new(),
        ..two_of_three()
    };
    check(
        &recovery,
        &expect![[r#"
            Missing nodes: node1, node2
              node1: connection refused
              node2: connection refused
            The metadata continues from node3. Each node then exits, and needs a restart.
            Other metadata servers set their metadata aside and rejoin, also if they return.
            No disk can be examined before that.
            According to node3, which last served at 2027-01-31T09:00:00Z:
              Partitions 0-3, 5-15, 17-23: 1 replica on running nodes (node3).
              Partitions 4, 16: NO replica on a running node, so the data may be lost.
            The latest backup is 01B, from 2027-01-31T08:59:00Z, at s3://vault/shop
            What is lost:
              Changes of deployments, settings and tokens that node3 has missed, if any.
              What the partitions lose is known only after this step.
            What to do:
              If the missing nodes have their disks, start them instead: that loses no call.
              Never recover while they run behind a network partition.
              Recommended: confirm. The next plan compares each partition with the backup."#]],
    );
}
