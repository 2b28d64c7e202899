//! Logs: their segments, records and trimming.

use abide_test_cluster::{Cluster, observe};
use serde_json::Value;

use super::{rejects_all, shows, text, texts, under_load};

fn lsns(rows: &[Value]) -> Vec<u64> {
    rows.iter().map(|row| row["lsn"].as_u64().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_are_listed_dumped_sealed_and_trimmed() {
    // Disables automatic trimming.
    let mut load = under_load(3, "worker.durability-mode = \"none\"").await;
    let cluster = &load.cluster;

    let listed = shows(cluster, "logs list").await;
    assert_eq!(listed.len(), 6);
    assert!(listed.iter().all(|log| log["tail"].as_u64() > Some(1)), "{listed:?}");
    let described = shows(cluster, "logs describe 0").await;
    assert_eq!(described.len(), 1);
    assert_eq!(described[0]["replicas"].as_array().unwrap().len(), 3);
    let tail = shows(cluster, "logs tail 0,2").await;
    assert_eq!(tail.len(), 2);
    let invalid = "logs describe 6 => 1: partition 6 does not exist
        logs tail 6 => 1: partition 6 does not exist
        logs tail - => 2: use a number or a range";
    rejects_all(cluster, invalid).await;

    // New segments under load.
    let epoch = |rows: &[Value]| rows[0]["segment"].as_u64().unwrap();
    let before = epoch(&cluster.operator("logs tail 1").await);
    let invalid = "logs seal 1 => 1: not confirmed
        logs seal 99 --yes => 1: partition 99 does not exist";
    rejects_all(cluster, invalid).await;
    let sealed = cluster.operator("logs seal 1 --yes").await;
    assert!(sealed[0]["epoch"].as_u64().unwrap() > before, "{sealed:?}");
    observe::rows(cluster, "logs tail 1", |rows| !rows[0]["segment"].is_null() && epoch(rows) > before).await;
    let led = text(&cluster.operator("partitions list").await[2]["leader"]);
    let replicas = texts(&cluster.operator("partitions list").await[2]["replicas"]);
    let other = replicas.iter().find(|id| **id != led).unwrap();
    // Otherwise balancing may move it back before the test looks.
    let freeze = ["partitions", "leadership", "freeze", "2", "--reason", "a look at it"];
    cluster.operator(&freeze).await;
    observe::rows(cluster, &["logs", "reconfigure", "2", "--leader", other, "--yes"], |rows| {
        rows[0]["leader"] == other.as_str()
    })
    .await;
    observe::rows(cluster, "partitions list", |rows| {
        rows[2]["leader"] == other.as_str() && rows[2]["state"] == "active"
    })
    .await;
    let invalid = "logs reconfigure 2 --replicas N9 --yes => 1: node 'N9' does not exist";
    rejects_all(cluster, invalid).await;
    load.wait_for_progress("in new segments").await;

    // Records.
    let records = shows(cluster, "logs dump 0 --limit 20").await;
    let first = lsns(&records)[0];
    let in_order: Vec<u64> = (first..first + 20).collect();
    assert_eq!(lsns(&records), in_order);
    assert!(records.iter().all(|record| record["problem"].is_null()), "{records:?}");
    assert_eq!(records[0]["commands"][0]["kind"], "announce-leader");
    let from = (first + 3).to_string();
    let to = (first + 5).to_string();
    let some = cluster.operator(&["logs", "dump", "0", "--from", &from, "--to", &to]).await;
    assert_eq!(lsns(&some), [first + 3, first + 4, first + 5]);
    assert_eq!(some, records[3..6]);
    // More than one page, read through a follower.
    let many = cluster.operator("logs dump 0 --limit 100000").await;
    assert!(many.len() >= 20, "{}", many.len());
    let expected: Vec<u64> = (first..).take(many.len()).collect();
    assert_eq!(lsns(&many), expected);
    let beyond = cluster.tool(0, "logs dump 0 --from 18446744073709551615 --json").await;
    assert_eq!((beyond.code, beyond.stdout.as_str()), (Some(0), ""), "{beyond:?}");
    rejects_after_header(cluster, "logs dump 6", 1, "partition 6 does not exist").await;
    let invalid = "logs dump 0 --from 0 => 2: --from
        logs dump => 2: PARTITION";
    rejects_all(cluster, invalid).await;

    // Records that every replica has flushed can be trimmed, others only with --force, and unapplied ones never.
    let invalid = "logs trim 0 --to 1000000000 --yes => 1: are committed and applied
        logs trim 0 --to 1000000000 --force --yes => 1: are committed and applied
        logs trim 9 --yes => 1: partition 9 does not exist
        logs trim 0 --force => 2: --to";
    rejects_all(cluster, invalid).await;
    let applied = cluster.operator("partitions list").await[0]["applied"].as_u64().unwrap();
    let last = applied.to_string();
    let invalid = format!("logs trim 0 --to {last} --yes => 1: there is no snapshot");
    rejects_all(cluster, &invalid).await;
    let typed = cluster.operator_types(0, &["logs", "trim", "0", "--to", &last, "--force"], "yes").await;
    assert!(!typed.is_success() && typed.stderr.contains("will only be on the disks of"), "{typed:?}");
    let typed = cluster.operator_types(0, &["logs", "trim", "0", "--to", &last, "--force", "--json"], &last).await;
    assert!(typed.is_success(), "{typed:?}");
    let begins = typed.json()[0]["first"].as_u64().unwrap();
    assert_eq!(begins, applied + 1, "{typed:?}");
    observe::rows(cluster, "logs describe 0", |rows| observe::trimmed_everywhere(&rows[0]) >= Some(begins)).await;
    rejects_after_header(cluster, "logs dump 0 --from 1", 1, "log 0 begins at").await;
    load.wait_for_progress("with a trimmed log").await;
    let left = shows(cluster, "logs dump 0 --limit 1").await;
    assert!(lsns(&left)[0] >= begins, "{left:?}");
    // Only what no replica needs, which may be nothing.
    let safe = cluster.operator("logs trim 0-5 --yes").await;
    assert_eq!(safe.len(), 6);

    // A follower that lost its unflushed state copies it from the leader.
    load.kill_and_restart("a follower without the log", &[2]).await;
    load.wait_until_converged().await;
    load.finish().await;
}

/// Like [`rejects`], for a dump, which prints its header before the error.
async fn rejects_after_header(cluster: &Cluster, arguments: &str, code: i32, words: &str) {
    let output = cluster.tool(0, arguments).await;
    assert_eq!(output.code, Some(code), "{output:?}");
    assert!(output.stderr.contains(words), "{output:?}");
}
