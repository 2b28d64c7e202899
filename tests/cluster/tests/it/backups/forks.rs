//! A copy of a cluster writes to the destinations of its original.

use std::fs;
use std::process::Command;
use std::time::Duration;

use abide_test_cluster::observe::{self, eventually, require, until};
use abide_test_cluster::{Cluster, Options};

use super::damage::{add, back_up, counting_cluster, empty_cluster, follow_advice, place};
use super::{next_backup, printed};

/// Copies the directory of a single node to a stopped node that accepts its other addresses. The original runs again
/// afterwards.
async fn copy_of(original: &mut Cluster, config: &str) -> Cluster {
    original.terminate(0).await;
    let config = format!("{config}accept-new-address = true\n");
    let copy = Cluster::prepare(1, Options::small().with_partitions(1).with_config(config));
    fs::create_dir_all(copy.data(0).parent().unwrap()).unwrap();
    assert!(Command::new("cp").arg("-a").arg(original.data(0)).arg(copy.data(0)).status().unwrap().success());
    original.start_nodes().await;
    copy
}

async fn ids(cluster: &Cluster, url: &str, is_forked: bool) -> Vec<String> {
    let listed = cluster.operator(&["backup", "list", "--at", url]).await;
    let selected = listed.iter().filter(|backup| backup["forked"] == is_forked);
    selected.map(|backup| backup["id"].as_str().unwrap().to_owned()).collect()
}

/// A time that is later than all backups so far, and not later than the next one.
async fn next_second() -> String {
    tokio::time::sleep(Duration::from_secs(1)).await;
    let date = Command::new("date").args(["-u", "+%Y-%m-%dT%H:%M:%SZ"]).output().unwrap();
    String::from_utf8(date.stdout).unwrap().trim().to_owned()
}

/// Returns the refusal of a restore without an ID.
async fn refusal(new: &Cluster, url: &str, options: &[&str]) -> String {
    let refused = new.tool(0, &[&["backup", "restore", "--from", url, "--resume", "--yes"], options].concat()).await;
    assert!(refused.code == Some(1) && refused.stderr.contains("the history has forked"), "{refused:?}");
    refused.stderr
}

#[tokio::test(flavor = "multi_thread")]
async fn both_sides_report_a_fork_until_the_operator_follows_the_advice() {
    let (_place, url) = place();
    let mut original = counting_cluster(String::new()).await;
    add(&original).await;
    original.operator(&["backup", "schedule", "--every", "2s", "--keep", "2", "--to", &url]).await;
    printed(&original, "backup schedule", |shown| shown["last_backup"].is_string()).await;
    // A copy from the middle of a run waits for half a minute before its first one.
    original.operator(&["backup", "schedule", "--every", "1h", "--to", &url]).await;
    let mut copy = copy_of(&mut original, "").await;
    copy.start_nodes().await;
    for cluster in [&original, &copy] {
        add(cluster).await;
        cluster.operator(&["backup", "schedule", "--every", "2s", "--to", &url]).await;
    }
    add(&copy).await;

    let of_original = observe::problem(&original, 0, "backups-forked").await;
    let cause = format!("{} is a copy of this one", copy.node_address(0));
    assert!(of_original["message"].as_str().unwrap().ends_with(&cause), "{of_original}");
    let of_copy = observe::problem(&copy, 0, "backups-forked").await;
    assert!(of_copy["message"].as_str().unwrap().contains("this cluster is a copy of"), "{of_copy}");
    assert!(follow_advice(&copy, of_copy["advice"].as_str().unwrap()).await.0);
    observe::healthy(&copy).await;

    // The fork outlasts the backups that the original had when the copy stopped.
    let mut schedule = original.operator("backup schedule").await.remove(0);
    for _ in 0..3 {
        schedule = next_backup(&original, &schedule).await;
    }
    let mut new = empty_cluster().await;
    let refused = refusal(&new, &url, &[]).await;
    assert!(refused.contains(ids(&original, &url, true).await.last().unwrap()), "{refused}");

    eventually("the advice has removed the fork", async || {
        let status = observe::status(&original, 0).await?;
        let problems = status["problems"].as_array().unwrap();
        let Some(problem) = problems.iter().find(|problem| problem["code"] == "backups-forked") else {
            return Ok(());
        };
        Err(follow_advice(&original, problem["advice"].as_str().unwrap()).await.1)
    })
    .await;
    until("the shared backups are deleted", async || ids(&original, &url, false).await.len() == 2).await;
    assert_eq!(ids(&original, &url, true).await, [""; 0]);
    original.kill(0);
    new.operator(&["backup", "restore", "--from", &url, "--resume", "--yes"]).await;
    new.wait_until_serving().await;
    assert_eq!(add(&new).await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_needs_an_id_from_the_first_backup_after_a_copy() {
    let (_place, url) = place();
    let mut original = counting_cluster(String::new()).await;
    let shared = back_up(&original, &url).await;
    let mut copy = copy_of(&mut original, "").await;
    let before_fork = next_second().await;
    copy.start_nodes().await;
    let of_copy = back_up(&copy, &url).await;
    let between = next_second().await;
    let of_original = back_up(&original, &url).await;
    let last = back_up(&copy, &url).await;

    let new = empty_cluster().await;
    let refused = refusal(&new, &url, &[]).await;
    assert!(refused.contains(&last) && refused.contains(&of_original), "{refused}");
    let refused = refusal(&new, &url, &["--before", &between]).await;
    assert!(refused.contains(&of_copy) && refused.contains(&of_original), "{refused}");
    let restored =
        new.operator(&["backup", "restore", "--from", &url, "--before", &before_fork, "--resume", "--yes"]).await;
    assert_eq!(restored[0]["backup"], shared);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_does_not_replace_the_later_snapshots_of_its_original() {
    let (place, url) = place();
    let config = format!("worker.snapshots.destination = \"{url}\"\n");
    let mut original = counting_cluster(config.clone()).await;
    let mut copy = copy_of(&mut original, &config).await;
    add(&original).await;
    original.operator("snapshots create").await;
    original.kill(0);
    let pointer = place.path().join("0/latest.json");
    let published = fs::read(&pointer).unwrap();

    copy.start_nodes().await;
    add(&copy).await;
    eventually("the copy is refused", async || {
        let said = copy.tool(0, "snapshots create").await;
        require(!said.is_success() && format!("{said:?}").contains("of which this one may be a copy"), said)
    })
    .await;
    assert_eq!(fs::read(&pointer).unwrap(), published);
}
