//! Moves of replicas and leaders, and load that cannot spread.

use abide_rpc::proto::cluster::{ClusterStatus, HotSpot, Moves, Throughput};

use super::{found, healthy, kill, messages, node, set_voters, status};

/// N4 copies partition 0 in order to replace N3.
fn growing() -> ClusterStatus {
    let mut cluster = healthy();
    cluster.nodes.push(node(4));
    let entry = &mut cluster.partitions[0];
    entry.replicas = vec![1, 2, 3, 4];
    entry.next = vec![1, 2, 4];
    let replicas = &mut status(&mut cluster, 4).replicas;
    replicas.truncate(1);
    replicas[0].state = "rebuilding".to_owned();
    replicas[0].stalled_ms = Some(500);
    cluster.moves = Some(Moves { replicas_copying: 1, ..Moves::default() });
    cluster
}

#[test]
fn a_planned_copy_is_a_problem_only_if_the_partition_lacks_it() {
    let mut cluster = growing();
    assert_eq!(found(&cluster), [""; 0]);
    status(&mut cluster, 3).replicas[0].state = "catching-up".to_owned();
    let expected = ["warning replicas-behind: N3", "warning replicas-rebuilding: N4"];
    assert_eq!(found(&cluster), expected);
}

#[test]
fn a_move_is_stuck_when_no_copy_of_its_node_advances() {
    let mut cluster = growing();
    let new = status(&mut cluster, 4);
    new.replicas[0].stalled_ms = Some(180_000);
    assert_eq!(found(&cluster), ["warning moves-stuck: N4"]);
    status(&mut cluster, 4).disk.as_mut().unwrap().is_full = true;
    assert_eq!(
        messages(&cluster)[1],
        "the copy of partition 0 to N4 (n4) has made no progress for 3 minutes: its disk is full"
    );
    let entry = &mut cluster.partitions[1];
    entry.replicas = vec![1, 2, 3, 4];
    entry.next = vec![1, 2, 4];
    let mut other = status(&mut cluster, 4).replicas[0].clone();
    other.partition = 1;
    other.stalled_ms = Some(20);
    status(&mut cluster, 4).replicas.push(other);
    assert_eq!(found(&cluster), ["critical disk-full: N4"]);
}

#[test]
fn a_planned_takeover_is_a_problem_only_if_it_lasts() {
    let taking_over = |age_ms| {
        let mut cluster = growing();
        let leader = &mut status(&mut cluster, 2).replicas[1];
        leader.state = "taking-over".to_owned();
        leader.epoch_age_ms = Some(age_ms);
        cluster
    };
    let warning = "warning partitions-taking-over: partition 1";
    assert_eq!(found(&taking_over(100)), [""; 0]);
    assert_eq!(found(&taking_over(3000)), [warning]);
    let mut balanced = taking_over(100);
    balanced.moves = Some(Moves::default());
    assert_eq!(found(&balanced), [warning]);
    let mut failover = taking_over(100);
    kill(&mut failover, 4);
    assert!(found(&failover).contains(&warning.to_owned()));
}

#[test]
fn replicas_that_cannot_leave_a_draining_node_are_named() {
    let mut cluster = healthy();
    cluster.moves = Some(Moves { stranded: vec![1], ..Moves::default() });
    assert_eq!(found(&cluster), ["notice drain-blocked: partition 1"]);
    kill(&mut cluster, 3);
    let blocked = super::problems(&cluster).into_iter().find(|problem| problem.code == "drain-blocked");
    assert!(blocked.is_some_and(|problem| problem.message.contains("without N3 (n3)")));
}

