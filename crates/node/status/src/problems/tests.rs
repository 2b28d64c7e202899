//! Each test breaks a healthy cluster in one way.

mod damage;
mod links;
mod scaling;
mod survival;

use abide_rpc::proto::cluster::{
    BrokenLink, ClockStatus, ClusterStatus, DiskStatus, LogCopy, MetadataServerStatus, NodeEntry, NodeFailure,
    NodeStatus, Outage, PanicStatus, PartitionEntry, Problem, ReplicaStatus, SnapshotState, VoterSet,
};

use super::find;
use super::partitions::correct_states;
use crate::survival::{Chains, Layout};

const GIB: u64 = 1 << 30;

/// Three nodes, two partitions, three replicas, a write quorum of two, and no problems.
fn healthy() -> ClusterStatus {
    let partition = |partition, leader| PartitionEntry {
        partition,
        epoch: 3,
        leader,
        leader_generation: 1,
        replicas: vec![1, 2, 3],
        ..PartitionEntry::default()
    };
    ClusterStatus {
        node: 1,
        cluster_name: "c".to_owned(),
        partitions_count: 2,
        replicas: 3,
        write_quorum: 2,
        metadata_leader: 1,
        nodes: (1..=3).map(node).collect(),
        partitions: vec![partition(0, 1), partition(1, 2)],
        ..ClusterStatus::default()
    }
}

fn node(id: u32) -> NodeEntry {
    let replica = |partition, leader| ReplicaStatus {
        partition,
        role: if leader == id { "leader" } else { "follower" }.to_owned(),
        state: "active".to_owned(),
        ..ReplicaStatus::default()
    };
    NodeEntry {
        node: id,
        name: format!("n{id}"),
        location: format!("eu.z{id}"),
        roles: ["worker", "log-server", "metadata-server", "http-ingress"].map(str::to_owned).to_vec(),
        state: "active".to_owned(),
        liveness: "alive".to_owned(),
        status: Some(NodeStatus {
            node: id,
            state: "alive".to_owned(),
            version: "1.0.0".to_owned(),
            replicas: vec![replica(0, 1), replica(1, 2)],
            metadata_server: Some(MetadataServerStatus {
                term: 4,
                voters: vec![1, 2, 3],
                voter_sets: vec![VoterSet { voters: vec![1, 2, 3] }],
                ..MetadataServerStatus::default()
            }),
            disk: Some(DiskStatus { is_full: false, free_bytes: Some(10 * GIB), free_bytes_min: GIB }),
            unready: Some(String::new()),
            ..NodeStatus::default()
        }),
        ..NodeEntry::default()
    }
}

fn set_voters(status: &mut NodeStatus, voters: &[u32]) {
    let server = status.metadata_server.as_mut().unwrap();
    server.voters = voters.to_vec();
    server.voter_sets = vec![VoterSet { voters: voters.to_vec() }];
}

fn kill(cluster: &mut ClusterStatus, id: u32) {
    let node = &mut cluster.nodes[id as usize - 1];
    node.status = None;
    node.liveness = "dead".to_owned();
    node.unreachable = "the node is not connected".to_owned();
}

fn status(cluster: &mut ClusterStatus, id: u32) -> &mut NodeStatus {
    let node = &mut cluster.nodes[id as usize - 1];
    node.status.get_or_insert_default()
}

/// Leaves out that the two partitions of these clusters are too few for their nodes.
fn problems(cluster: &ClusterStatus) -> Vec<Problem> {
    let mut problems = find::all(cluster);
    problems.retain(|problem| problem.code != "too-few-partitions");
    problems
}

