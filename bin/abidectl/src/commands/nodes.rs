//! `abidectl nodes list`.

use abide_rpc::ReplicaRole;
use abide_rpc::proto::cluster::{ClusterStatus, NodeEntry, NodeStatus};
use serde_json::json;

use crate::output::{json_lines, node, or_dash, since, table, unless_empty};

pub(crate) fn list(cluster: &ClusterStatus, extra: bool, json: bool) -> String {
    if json {
        return json_lines(objects(cluster));
    }
    if extra {
        let header = [
            "NODE",
            "NAME",
            "GEN",
            "STATE",
            "LIVENESS",
            "LOCATION",
            "VERSION",
            "STATE-MACHINE",
            "FEATURES",
            "METADATA-VERSION",
            "INGRESS",
            "ADMIN",
        ];
        return table(&header, cluster.nodes.iter().map(extra_row));
    }
    let header = ["NODE", "NAME", "GEN", "LIVENESS", "UPTIME", "METADATA", "LEADS", "FOLLOWS", "ADDRESS", "ROLES"];
    table(&header, cluster.nodes.iter().map(row))
}

/// The nodes as JSON objects.
pub(crate) fn objects(cluster: &ClusterStatus) -> Vec<serde_json::Value> {
    cluster.nodes.iter().map(object).collect()
}

fn row(entry: &NodeEntry) -> Vec<String> {
    let status = entry.status.as_ref();
    let liveness =
        if entry.is_active() { entry.liveness.clone() } else { format!("{}, {}", entry.liveness, entry.state) };
    vec![
        node(entry.node),
        entry.name.clone(),
        entry.generation.to_string(),
        liveness,
        or_dash(status.map(|status| since(status.uptime_ms))),
        or_dash(metadata_state(status)),
        or_dash(status.map(|status| count(status, ReplicaRole::Leader))),
        or_dash(status.map(|status| count(status, ReplicaRole::Follower))),
        entry.address.clone(),
        entry.roles.join(" "),
    ]
}

fn extra_row(entry: &NodeEntry) -> Vec<String> {
    let status = entry.status.as_ref();
    vec![
        node(entry.node),
        entry.name.clone(),
        entry.generation.to_string(),
        entry.state.clone(),
        entry.liveness.clone(),
        or_dash(unless_empty(&entry.location)),
        or_dash(status.map(|status| status.version_and_commit())),
        or_dash((entry.state_machine > 0).then_some(entry.state_machine)),
        or_dash(unless_empty(&entry.features.join(" "))),
        or_dash(status.map(|status| status.metadata_version)),
        or_dash(unless_empty(&entry.ingress_address)),
        or_dash(unless_empty(&entry.admin_address)),
    ]
}

fn object(entry: &NodeEntry) -> serde_json::Value {
    let status = entry.status.as_ref();
    json!({
        "node": node(entry.node),
        "name": entry.name,
        "generation": entry.generation,
        "address": entry.address,
        "ingress_address": unless_empty(&entry.ingress_address),
        "admin_address": unless_empty(&entry.admin_address),
        "roles": entry.roles,
        "location": entry.location,
        "state": entry.state,
        "liveness": entry.liveness,
        "unreachable": unless_empty(&entry.unreachable),
        "version": status.map(|status| status.version.clone()),
        "commit": status.map(|status| status.commit.clone()),
        "state_machine": (entry.state_machine > 0).then_some(entry.state_machine),
        "features": entry.features,
        "metadata_version": status.map(|status| status.metadata_version),
        "uptime_ms": status.map(|status| status.uptime_ms),
        "metadata_server": metadata_state(status),
        "leads": status.map(|status| count(status, ReplicaRole::Leader)),
        "follows": status.map(|status| count(status, ReplicaRole::Follower)),
    })
}

fn metadata_state(status: Option<&NodeStatus>) -> Option<String> {
    let server = status?.metadata_server.as_ref()?;
    Some(server.state.clone())
}

fn count(status: &NodeStatus, role: ReplicaRole) -> usize {
    status.replicas.iter().filter(|replica| replica.role() == role).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::samples;
    use expect_test::expect;

    #[test]
    fn an_unreachable_node_has_a_reason() {
        let text = list(&samples::cluster(), false, true);
        expect![[r#"
            {"address":"127.0.0.1:9092","admin_address":null,"commit":null,"features":[],"follows":null,"generation":5,"ingress_address":null,"leads":null,"liveness":"dead","location":"","metadata_server":null,"metadata_version":null,"name":"node3","node":"N3","roles":["worker","log-server"],"state":"active","state_machine":null,"unreachable":"the node is not connected","uptime_ms":null,"version":null}
        "#]]
        .assert_eq(&format!("{}\n", text.lines().last().unwrap_or_default()));
    }
}