#[test]
fn one_replica_is_reported_if_other_nodes_could_have_copies() {
    let is_reported = |replicas, nodes| {
        let cluster = ClusterStatus {
            replicas,
            write_quorum: 0,
            partitions: Vec::new(),
            nodes: (1..=nodes).map(node).collect(),
            ..healthy()
        };
        found(&cluster).iter().any(|problem| problem == "notice not-replicated: cluster")
    };
    assert!(is_reported(1, 2));
    assert!(is_reported(1, 3));
    assert!(!is_reported(1, 1));
    assert!(!is_reported(0, 3));
    assert!(!is_reported(3, 3));
}

#[test]
fn partitions_are_too_few_if_leaders_cannot_be_even() {
    let advice = |partitions, nodes| {
        let cluster = ClusterStatus {
            partitions_count: partitions,
            partitions: Vec::new(),
            nodes: (1..=nodes).map(node).collect(),
            ..healthy()
        };
        let problems = super::find::all(&cluster).into_iter();
        let mut problems = problems.filter(|problem| problem.code == "too-few-partitions");
        problems.next().map(|problem| problem.message).unwrap_or_default()
    };
    for nodes in 1..=10 {
        assert_eq!(advice(24, nodes), "");
    }
    assert_eq!([advice(4, 3), advice(240, 30), advice(240, 31)], [""; 3]);
    assert_eq!(
        [advice(24, 16), advice(24, 30)],
        [
            "24 partitions are too few for 16 nodes: some lead 2, and others 1",
            "24 partitions are too few for 30 nodes: only 24 of them can lead",
        ]
    );
}

/// Partition 0 has a hot spot, and partition 1 the rate `other`.
fn loaded(spot: HotSpot, committing_percent: u64, other: u64) -> ClusterStatus {
    let mut cluster = healthy();
    status(&mut cluster, 1).replicas[0].throughput =
        Some(Throughput { per_second: spot.per_second + 5, committing_percent, hot_spot: Some(spot) });
    status(&mut cluster, 2).replicas[1].throughput = Some(Throughput { per_second: other, ..Throughput::default() });
    cluster
}

#[test]
fn a_key_is_hot_if_many_calls_wait_for_it() {
    let key = |per_second, queue_length| {
        let spot = HotSpot { service: "Stock".to_owned(), name: "eu\n\u{202e}".to_owned(), per_second, queue_length };
        loaded(spot, 10, 100)
    };
    assert_eq!(found(&key(95, 30)), ["notice hot-key: partition 0"]);
    assert_eq!(
        messages(&key(95, 30)),
        [
            r#"the key "eu\n\u{202e}" of Stock saturates partition 0 with 95 of its 100 calls a second: they wait for each other"#
        ]
    );
    assert_eq!(found(&key(95, 1)), [""; 0], "it keeps up");
    assert_eq!(found(&key(1, 30)), [""; 0], "its handler sleeps");
}

#[test]
fn a_scope_is_hot_if_its_partition_is_far_busier_than_the_others() {
    let scope = |per_second, committing_percent, other| {
        let spot = HotSpot { name: "acme".to_owned(), per_second, ..HotSpot::default() };
        found(&loaded(spot, committing_percent, other))
    };
    assert_eq!(scope(2000, 150, 100), ["notice hot-scope: partition 0"]);
    assert_eq!(scope(2000, 150, 1500), [""; 0], "an even load");
    assert_eq!(scope(2000, 20, 100), [""; 0], "a fast machine");
    assert_eq!(scope(20, 90, 0), [""; 0], "a slow disk");
}

#[test]
fn a_zone_with_half_of_the_votes_is_named() {
    let mut cluster = healthy();
    cluster.nodes.push(node(4));
    status(&mut cluster, 4).replicas.clear();
    cluster
        .nodes
        .iter_mut()
        .zip(["eu.a", "eu.b", "eu.c", "eu.a"])
        .for_each(|(node, zone)| node.location = zone.to_owned());
    assert_eq!(found(&cluster), [""; 0]);
    for id in 1..=4 {
        set_voters(status(&mut cluster, id), &[1, 2, 3, 4]);
    }
    assert_eq!(found(&cluster), ["notice voters-crowded: N4"]);
}
