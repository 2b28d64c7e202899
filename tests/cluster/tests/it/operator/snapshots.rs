//! Snapshots and backups.

use std::fs;

use abide_test_cluster::observe::{self, eventually, require};
use serde_json::Value;
use tempfile::TempDir;

use super::{rejects, rejects_all, shows, text, under_load};

#[tokio::test(flavor = "multi_thread")]
async fn overdue_snapshots_are_reported_and_backups_are_deleted_one_by_one() {
    let place = TempDir::new().unwrap();
    let snapshots = place.path().join("snapshots");
    let config = format!(
        "worker.snapshots.destination = \"file://{}\"\n\
         worker.snapshots.snapshot-interval = \"2s\"\n\
         worker.trim-check-interval = \"200ms\"",
        snapshots.display()
    );
    let load = under_load(3, &config).await;
    let cluster = &load.cluster;

    // Listings include the LSN of the latest snapshot.
    let snapshot_lsn = |rows: &[Value]| {
        let mut rows = rows.iter();
        rows.all(|row| row["snapshot_lsn"].as_u64().is_some_and(|lsn| lsn <= row["applied"].as_u64().unwrap()))
    };
    observe::rows(cluster, "partitions list", snapshot_lsn).await;
    shows(cluster, "partitions list --replicas").await;
    let sql = "select partition_id, archived_log_lsn from partition_state where archived_log_lsn > 0";
    observe::rows(cluster, &["sql", sql], |rows| rows.len() == 6).await;
    let invalid = "snapshots create 9 => 1: partition 9 does not exist";
    rejects_all(cluster, invalid).await;

    // The object store breaks: a file replaces its folder.
    let broken = place.path().join("broken");
    fs::rename(&snapshots, &broken).unwrap();
    fs::write(&snapshots, "no folder").unwrap();

    // Backups use another folder and still work.
    let at = format!("file://{}", place.path().join("backups").display());
    let create = ["backup", "create", "--to", &at, "--request-timeout", "120000"];
    let first = text(&cluster.operator(&create).await[0]["id"]);
    load.wait_for_progress("between two backups").await;
    let second = text(&cluster.operator(&create).await[0]["id"]);
    let listed = shows(cluster, &["backup", "list", "--at", &at]).await;
    assert_eq!(listed.len(), 2, "{listed:?}");
    let delete = ["backup", "delete", &first, "--at", &at];
    rejects(cluster, &delete, 1, "not confirmed").await;
    rejects(cluster, &["backup", "delete", "nonsense", "--at", &at, "--yes"], 1, "there is no").await;
    rejects(cluster, &["backup", "delete", "../x", "--at", &at, "--yes"], 1, "invalid backup id").await;
    rejects(cluster, &["backup", "delete", "--at", &at], 2, "BACKUP").await;
    let typed = cluster.operator_types(1, &delete, &first).await;
    assert!(typed.is_success(), "{typed:?}");
    assert!(typed.stdout.contains("deleted backup") && typed.stderr.contains("objects"), "{typed:?}");
    let listed = cluster.operator(&["backup", "list", "--at", &at]).await;
    assert_eq!(listed.len(), 1, "{listed:?}");
    let verify = ["backup", "verify", &second, "--at", &at, "--request-timeout", "120000"];
    assert_eq!(cluster.operator(&verify).await[0]["id"], second.as_str());
    cluster.operator(&["backup", "delete", &second, "--at", &at, "--yes"]).await;
    let data = place.path().join("backups/backup-data");
    assert_eq!(files(&data), Vec::<String>::new());

    // The snapshots are overdue by now, and the status reports it.
    let status = until_not_healthy(cluster).await;
    assert_eq!(status["status"], "degraded");
    let problem = &status["problems"][0];
    assert_eq!((&problem["code"], &problem["severity"]), (&"snapshots-overdue".into(), &"warning".into()));
    assert!(text(&problem["message"]).contains("is overdue by"), "{problem}");
    fs::remove_file(&snapshots).unwrap();
    fs::rename(&broken, &snapshots).unwrap();
    cluster.operator("snapshots create --request-timeout 120000").await;
    observe::rows(cluster, "status", |rows| rows[0]["status"] == "healthy").await;
    load.finish().await;
}

/// Waits until `status` reports overdue snapshots. It prints the status even though it exits with 1.
async fn until_not_healthy(cluster: &abide_test_cluster::Cluster) -> Value {
    eventually("only snapshots are overdue", async || {
        let output = cluster.tool(0, "status --json").await;
        let status: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
        let problems = &status["problems"];
        require(problems[0]["code"] == "snapshots-overdue" && problems[1].is_null(), &output)?;
        assert_eq!(output.code, Some(1), "{output:?}");
        Ok(status)
    })
    .await
}

fn files(folder: &std::path::Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).into_iter().flatten() {
        let path = entry.unwrap().path();
        if path.is_dir() { found.extend(files(&path)) } else { found.push(path.display().to_string()) }
    }
    found
}
