//! Problems that follow from the voters, the chains and the locations.

use abide_log::{LogChain, Segment, SegmentReplica, StorageId};
use abide_rpc::proto::cluster::Problem;
use abide_rpc::proto::cluster::{ClusterStatus, LogStatus, SegmentStatus, VoterSet};
use abide_types::{Epoch, Lsn, NodeId, PartitionId};

use super::{correct_states, find, found, healthy, kill, messages, node, set_voters, status};
use crate::survival::Layout;

#[test]
fn a_joint_membership_without_its_new_majority_has_lost_the_quorum() {
    let mut cluster = healthy();
    cluster.nodes.extend([node(4), node(5)]);
    for id in 1..=3 {
        let server = status(&mut cluster, id).metadata_server.as_mut().unwrap();
        server.voters = vec![1, 2, 3, 4, 5];
        let sets = [vec![1, 2, 3, 4, 5], vec![1, 2, 4, 5]];
        server.voter_sets = Vec::from(sets.map(|voters| VoterSet { voters }));
    }
    kill(&mut cluster, 4);
    kill(&mut cluster, 5);
    assert_eq!(found(&cluster)[0], "critical metadata-quorum-lost: N4, N5");
    assert!(messages(&cluster)[0].starts_with("2 of 4 voting metadata servers are reachable, but 3"));
}

/// The problems and the complete copies if the records below 20 of partition 0 were written to the nodes `old`. N3 was
/// not among them, and has applied and flushed records up to `progress`.
fn with_old_segment(old: &[u32], progress: (u64, u64)) -> (Vec<String>, usize) {
    let segment = |epoch, base, nodes: &[u32]| {
        let member = |node: &u32| SegmentReplica { node: NodeId(*node), storage: Some(StorageId(0)) };
        Segment::open(Epoch(epoch), Lsn(base), nodes.iter().map(member).collect(), 2).unwrap()
    };
    let chain = LogChain::default().extended(segment(2, 1, old));
    let chains = [(PartitionId(0), chain.extended(segment(3, 20, &[1, 2, 3])))].into();
    let mut cluster = healthy();
    for id in [1, 2] {
        let stored = SegmentStatus { epoch: 2, tail: 20, ..SegmentStatus::default() };
        status(&mut cluster, id).logs = vec![LogStatus { segments: vec![stored], ..LogStatus::default() }];
    }
    let new = &mut status(&mut cluster, 3).replicas[0];
    (new.applied, new.durable) = progress;
    new.epoch = 3;
    new.epoch_age_ms = Some(5000);
    let layout = Layout::of(&cluster, &chains);
    let survival = layout.survival();
    correct_states(&mut cluster, &layout, &survival);
    let problems = find::problems(&cluster, &layout, &survival).into_iter();
    let warnings = problems.filter(|problem| problem.severity != "notice");
    let copies = survival.partitions[&PartitionId(0)].verdict.copies;
    (warnings.map(|problem| problem.code).collect(), copies)
}

#[test]
fn a_replica_that_lacks_a_few_old_records_is_incomplete() {
    let behind = vec!["replicas-behind".to_owned()];
    assert_eq!(with_old_segment(&[1, 2], (18, 18)), (behind, 2));
    assert_eq!(with_old_segment(&[1, 2], (19, 0)), (Vec::new(), 3));
}

#[test]
fn a_cluster_is_healthy_only_when_no_segment_depends_on_a_removed_node() {
    let waiting = vec!["copies-not-replaced".to_owned()];
    assert_eq!(with_old_segment(&[1, 2, 7], (25, 18)), (waiting, 3));
    assert_eq!(with_old_segment(&[1, 2, 7], (25, 19)), (Vec::new(), 3));
}

#[test]
fn a_recovery_is_advised_only_if_records_may_be_lost() {
    let advice = |write_quorum, dead: &[u32]| {
        let mut cluster = healthy();
        cluster.write_quorum = write_quorum;
        dead.iter().for_each(|id| kill(&mut cluster, *id));
        let problems = find::all(&cluster);
        assert!(problems.iter().any(|problem| problem.code == "partitions-without-quorum"));
        let advises = |command| problems.iter().any(|problem| problem.advice.contains(command));
        (advises("recover`"), advises("nodes remove N3"))
    };
    assert_eq!(advice(3, &[3]), (false, true));
    assert_eq!(advice(2, &[2, 3]), (true, false));
}

#[test]
fn a_drained_node_is_kept_while_the_metadata_plane_has_no_quorum() {
    let advice = |dead: &[u32]| {
        let mut cluster = healthy();
        cluster.nodes.push(node(4));
        cluster.nodes[3].state = "draining".to_owned();
        status(&mut cluster, 4).replicas.clear();
        dead.iter().for_each(|id| kill(&mut cluster, *id));
        let mut problems = find::all(&cluster).into_iter();
        problems.find(|problem| problem.code == "node-draining").unwrap().advice
    };
    assert!(advice(&[3]).contains("`abidectl nodes remove N4`"));
    assert!(advice(&[2, 3]).starts_with("keep it running"));
}

#[test]
fn the_drain_of_the_only_voter_is_advised_to_allow_a_successor() {
    let mut cluster = healthy();
    cluster.nodes.push(node(4));
    cluster.nodes[3].state = "draining".to_owned();
    status(&mut cluster, 4).replicas.clear();
    for id in 1..=4 {
        set_voters(status(&mut cluster, id), &[4]);
    }
    let mut problems = find::all(&cluster).into_iter();
    let problem = problems.find(|problem| problem.code == "node-draining").unwrap();
    let steps = "`abidectl metadata-server add-node N1`, then `abidectl nodes drain N4 --wait`";
    assert!(problem.advice.contains(steps), "{problem:?}");
}