/// `severity code: subjects` of each.
fn found(cluster: &ClusterStatus) -> Vec<String> {
    let problems = problems(cluster);
    for problem in &problems {
        assert!(!problem.advice.is_empty(), "{problem:?}");
        let subjects = problem.subjects.iter();
        let partitions = Vec::from_iter(subjects.filter_map(|subject| subject.strip_prefix("partition ")));
        let value = |name| problem.values.get(name).map_or("", String::as_str);
        assert_eq!(value("partitions"), partitions.join(","));
        assert!(problem.message.ends_with(value("cause")), "{problem:?}");
    }
    problems
        .iter()
        .map(|problem| format!("{} {}: {}", problem.severity, problem.code, problem.subjects.join(", ")))
        .collect()
}

#[test]
fn a_healthy_cluster_has_no_problems() {
    assert_eq!(found(&healthy()), [""; 0]);
}

#[test]
fn a_single_node_is_healthy_without_replicas() {
    let mut cluster = healthy();
    cluster.nodes.truncate(1);
    cluster.replicas = 1;
    cluster.write_quorum = 1;
    for partition in &mut cluster.partitions {
        partition.replicas = vec![1];
        partition.leader = 1;
    }
    let status = status(&mut cluster, 1);
    status.replicas[1].role = "leader".to_owned();
    set_voters(status, &[1]);
    assert_eq!(found(&cluster), [""; 0]);
}

#[test]
fn a_removal_is_advised_only_if_another_node_can_take_over() {
    let advised = |cluster: &ClusterStatus| {
        let page = links::page(cluster);
        ["so that N4 can get its vote", "so that their replicas move"].map(|advice| page.contains(advice))
    };
    let mut cluster = healthy();
    kill(&mut cluster, 3);
    assert_eq!(advised(&cluster), [false; 2]);
    assert!(!links::page(&cluster).contains("so that"));
    cluster.nodes.push(node(4));
    assert_eq!(advised(&cluster), [true; 2]);
    cluster.nodes[3].state = "draining".to_owned();
    assert_eq!(advised(&cluster), [false; 2]);
}

#[test]
fn a_dead_follower_puts_quorums_at_risk() {
    let mut cluster = healthy();
    kill(&mut cluster, 3);
    assert_eq!(
        found(&cluster),
        [
            "warning node-dead: N3",
            "warning metadata-at-risk: N3",
            "warning partitions-at-risk: partition 0, partition 1",
        ]
    );
}

#[test]
fn a_leader_without_a_quorum_is_not_active() {
    let states = |cluster: &ClusterStatus| {
        let status = cluster.nodes[0].status.as_ref().unwrap();
        let states = status.replicas.iter().map(|replica| replica.state.clone());
        states.collect::<Vec<_>>()
    };
    let mark_without_quorum = |cluster: &mut ClusterStatus| {
        let layout = Layout::of(cluster, &Chains::new());
        correct_states(cluster, &layout, &layout.survival());
    };
    let mut cluster = healthy();
    kill(&mut cluster, 3);
    mark_without_quorum(&mut cluster);
    assert_eq!(states(&cluster), ["active", "active"]);
    kill(&mut cluster, 2);
    mark_without_quorum(&mut cluster);
    // N1 leads the first partition and follows the second.
    assert_eq!(states(&cluster), ["no-quorum", "active"]);
    assert!(found(&cluster).contains(&"critical partitions-without-quorum: partition 0, partition 1".to_owned()));
}

#[test]
fn a_dead_leader_is_reported_until_the_failover_ends() {
    let mut cluster = healthy();
    kill(&mut cluster, 2);
    assert_eq!(found(&cluster)[0], "critical partitions-without-leader: partition 1");
    cluster.partitions[1].leader = 3;
    assert_eq!(found(&cluster)[2], "warning partitions-taking-over: partition 1");
    status(&mut cluster, 3).replicas[1].role = "leader".to_owned();
    assert!(!found(&cluster).iter().any(|problem| problem.ends_with(": partition 1")));
}

#[test]
fn two_dead_nodes_of_three_lose_both_quorums() {
    let mut cluster = healthy();
    kill(&mut cluster, 2);
    kill(&mut cluster, 3);
    assert_eq!(
        found(&cluster)[..2],
        ["critical metadata-quorum-lost: N2, N3", "critical partitions-without-quorum: partition 0, partition 1",]
    );
}

