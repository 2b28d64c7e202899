//! Checks the free disk space of log servers.

use abide_rpc::proto::cluster::ClusterStatus;

use super::report::{Report, Severity, node_name, node_subject};

pub(super) fn check(cluster: &ClusterStatus, report: &mut Report) {
    for node in &cluster.nodes {
        let disk = node.status.as_ref().and_then(|status| status.disk.as_ref());
        let Some(disk) = disk else {
            continue;
        };
        let free = disk.free_bytes.map_or_else(|| "?".to_owned(), |free| (free >> 20).to_string());
        let required = disk.free_bytes_min >> 20;
        if disk.is_full {
            report.add(
                Severity::Critical,
                "disk-full",
                vec![node_subject(node.node)],
                format!(
                    "{} rejects writes: {free} MiB of disk space are free, {required} MiB are required",
                    node_name(node)
                ),
                "free disk space, purge invocations or wait until data expires; \
                 the node then accepts writes again on its own. `log-server.min-free-space` sets the limit",
            );
        } else if disk.room() == Some(0) {
            report.add(
                Severity::Warning,
                "disk-nearly-full",
                vec![node_subject(node.node)],
                format!(
                    "{} has {free} MiB of disk space left and rejects writes below {required} MiB",
                    node_name(node)
                ),
                "free disk space",
            );
        }
    }
}
