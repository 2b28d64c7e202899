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
    check(&two_of_three(), &expect![[""]]);
}

#[test]
fn an_empty_partition_beside_a_backup_leads_to_a_restore() {
    let mut recovery = two_of_three();
    recovery.partitions[5] = PartitionPlan { best: None, kept: 1, ..recovery.partitions[5].clone() };
    recovery.ends[5] = 1;
    check(&recovery, &expect![[""]]);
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
    check(&recovery, &expect![[""]]);
}