#[test]
fn a_loss_with_spare_replicas_is_not_a_risk() {
    let mut cluster = healthy();
    cluster.replicas = 5;
    cluster.write_quorum = 3;
    cluster.nodes.extend([node(4), node(5)]);
    for partition in &mut cluster.partitions {
        partition.replicas = vec![1, 2, 3, 4, 5];
    }
    kill(&mut cluster, 5);
    assert_eq!(
        found(&cluster),
        ["warning node-dead: N5", "warning partitions-under-replicated: partition 0, partition 1",]
    );
}

#[test]
fn metadata_servers_without_a_leader() {
    let mut cluster = healthy();
    cluster.metadata_leader = 0;
    assert_eq!(found(&cluster), ["critical metadata-without-leader: metadata"]);
}

#[test]
fn stopped_and_lagging_replicas_are_reported_for_their_node() {
    let mut cluster = healthy();
    let replica = &mut status(&mut cluster, 2).replicas[0];
    replica.state = "stopped".to_owned();
    replica.problem = "a record cannot be applied".to_owned();
    status(&mut cluster, 3).replicas[0].state = "catching-up".to_owned();
    status(&mut cluster, 3).replicas[1].state = "rebuilding".to_owned();
    assert_eq!(
        found(&cluster),
        ["critical replica-stopped: N2, partition 0", "warning replicas-rebuilding: N3", "warning replicas-behind: N3",]
    );
}

#[test]
fn a_disk_is_reported_before_it_is_full() {
    let mut cluster = healthy();
    status(&mut cluster, 1).disk = Some(DiskStatus { is_full: true, free_bytes: Some(GIB / 2), free_bytes_min: GIB });
    status(&mut cluster, 2).disk =
        Some(DiskStatus { is_full: false, free_bytes: Some(GIB * 3 / 2), free_bytes_min: GIB });
    assert_eq!(found(&cluster), ["critical disk-full: N1", "warning disk-nearly-full: N2"]);
}

#[test]
fn a_panic_is_reported_for_an_hour() {
    let mut cluster = healthy();
    let panicked = |count, minutes: u64| PanicStatus {
        count,
        last_location: "src/lib.rs:7:1".to_owned(),
        last_age_ms: minutes * 60_000,
    };
    status(&mut cluster, 1).panics = Some(panicked(0, 0));
    status(&mut cluster, 2).panics = Some(panicked(3, 59));
    status(&mut cluster, 3).panics = Some(panicked(1, 61));
    assert_eq!(found(&cluster), ["warning node-panicked: N2"]);
    assert_eq!(
        find::all(&cluster)[0].message,
        "N2 (n2) panicked 3 times since it started, most recently 59 minutes ago at src/lib.rs:7:1"
    );
}

#[test]
fn planned_work_is_a_notice() {
    let mut cluster = healthy();
    cluster.nodes.push(node(4));
    cluster.nodes[2].state = "draining".to_owned();
    status(&mut cluster, 2).version = "1.0.1".to_owned();
    status(&mut cluster, 1).state = "stopping".to_owned();
    status(&mut cluster, 1).unready = Some("the node is stopping".to_owned());
    assert_eq!(
        found(&cluster),
        ["notice node-not-ready: N1", "notice node-draining: N3", "notice versions-mixed: cluster",]
    );
}

#[test]
fn more_replicas_than_nodes_that_can_hold_one() {
    let mut cluster = healthy();
    cluster.replicas = 5;
    assert_eq!(found(&cluster), ["warning too-few-nodes: cluster"]);
}

#[test]
fn partitions_that_were_never_placed() {
    let mut cluster = healthy();
    cluster.partitions.pop();
    assert_eq!(found(&cluster), ["critical partitions-not-placed: partition 1"]);
}

