//! The plan knows the backups that exist, and a recovery costs none of them.

use std::collections::BTreeSet;
use std::fs;

use abide_test_cluster::{ToolOutput, drill, observe};
use tempfile::TempDir;

use super::disks::Disks;

async fn listed(disks: &Disks, url: &str) -> BTreeSet<String> {
    let backups = disks.cluster.operate_until_done(&["backup", "list", "--at", url]).await;
    backups.iter().map(|backup| backup["id"].as_str().unwrap().to_owned()).collect()
}

/// Waits until the schedule has replaced all its backups, and returns the new ones.
async fn wait_for_rotation(disks: &Disks, url: &str, kept: &BTreeSet<String>) -> BTreeSet<String> {
    observe::until("a backup", async || !listed(disks, url).await.is_subset(kept)).await;
    let old = &listed(disks, url).await - kept;
    observe::until("newer backups", async || listed(disks, url).await.is_disjoint(&old)).await;
    listed(disks, url).await
}

async fn schedule(disks: &Disks, folder: &TempDir) -> String {
    let url = format!("file://{}", folder.path().display());
    disks.cluster.operate_until_done(&["backup", "schedule", "--every", "2s", "--keep", "2", "--to", &url]).await;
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
    wait_for_rotation(&disks, &url, &BTreeSet::new()).await;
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
    let after = wait_for_rotation(&disks, &url, &before).await;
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
            wait_for_rotation(&disks, &url, &BTreeSet::new()).await;
            disks.cluster.kill(2);
        }
        disks.call(5).await;
        for _ in 0..2 {
            wait_for_rotation(&disks, &url, &BTreeSet::new()).await;
        }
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
