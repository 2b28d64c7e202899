//! Reports nodes that other machines can control without credentials.

use abide_rpc::proto::cluster::ClusterStatus;

use super::report::{Report, Severity, node_name, node_subject};

pub(super) fn check(cluster: &ClusterStatus, report: &mut Report) {
    let nodes = cluster.nodes.iter();
    let open = nodes.filter(|node| {
        let status = node.status.as_ref();
        status.is_some_and(|status| !status.open_addresses.is_empty())
    });
    let (subjects, names): (Vec<String>, Vec<String>) =
        open.map(|node| (node_subject(node.node), node_name(node))).unzip();
    if !names.is_empty() {
        report.add(
            Severity::Notice,
            "ports-unprotected",
            subjects,
            format!("anyone who can reach {} can control the cluster", names.join(", ")),
            "enable TLS and tokens, see docs/operate/security.md; \
             or set `bind-ip = \"127.0.0.1\"` if other machines need no access",
        );
    }
}