#[test]
fn a_lag_of_the_expiry_is_reported_by_leaders() {
    let mut cluster = healthy();
    status(&mut cluster, 1).replicas[0].expiry_lag_ms = 600_000;
    // N2 does not lead this partition.
    status(&mut cluster, 2).replicas[0].expiry_lag_ms = u64::MAX;
    assert_eq!(found(&cluster), [""; 0]);
    status(&mut cluster, 2).replicas[1].expiry_lag_ms = 660_000;
    assert_eq!(found(&cluster), ["warning expiry-lags: partition 1"]);
    assert_eq!(find::all(&cluster)[0].message, "the deletion of expired invocations lags by 11 minutes in partition 1");
}

#[test]
fn overdue_snapshots_are_reported_with_the_reason() {
    let mut cluster = healthy();
    let state = |overdue_ms, age_ms, problem: &str| SnapshotState {
        age_ms,
        overdue_ms,
        overdue_ms_max: 600_000,
        problem: problem.to_owned(),
    };
    status(&mut cluster, 1).replicas[0].snapshots = Some(state(600_000, Some(900_000), ""));
    assert_eq!(found(&cluster), [""; 0], "a snapshot may take some time after it is due");
    status(&mut cluster, 1).replicas[0].snapshots = Some(state(660_000, Some(3_000_000), "access denied"));
    status(&mut cluster, 2).replicas[1].snapshots = Some(state(700_000, None, "access denied"));
    // N2 reports this state from when it led the partition.
    status(&mut cluster, 2).replicas[0].snapshots = Some(state(u64::MAX, None, ""));
    assert_eq!(found(&cluster), ["warning snapshots-overdue: partition 0, partition 1"]);
    assert_eq!(
        find::all(&cluster)[0].message,
        "the snapshot of partitions 0, 1 is overdue by 11 minutes; the latest one is 50 minutes old: access denied"
    );
}

#[test]
fn a_log_server_with_a_new_disk_is_reported_at_once() {
    let mut cluster = healthy();
    status(&mut cluster, 3).lost_logs = vec![0, 1];
    assert_eq!(found(&cluster), ["warning log-copies-behind: N3"]);
    let message = &find::all(&cluster)[0].message;
    assert!(message.ends_with("copies partitions 0, 1"), "{message}");
}

#[test]
fn a_log_server_that_lacks_committed_records_is_reported() {
    let copy = |node, behind_ms| LogCopy { node, behind_ms, ..LogCopy::default() };
    let mut cluster = healthy();
    status(&mut cluster, 1).replicas[0].log_copies = vec![copy(1, 0), copy(2, 90), copy(3, 90_000)];
    status(&mut cluster, 2).replicas[1].log_copies = vec![copy(3, 6_000)];
    assert_eq!(found(&cluster), ["warning log-copies-behind: N3"]);
    let message = &find::all(&cluster)[0].message;
    assert!(message.ends_with("records of partitions 0, 1 for 90 seconds"), "{message}");
    kill(&mut cluster, 3);
    let codes = found(&cluster).join(" ");
    assert!(!codes.contains("log-copies"), "the dead node explains it: {codes}");
}

#[test]
fn the_reason_of_a_failure_is_reported_before_and_after_the_restart() {
    let failure =
        |minutes: u64| NodeFailure { reason: "task 'log-writer' panicked".to_owned(), age_ms: minutes * 60_000 };
    let mut cluster = healthy();
    cluster.nodes[2].failure = Some(failure(3));
    assert_eq!(found(&cluster), ["warning node-failed: N3"]);
    let message = "N3 (n3) failed 3 minutes ago and runs again: task 'log-writer' panicked";
    assert_eq!(find::all(&cluster)[0].message, message);
    kill(&mut cluster, 3);
    let dead = find::all(&cluster).into_iter().find(|problem| problem.code == "node-dead");
    assert_eq!(dead.unwrap().message, "N3 (n3) is dead: task 'log-writer' panicked");
    let mut cluster = healthy();
    cluster.nodes[2].failure = Some(failure(61));
    assert_eq!(found(&cluster), [""; 0]);
}

