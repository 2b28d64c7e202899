//! The tolerance of constructed layouts, compared with what happens when nodes fail.

use abide_types::{NodeId, PartitionId};

use super::layout::{Node, Partition};
use super::{Layout, Liveness, Quorum, Tolerance};

/// One node for each letter of `zones`. All of them vote in the metadata plane, and are voters of one partition.
fn layout(zones: &str, write_quorum: usize) -> Layout {
    let node = |zone: char| Node {
        liveness: Liveness::Up,
        location: zone.to_string().replace('?', ""),
        is_full: false,
        roles: abide_types::Role::ALL.to_vec(),
    };
    let ids: Vec<NodeId> = (1..=zones.len() as u32).map(NodeId).collect();
    let mut partition = Partition::default();
    partition.begin_epoch(&ids, write_quorum);
    partition.catch_up();
    Layout {
        nodes: ids.iter().copied().zip(zones.chars().map(node)).collect(),
        broken_links: Vec::new(),
        voter_sets: vec![Quorum::majority(ids)],
        partitions: [(PartitionId(0), partition)].into(),
    }
}

fn tolerance(layout: &Layout) -> (usize, Option<usize>) {
    let Tolerance { nodes, zones } = layout.survival().tolerance();
    (nodes, zones)
}

/// The largest number of `groups` that can fail, whichever they are, by trying all combinations.
fn tolerance_by_trial(layout: &Layout, groups: &[Vec<NodeId>]) -> usize {
    let stops = |failed: &u32| {
        let failed = (0..).zip(groups).filter(|(bit, _)| failed >> bit & 1 == 1);
        let nodes = failed.flat_map(|(_, nodes)| nodes);
        let layout = nodes.fold(layout.clone(), |layout, node| layout.with(*node, Liveness::Down));
        !layout.survival().outage().is_empty()
    };
    let smallest = (0..1 << groups.len()).filter(stops).map(u32::count_ones).min();
    smallest.unwrap().saturating_sub(1) as usize
}

#[test]
fn the_tolerance_is_the_largest_number_of_failures_that_stop_nothing() {
    for zones in ["a", "ab", "abc", "aab", "abca", "abcab", "aaabc", "abcde", "abcabc"] {
        for (quorum, down) in (1..=zones.len()).flat_map(|quorum| [(quorum, 0), (quorum, 1), (quorum, 2)]) {
            let layout = layout(zones, quorum).with(NodeId(down), Liveness::Down);
            let nodes = Vec::from_iter(layout.nodes.keys().map(|node| vec![*node]));
            let in_zone = |zone| {
                let nodes = layout.nodes.iter().filter(|(_, node)| node.location == zone);
                nodes.map(|(node, _)| *node).collect()
            };
            let by_zone = ["a", "b", "c", "d", "e"].map(in_zone);
            let tried = |groups| tolerance_by_trial(&layout, groups);
            let expected = (tried(&nodes[..]), Some(tried(&by_zone[..])));
            assert_eq!(tolerance(&layout), expected, "{zones} {quorum} {down}");
        }
    }
}

#[test]
fn a_failure_counts_if_it_prevents_a_write_or_a_takeover() {
    let by_quorum = [1, 2, 3, 4, 5].map(|quorum| tolerance(&layout("abcde", quorum)).0);
    assert_eq!(by_quorum, [0, 1, 2, 1, 0]);
    // A leader keeps writing without a fence quorum.
    let mut layout = layout("abc", 1).with(NodeId(3), Liveness::Down);
    assert!(!layout.survival().outage().is_empty());
    layout.partitions.get_mut(&PartitionId(0)).unwrap().leader = Some(NodeId(1));
    assert!(layout.survival().outage().is_empty());
    assert_eq!(tolerance(&layout), (0, Some(0)));
}

#[test]
fn a_joint_membership_needs_both_majorities() {
    let mut layout = layout("abcde", 3);
    layout.voter_sets.push(Quorum::majority([1, 2, 4, 5].map(NodeId)));
    assert_eq!(tolerance(&layout), (1, Some(1)));
    let layout = layout.with(NodeId(4), Liveness::Down);
    assert!(layout.with(NodeId(5), Liveness::Down).survival().outage().metadata);
}

#[test]
fn one_node_without_a_location_makes_the_zones_unknown() {
    assert_eq!(tolerance(&layout("ab?", 2)), (1, None));
}

#[test]
fn a_node_that_cannot_be_relied_on_is_not_a_reserve() {
    let stopping = layout("abc", 2).with(NodeId(3), Liveness::Stopping);
    let mut full = layout("abc", 2);
    let mut cut_off = layout("abc", 2);
    full.nodes.get_mut(&NodeId(3)).unwrap().is_full = true;
    cut_off.broken_links.push((NodeId(1), NodeId(3)));
    for layout in [stopping, full, cut_off] {
        assert!(layout.survival().outage().is_empty());
        assert_eq!(tolerance(&layout), (0, Some(0)));
    }
}
