//! Lists and counts in the plans and the errors of commands.

use abide_types::{NodeId, PartitionId};

/// The number of partitions that a sentence lists. Longer lists become a count.
const MAX_LISTED: usize = 8;

/// `1 node`, `2 nodes`.
pub(crate) fn counted(count: usize, noun: &str) -> String {
    match count {
        1 => format!("1 {noun}"),
        _ => format!("{count} {noun}s"),
    }
}

/// `partition 3`, `partitions 1, 2`, `40 partitions`.
pub(crate) fn list_partitions(partitions: impl IntoIterator<Item = PartitionId>) -> String {
    let numbers: Vec<String> = partitions.into_iter().map(|partition| partition.to_string()).collect();
    match numbers.len() {
        1 => format!("partition {}", numbers[0]),
        count if count <= MAX_LISTED => format!("partitions {}", numbers.join(", ")),
        count => format!("{count} partitions"),
    }
}

/// `N2`, `N2, N3`.
pub(crate) fn list_nodes(nodes: impl IntoIterator<Item = NodeId>) -> String {
    let names: Vec<String> = nodes.into_iter().map(|node| node.to_string()).collect();
    names.join(", ")
}
