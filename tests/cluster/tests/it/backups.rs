//! The cluster creates backups by itself, through failures of nodes and of the store.

mod damage;
mod forks;
mod headers;
mod mistakes;
mod outage;
mod staging;
mod undeletable;

use std::fs;
use std::time::{Duration, Instant};

use abide_test_cluster::observe::{require, within};
use abide_test_cluster::{Cluster, CommandLine, Options};
use serde_json::Value;
use tempfile::TempDir;

const WITHIN: Duration = Duration::from_secs(180);

/// Waits until the only object that a command prints has a property, and returns it.
async fn printed(cluster: &Cluster, arguments: impl CommandLine, is_wanted: impl Fn(&Value) -> bool) -> Value {
    within(WITHIN, &format!("{arguments:?}"), async || {
        let lines = cluster.try_operator(arguments).await?;
        let found = lines.iter().find(|line| is_wanted(line));
        found.cloned().ok_or_else(|| format!("{lines:?}"))
    })
    .await
}

/// Waits until the output of `status` has a property, and returns it.
async fn status(cluster: &Cluster, is_wanted: impl Fn(&str) -> bool) -> String {
    within(WITHIN, "the status", async || {
        let output = cluster.tool(0, "status").await;
        let output = output.stdout + &output.stderr;
        require(is_wanted(&output), &output).map(|()| output)
    })
    .await
}

/// Waits for a successful run with another backup than that in `schedule`.
async fn next_backup(cluster: &Cluster, schedule: &Value) -> Value {
    let is_new = |shown: &Value| shown["last_backup"] != schedule["last_backup"] && shown["failure"].is_null();
    printed(cluster, "backup schedule", is_new).await
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduled_backups_survive_their_node_and_their_store() {
    let place = TempDir::new().unwrap();
    let url = format!("file://{}", place.path().display());
    let mut cluster = Cluster::start(3, Options::small()).await;
    let manual = cluster.operator(&["backup", "create", "--to", &url]).await;
    let set = ["backup", "schedule", "--every", "1s", "--keep", "2", "--to", &url];
    let mut schedule = cluster.operator(&set).await.remove(0);
    for _ in 0..3 {
        schedule = next_backup(&cluster, &schedule).await;
    }

    // Kills the node in the middle of a run, if the marker is not faster.
    let leader = cluster.metadata_leader().await;
    let deadline = Instant::now() + WITHIN;
    let marks = place.path().join("backup-marks");
    while fs::read_dir(&marks).map_or(0, Iterator::count) == 0 {
        assert!(Instant::now() < deadline, "no backup has begun");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    cluster.kill(leader);
    schedule = next_backup(&cluster, &schedule).await;
    next_backup(&cluster, &schedule).await;

    // A file in place of the folder for markers makes each run fail.
    let moved = place.path().join("moved");
    while fs::write(&marks, []).is_err() {
        let _ = fs::remove_dir_all(&moved);
        fs::rename(&marks, &moved).unwrap();
    }
    let failed = printed(&cluster, "backup schedule", |shown| shown["failure"].is_string()).await;
    let status = cluster.tool((leader + 1) % 3, &["status"]).await;
    assert!(status.stdout.contains("[backup-failed]"), "{status:?}");
    cluster.operator("backup schedule --off").await;
    let last = failed["last_backup"].as_str().unwrap();
    cluster.operator(&["backup", "verify", last, "--at", &url]).await;
    let listed = cluster.operator(&["backup", "list", "--at", &url]).await;
    assert_eq!(listed[0]["id"], manual[0]["id"]);
    // The failure can fall between a backup and the deletion of the oldest.
    assert!((3..=4).contains(&listed.len()), "{listed:?}");
}
