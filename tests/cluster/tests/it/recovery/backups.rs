//! The plan knows the backups that exist, and a recovery costs none of them.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use abide_test_cluster::{ToolOutput, drill, observe};
use tempfile::TempDir;

use super::disks::Disks;

async fn listed(disks: &Disks, url: &str) -> BTreeSet<String> {
    let backups = disks.cluster.operator(&["backup", "list", "--at", url]).await;
    backups.iter().map(|backup| backup["id"].as_str().unwrap().to_owned()).collect()
}

/// Waits until the schedule has created a further backup and deleted it again. Returns the backups that remain.
async fn wait_for_rotation(disks: &Disks, url: &str) -> BTreeSet<String> {
    let before = listed(disks, url).await;
    let mut created = BTreeSet::new();
    observe::eventually("the schedule deletes a new backup", async || {
        let now = listed(disks, url).await;
        created.extend(&now - &before);
        observe::require(!created.is_subset(&now), &now).map(|()| now)
    })
    .await
}

async fn schedule(disks: &Disks, folder: &TempDir) -> String {
    let url = format!("file://{}", folder.path().display());
    disks.cluster.operator(&["backup", "schedule", "--every", "2s", "--keep", "2", "--to", &url]).await;
    url
}

/// Carries out the restore that a plan has recommended.
async fn restore_as_advised(disks: &mut Disks, plan: &ToolOutput) {
    let advised = plan.stderr.lines().find_map(|line| line.trim().strip_prefix("abidectl "));
    let advised = advised.unwrap_or_else(|| panic!("{plan:?}"));
    disks.wipe(&[0, 1, 2]);
    disks.cluster.set_environment(0, vec![("ABIDE_AUTO_PROVISION".to_owned(), "false".to_owned())]);
    disks.start_nodes(&[0, 1, 2]);
    observe::listening(&disks.cluster.node_address(0)).await;
    let restored = disks.cluster.operator_types(0, advised, "y").await;
    assert!(restored.is_success(), "{restored:?}");
    disks.cluster.wait_until_serving().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_keeps_the_backups_that_are_ahead_of_an_emptied_partition() {
    let mut disks = Disks::start(3, "").await;
    observe::until("the log is trimmed", async || {
        disks.call(1).await;
        observe::trimmed_everywhere(&disks.cluster.operator("logs describe").await[0]) > Some(1)
    })
    .await;
    let folder = TempDir::new().unwrap();
    let url = schedule(&disks, &folder).await;
    wait_for_rotation(&disks, &url).await;
    for node in 0..3 {
        disks.cluster.kill(node);
        fs::remove_dir_all(disks.cluster.data(node).join("partitions")).unwrap();
    }
    disks.start_nodes(&[0, 1, 2]);
    observe::problem(&disks.cluster, 0, "partitions-without-store").await;
    let before = listed(&disks, &url).await;

    let recovered = disks.recover(&[]).await;
    assert!(recovered.stderr.contains("Recommended: restore the backup"), "{recovered:?}");
    assert_eq!(drill::count(&disks.cluster, 0, "counter").await, 0);
    let after = wait_for_rotation(&disks, &url).await;
    assert!(after.is_superset(&before), "{before:?} {after:?}");

    restore_as_advised(&mut disks, &recovered).await;
    disks.call(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_survivor_that_was_down_finds_the_later_backups() {
    for knows_destination in [true, false] {
        let mut disks = Disks::start(3, "").await;
        let folder = TempDir::new().unwrap();
        disks.entry = 0;
        if !knows_destination {
            disks.cluster.kill(2);
        }
        let url = schedule(&disks, &folder).await;
        if knows_destination {
            wait_for_rotation(&disks, &url).await;
            disks.cluster.kill(2);
        }
        disks.call(5).await;
        wait_for_rotation(&disks, &url).await;
        disks.wipe(&[0, 1]);
        disks.start_nodes(&[0, 1, 2]);
        for node in 0..3 {
            observe::listening(&disks.cluster.node_address(node)).await;
        }
        let latest = listed(&disks, &url).await.pop_last().unwrap();

        let mut command = vec!["recover"];
        if !knows_destination {
            let plan = disks.cluster.tool(2, "recover --dry-run").await;
            assert!(plan.stdout.contains("add `--backups URL`"), "{plan:?}");
            command.extend(["--backups", &url]);
        }
        // The first question is about the metadata, and the second one gets no answer.
        let declined = disks.cluster.operator_types_under_supervision(2, &command, "node3").await;
        let (first, second) = declined.stderr.split_once(" to confirm: ").unwrap();
        assert!(first.contains(&format!("The latest backup is {latest},")), "{first}");
        assert!(first.contains("Partition 0: 1 replica on running nodes (node3)"), "{first}");
        assert!(second.contains("Recommended: restore the backup") && !declined.is_success(), "{second}");
        restore_as_advised(&mut disks, &declined).await;
        disks.call(1).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_keeps_the_backups_of_calls_that_old_directories_undo() {
    let mut disks = Disks::start(3, "").await;
    let folder = TempDir::new().unwrap();
    let url = schedule(&disks, &folder).await;
    wait_for_rotation(&disks, &url).await;
    (0..3).for_each(|node| disks.cluster.pause(node));
    let copied = Command::new("cp").args(["-a", "data", "copy"]).current_dir(disks.cluster.folder()).status();
    assert!(copied.unwrap().success());
    (0..3).for_each(|node| disks.cluster.resume(node));
    disks.call(5).await;
    wait_for_rotation(&disks, &url).await;

    disks.wipe(&[0, 1, 2]);
    let later: BTreeSet<String> = fs::read_dir(folder.path().join("backups"))
        .unwrap()
        .map(|entry| entry.unwrap())
        .filter(|entry| entry.path().join("manifest.json").exists())
        .map(|entry| entry.file_name().into_string().unwrap())
        .collect();
    let data = disks.cluster.folder().join("data");
    fs::remove_dir_all(&data).unwrap();
    fs::rename(disks.cluster.folder().join("copy"), data).unwrap();
    disks.start_nodes(&[0, 1, 2]);
    disks.cluster.wait_until_serving().await;
    // The log passes the positions of those backups.
    disks.calls = 5;
    disks.call(20).await;
    let kept = wait_for_rotation(&disks, &url).await;
    assert!(kept.contains(later.last().unwrap()), "{later:?} {kept:?}");
}
