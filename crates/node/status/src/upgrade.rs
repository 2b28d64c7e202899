//! How far an upgrade is, for the status and for the commands that change it.

use abide_metadata::{ClusterDocument, Formats, Nodes, Upgrade};
use abide_rpc::proto::cluster::UpgradeStatus;
use abide_types::Timestamp;

/// What waits for a finalization, and until when.
pub fn status(upgrade: &Upgrade, cluster: &ClusterDocument, nodes: &Nodes) -> UpgradeStatus {
    let members = || nodes.members().map(|(node, entry)| (node.0, Formats::of_node(&entry.supports)));
    let waiting = upgrade.waiting(cluster, &members().fold(Formats::default(), |all, (_, one)| all.or(&one)));
    let outdated = members().filter(|(_, formats)| upgrade.waiting(cluster, formats) != waiting);
    let is_timed = !upgrade.is_held && !upgrade.waiting(cluster, &Formats::of_members(nodes)).is_empty();
    let now = Timestamp::from_system(abide_clock::time_of_day());
    UpgradeStatus {
        outdated_nodes: outdated.map(|(node, _)| node).collect(),
        waiting,
        is_held: upgrade.is_held,
        finalize_at: is_timed.then(|| upgrade.clone().observe(nodes, now).0),
    }
}
