//! What keeps a drained node from being removed.

use std::sync::Arc;

use super::*;
use crate::samples;

#[test]
fn a_learner_a_closed_segment_and_a_vote_each_keep_a_node_from_being_empty() {
    let mut cluster = samples::cluster(7);
    samples::place(&mut cluster, &[1, 2, 3], &[(1, &[1, 2, 4]), (2, &[1, 2, 3])]);
    samples::set_voters(&mut cluster, &[1, 2, 5]);
    let entry = Arc::make_mut(&mut cluster.table).partitions.get_mut(&PartitionId(0)).unwrap();
    entry.next = [1, 2, 6].map(NodeId).into();
    for (node, expected) in [(4, "1 log"), (5, "a metadata vote"), (6, "1 replica"), (7, "")] {
        let held = Held::of(&cluster, NodeId(node));
        assert_eq!(held.to_string(), expected);
        assert_eq!(held.is_empty(), expected.is_empty(), "node {node}");
    }
}