#[test]
fn a_damaged_copy_is_not_complete() {
    let copies = |cluster: &ClusterStatus| {
        let survival = Layout::of(cluster, &[].into()).survival();
        let verdict = survival.partitions[&PartitionId(0)].verdict;
        (verdict.copies, verdict.tolerance.nodes)
    };
    let mut cluster = healthy();
    status(&mut cluster, 2).replicas[0].damage = "a checksum differs".to_owned();
    assert_eq!(copies(&cluster), (2, 1));
    status(&mut cluster, 3).logs = vec![LogStatus { damaged_records: 1, ..LogStatus::default() }];
    assert_eq!(copies(&cluster), (1, 0));
}

#[test]
fn replicas_in_fewer_zones_than_required_are_reported() {
    let mut cluster = healthy();
    cluster.zones = 3;
    assert_eq!(found(&cluster), [""; 0]);
    cluster.nodes[2].location = "eu.z1".to_owned();
    assert_eq!(found(&cluster), ["warning too-few-zones: partition 0, partition 1"]);
}

#[test]
fn nodes_without_a_location_are_a_notice_unless_they_are_a_trial_on_one_machine() {
    let unlocated = |count, host: &str| {
        let mut cluster = healthy();
        cluster.nodes = (1..=count).map(node).collect();
        for node in &mut cluster.nodes {
            node.location = String::new();
            node.address = format!("http://{host}:5122");
        }
        found(&cluster)
    };
    assert_eq!(unlocated(3, "[::1]"), [""; 0]);
    assert_eq!(unlocated(3, "abide-0"), ["notice locations-unknown: N1, N2, N3"]);
    assert_eq!(unlocated(4, "127.0.0.1"), ["notice locations-unknown: N1, N2, N3, N4"]);
}

#[test]
fn a_node_counts_only_for_the_roles_that_it_has() {
    let tolerance =
        |cluster: &super::ClusterStatus| super::Layout::of(cluster, &super::Chains::new()).survival().tolerance().nodes;
    assert_eq!(tolerance(&healthy()), 1);
    let mut one_ingress = healthy();
    one_ingress.nodes[..2].iter_mut().for_each(|node| node.roles.retain(|role| role != "http-ingress"));
    assert_eq!(tolerance(&one_ingress), 0);
    assert_eq!(found(&one_ingress), ["notice too-few-ingresses: cluster"]);
    super::kill(&mut one_ingress, 3);
    assert!(found(&one_ingress).contains(&"critical too-few-ingresses: cluster".to_owned()));
    for role in ["log-server", "metadata-server"] {
        let mut cluster = healthy();
        cluster.nodes[2].roles.retain(|other| other != role);
        assert_eq!(tolerance(&cluster), 0, "{role}");
        assert_eq!(found(&cluster).contains(&"warning role-missing: N3".to_owned()), role == "log-server");
    }
}

#[test]
fn partitions_without_a_worker_have_no_leader() {
    let mut cluster = healthy();
    cluster.nodes.iter_mut().for_each(|node| node.roles.retain(|role| role != "worker"));
    let survival = super::Layout::of(&cluster, &super::Chains::new()).survival();
    assert!(survival.partitions.values().all(|partition| !partition.verdict.serves));
    assert!(found(&cluster).iter().any(|line| line.starts_with("critical partitions-without-leader")));
}

fn problem(cluster: &ClusterStatus, code: &str) -> Problem {
    find::all(cluster).into_iter().find(|problem| problem.code == code).unwrap()
}

#[test]
fn a_partition_that_waits_names_the_nodes_and_the_way_to_a_lower_quorum() {
    let mut cluster = healthy();
    cluster.write_quorum = 3;
    kill(&mut cluster, 3);
    let waiting = problem(&cluster, "partitions-without-quorum");
    assert!(waiting.message.contains("; waiting for N3 "), "{waiting:?}");
    assert!(waiting.advice.contains("`abidectl config set --replication 2`"), "{waiting:?}");
    assert!(waiting.advice.contains("the loss of 2 disks"), "{waiting:?}");
}

#[test]
fn replicas_that_are_still_empty_wait_for_the_node_with_the_data() {
    let mut cluster = healthy();
    kill(&mut cluster, 3);
    for node in [1, 2] {
        for replica in &mut status(&mut cluster, node).replicas {
            replica.role = "follower".to_owned();
            replica.state = "rebuilding".to_owned();
        }
    }
    let waiting = problem(&cluster, "partitions-without-store");
    assert!(waiting.message.contains("; waiting for N3 "), "{waiting:?}");
}

#[test]
fn a_write_quorum_below_the_configured_one_is_reported() {
    let mut cluster = healthy();
    cluster.partitions[1].write_quorum = 1;
    assert_eq!(problem(&cluster, "write-quorum-low").message, "the write quorum is 1 instead of 2: partition 1");
}

#[test]
fn a_cluster_without_any_ingress_names_the_role() {
    let mut cluster = healthy();
    cluster.nodes.iter_mut().for_each(|node| node.roles.retain(|role| role != "http-ingress"));
    assert_eq!(found(&cluster), ["notice too-few-ingresses: cluster"]);
}

#[test]
fn an_aging_certificate_leaves_the_cluster_healthy() {
    let mut cluster = healthy();
    let credential = abide_rpc::proto::cluster::Credential { is_ending: true, ..Default::default() };
    cluster.nodes[0].status.as_mut().unwrap().credentials.push(credential);
    assert_eq!(found(&cluster), ["notice certificate-expires: N1"]);
}
