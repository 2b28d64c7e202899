//! The metadata plane, the cluster configuration, log filters and storage.

use abide_test_cluster::observe;
use serde_json::{Value, json};

use super::{ids, rejects, rejects_all, shows, text, texts, under_load};

#[tokio::test(flavor = "multi_thread")]
async fn documents_voters_log_filters_and_replication_can_be_changed() {
    let load = under_load(3, "").await;
    let cluster = &load.cluster;

    // Documents.
    let keys = shows(cluster, "metadata get").await;
    assert!(keys.iter().any(|row| row["key"] == "partition-table"), "{keys:?}");
    let get = "metadata get cluster --linearizable";
    let document = cluster.operator(get).await;
    assert_eq!(document[0]["value"]["partitions"], 6);
    let shown = cluster.tool(1, get).await;
    assert!(shown.stdout.contains("\n  \"partitions\": 6,\n"), "{shown:?}");
    let invalid = "metadata get nothing => 1: document 'nothing' does not exist";
    rejects_all(cluster, invalid).await;
    let put = ["metadata", "put", "-k", "note", "--value"];
    let with = |more: &[&'static str]| -> Vec<&'static str> { put.iter().chain(more).copied().collect() };
    rejects(cluster, &with(&["{", "--yes"]), 2, "invalid JSON").await;
    rejects(cluster, &with(&["{\"a\":1}"]), 1, "not confirmed").await;
    let dry = cluster.operator(&with(&["{\"a\":1}", "--dry-run"])).await;
    assert_eq!(dry[0]["version"], 0);
    let invalid = "metadata get note => 1: document 'note' does not exist";
    rejects_all(cluster, invalid).await;
    let written = cluster.operator(&with(&["{\"a\":1}", "--yes"])).await;
    let version = written[0]["version"].as_u64().unwrap();
    assert!(version > 0, "{written:?}");
    rejects(cluster, &with(&["{}", "--version", "0", "--yes"]), 1, "is at version").await;
    let patch = r#"[{"op":"add","path":"/b","value":[2]}]"#;
    let patched = cluster.operator(&["metadata", "patch", "-k", "note", "-p", patch, "--yes"]).await;
    assert_eq!(patched[0]["value"], json!({ "a": 1, "b": [2] }));
    assert!(patched[0]["version"].as_u64().unwrap() > version, "{patched:?}");
    let long = r#"[{"op":"add","path":"/c","value":12345678901234567890123}]"#;
    rejects(cluster, &["metadata", "patch", "-k", "note", "-p", long, "--yes"], 1, "would change the digits").await;
    let wrong = r#"[{"op":"remove","path":"/z"}]"#;
    rejects(cluster, &["metadata", "patch", "-k", "note", "-p", wrong, "--yes"], 1, "cannot apply the patch").await;
    rejects(cluster, &["metadata", "patch", "-k", "note", "-p", "{}", "--yes"], 2, "invalid JSON").await;
    rejects(cluster, &["metadata", "patch", "-k", "none", "-p", patch, "--yes"], 1, "document 'none' does not exist")
        .await;
    let eight = r#"[{"op":"replace","path":"/partitions","value":8}]"#;
    rejects(cluster, &["metadata", "patch", "-k", "cluster", "-p", eight, "--yes"], 2, "cannot be changed").await;
    let typed = cluster.operator_types(1, "metadata put -k note --value 3 --json", "note").await;
    assert!(typed.is_success(), "{typed:?}");
    assert_eq!(typed.json()[0]["value"], 3);

    // Votes.
    let id = ids(cluster).await["node3"].clone();
    let votes = |rows: &[Value]| -> Option<bool> { rows.iter().find(|row| row["name"] == "node3")?["votes"].as_bool() };
    let servers = shows(cluster, "metadata-server list").await;
    assert_eq!((servers.len(), votes(&servers)), (3, Some(true)));
    let invalid = "metadata-server remove-node node3 => 1: not confirmed";
    rejects_all(cluster, invalid).await;
    cluster.operator("metadata-server remove-node node3 --yes").await;
    let list = "metadata-server list";
    observe::rows(cluster, list, |rows| votes(rows) == Some(false)).await;
    cluster.operator(&["metadata-server", "add-node", &id, "--yes"]).await;
    observe::rows(cluster, list, |rows| votes(rows) == Some(true)).await;
    let invalid = "metadata-server remove-node N9 --yes => 1: node 'N9' does not exist
        metadata-server add-node => 2: NODE";
    rejects_all(cluster, invalid).await;

    // Log filters.
    let shown = shows(cluster, "log-filter").await;
    assert_eq!(shown.len(), 3);
    let configured = shown[0]["filter"].clone();
    let set = cluster.operator(&["log-filter", "--node", &id, "set", "info,abide_node=debug"]).await;
    assert_eq!((set.len(), &set[0]["filter"]), (1, &json!("info,abide_node=debug")));
    let shown = cluster.operator("log-filter show").await;
    let changed = shown.iter().filter(|row| row["filter"] != configured);
    assert_eq!(changed.count(), 1, "{shown:?}");
    let reset = cluster.operator("log-filter reset").await;
    assert!(reset.iter().all(|row| row["filter"] == configured), "{reset:?}");
    let bad = cluster.tool(0, "log-filter set abide=loud --json").await;
    assert_eq!(bad.code, Some(1), "{bad:?}");
    assert!(!bad.stdout.contains("\"problem\":null"), "{bad:?}");
    let invalid = "log-filter --node N9 show => 1: node N9 does not exist
        log-filter --node x show => 2: use a node id";
    rejects_all(cluster, invalid).await;

    // Replication.
    let config = shows(cluster, "config get").await;
    assert_eq!(config[0]["replication"], "2");
    let invalid = "config set => 2: no changes specified
        config set --replication many => 2: many
        config set --replicas 18 --yes => 2: the maximum is 17
        config set --replicas 5 --write-quorum 4 --yes => 1: 4 nodes that can hold replicas, but there are 3
        config set --replicas 2 => 1: not confirmed";
    rejects_all(cluster, invalid).await;
    let dry = cluster.operator("config set --replicas 2 --dry-run").await;
    assert_eq!(dry[0]["unreconciled"].as_array().unwrap().len(), 6);
    let two = "config set --replicas 2 --write-quorum 2";
    let shrunk = cluster.operate_until_done(two).await;
    assert_eq!((&shrunk[0]["replicas"], &shrunk[0]["unreconciled"]), (&json!(2), &json!([])));
    load.wait_for_progress("with two replicas").await;
    // A frozen partition keeps its replicas, so the command times out.
    let freeze = "partitions placement freeze 0 --reason replication";
    cluster.operator(freeze).await;
    let timed_out = ["config", "set", "--replication", "2", "--yes", "--timeout", "1"];
    let timed_out = cluster.tool(0, &timed_out).await;
    assert_eq!(timed_out.code, Some(1), "{timed_out:?}");
    assert!(timed_out.stderr.contains("partitions do not match the configuration"), "{timed_out:?}");
    let unfreeze = "partitions placement unfreeze 0";
    cluster.operator(unfreeze).await;
    let grown = cluster.operate_until_done("config set --replication 2").await;
    assert_eq!(grown[0]["replicas"], 3);
    let placed = cluster.operator("partitions placement show").await;
    assert!(placed.iter().all(|row| texts(&row["replicas"]).len() == 3), "{placed:?}");

    // Storage.
    let compact = "storage compact --database log,partitions";
    let rows = cluster.operator(compact).await;
    let mut nodes: Vec<String> = rows.iter().map(|row| text(&row["node"])).collect();
    // The rows are in the order of the nodes' names, which can differ from that of their IDs.
    nodes.sort();
    assert_eq!(nodes, ["N1", "N1", "N2", "N2", "N3", "N3"]);
    for row in &rows {
        assert!(row["problem"].is_null(), "{row}");
        assert!(row["took_ms"].is_u64() && row["bytes"].is_u64(), "{row}");
    }
    let invalid = "storage compact --node N9 => 1: node N9 does not exist";
    rejects_all(cluster, invalid).await;
    load.wait_for_progress("after the compactions").await;
    load.finish().await;
}