#[test]
fn refused_nodes_and_a_trusted_host_are_reported_once() {
    let mut cluster = healthy();
    for id in [1, 3] {
        status(&mut cluster, id).refused_nodes = vec!["10.0.0.9".to_owned()];
    }
    assert_eq!(found(&cluster), ["notice node-refused: N1, N3"]);
    let message = &find::all(&cluster)[0].message;
    assert_eq!(message, "nodes at 10.0.0.9 are refused by N1 (n1), N3 (n3), because no member has such an address");
    let mut cluster = healthy();
    status(&mut cluster, 2).container_host = vec!["172.17.0.1".to_owned()];
    assert_eq!(found(&cluster), ["notice container-host-trusted: N2"]);
}

fn messages(cluster: &ClusterStatus) -> Vec<String> {
    problems(cluster).into_iter().map(|problem| problem.message).collect()
}

#[test]
fn a_wrong_clock_and_a_broken_link_name_their_nodes() {
    let mut cluster = healthy();
    cluster.broken_links.push(BrokenLink { one: 1, other: 3 });
    status(&mut cluster, 2).clock = Some(ClockStatus { offset_ms: -(365 * 86_400_000 - 3), ..ClockStatus::default() });
    let expected = ["warning link-broken: N1, N3", "warning clock-wrong: N2"];
    assert_eq!(found(&cluster), expected);
    assert!(messages(&cluster)[1].starts_with("the clock of N2 (n2) is 365 days behind"));
}

#[test]
fn an_outage_is_reported_once_when_it_has_lasted() {
    let mut cluster = healthy();
    for (node, age_ms) in [(1, 9000), (2, 100), (3, 6000)] {
        status(&mut cluster, node).outages.push(Outage { id: "dp_1".to_owned(), age_ms, ..Outage::default() });
    }
    assert_eq!(found(&cluster), ["warning deployment-unreachable: N1, N3, dp_1"]);
}

#[test]
fn records_that_wait_for_disks_name_the_slow_nodes() {
    let mut cluster = healthy();
    let leader = &mut status(&mut cluster, 1).replicas[0];
    leader.tail = 9;
    leader.uncommitted_ms = 6000;
    let copy = |(node, end)| LogCopy { node, end, ..LogCopy::default() };
    leader.log_copies = [(1, 9), (2, 8), (3, 8)].map(copy).to_vec();
    assert_eq!(found(&cluster), ["critical partitions-not-committing: partition 0"]);
    assert!(messages(&cluster)[0].starts_with("the log servers of N2 (n2), N3 (n3) do not"));
}

#[test]
fn diverged_data_is_critical_until_its_witness_is_removed() {
    let mut cluster = healthy();
    let server = status(&mut cluster, 1).metadata_server.as_mut().unwrap();
    server.diverged_from = vec![2, 7];
    server.foreign_addresses = vec!["n9:5122".to_owned()];
    let expected = ["critical data-diverged: N1, N2", "critical two-clusters: n9:5122"];
    assert_eq!(found(&cluster), expected);
}

#[test]
fn each_kind_of_another_cluster_is_reported_once_and_says_which_is_the_original() {
    let mut cluster = healthy();
    for node in [1, 2] {
        let server = status(&mut cluster, node).metadata_server.as_mut().unwrap();
        server.foreign_addresses = vec!["copy:5122".to_owned(), "n9:5122".to_owned()];
    }
    // Only the first node has learned the relation.
    let relation = abide_types::Relation::RecoveredFromThis as u32;
    let copy = abide_rpc::proto::cluster::RelatedServer { address: "copy:5122".to_owned(), relation };
    status(&mut cluster, 1).metadata_server.as_mut().unwrap().related = vec![copy];
    let mut shown = messages(&cluster);
    shown.sort();
    let expected = [
        "another cluster answers at n9:5122",
        "this cluster is the original; one that was recovered from a copy of its data answers at copy:5122",
    ];
    assert_eq!(shown, expected);
}
