//! Reports nodes that refuse other nodes, and those that trust the host of their container.

use std::collections::BTreeSet;

use abide_rpc::proto::cluster::{ClusterStatus, NodeStatus};

use super::report::{Report, Severity, node_name, node_subject};
use crate::admission::REMEDIES;

/// The nodes that report addresses of one kind, and all of these addresses.
struct Reported {
    subjects: Vec<String>,
    names: String,
    addresses: String,
}

impl Reported {
    fn of(cluster: &ClusterStatus, kind: fn(&NodeStatus) -> &[String]) -> Option<Self> {
        let mut subjects = Vec::new();
        let mut names = Vec::new();
        let mut addresses = BTreeSet::new();
        for node in &cluster.nodes {
            let own = node.status.as_ref().map_or(&[][..], kind);
            if !own.is_empty() {
                subjects.push(node_subject(node.node));
                names.push(node_name(node));
                addresses.extend(own.iter().cloned());
            }
        }
        let addresses = Vec::from_iter(addresses).join(", ");
        (!subjects.is_empty()).then(|| Self { subjects, names: names.join(", "), addresses })
    }
}

/// Both are notices, because any stranger can cause a refusal. A member that is refused has problems of its own.
pub(super) fn check(cluster: &ClusterStatus, report: &mut Report) {
    if let Some(Reported { subjects, names, addresses }) = Reported::of(cluster, |status| &status.refused_nodes) {
        let message = format!("nodes at {addresses} are refused by {names}, because no member has such an address");
        report.add(Severity::Notice, "node-refused", subjects, message, REMEDIES).with("addresses", &addresses);
    }
    if let Some(Reported { subjects, names, addresses }) = Reported::of(cluster, |status| &status.container_host) {
        let message = format!("the container's host ({addresses}) controls {names} without a token");
        let advice = "publish the admin API and the node port only on 127.0.0.1; \
                      or set `trusted-networks = []`, and use tokens";
        report.add(Severity::Notice, "container-host-trusted", subjects, message, advice).with("addresses", &addresses);
    }
}
