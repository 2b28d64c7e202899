//! Ordinary commands neither delete backups by surprise nor restore the backup of a test.

use abide_test_cluster::Cluster;
use abide_test_cluster::observe::{problem, until};
use serde_json::Value;

use super::damage::{add, back_up, counting_cluster, empty_cluster, follow_advice, place};
use super::{printed, status};

/// Changes the schedule, and returns it with the number of backups that the change deletes.
async fn schedule(cluster: &Cluster, url: &str, options: &str) -> Value {
    let command = ["backup", "schedule", "--to", url].into_iter();
    let command: Vec<_> = command.chain(options.split(' ')).collect();
    cluster.operator(&command).await.remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_omitted_keep_stays_and_a_lower_one_reports_what_it_deletes() {
    let (_place, url) = place();
    let cluster = counting_cluster(String::new()).await;
    assert_eq!(schedule(&cluster, &url, "--every 1h").await["keep"], 48);
    schedule(&cluster, &url, "--every 1s --keep 500").await;
    let list = ["backup", "list", "--at", &url];
    let has_three = async || cluster.operator(&list).await.len() >= 3;
    until("three backups exist", has_three).await;

    let changed = schedule(&cluster, &url, "--every 1h").await;
    assert_eq!(changed["keep"], 500);
    assert_eq!(changed["surplus_backups"], 0);
    cluster.operator("backup schedule --off").await;
    assert_eq!(schedule(&cluster, &url, "--every 1h").await["keep"], 500);

    let lowered = schedule(&cluster, &url, "--every 1h --keep 1").await;
    let existing = &lowered["existing_backups"];
    let surplus = &lowered["surplus_backups"];
    assert!(existing.as_u64() >= Some(3), "{lowered}");
    assert_eq!(surplus.as_u64(), existing.as_u64().map(|count| count - 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_does_not_take_the_backup_of_a_test_in_silence() {
    let (_place, url) = place();
    let restore = ["backup", "restore", "--from", &url, "--resume", "--yes"];
    let mut live = counting_cluster(String::new()).await;
    back_up(&live, &url).await;
    let mut test = empty_cluster().await;
    let restored = test.tool(0, &restore).await;
    test.wait_until_serving().await;
    let wanted = back_up(&live, &url).await;
    assert!(follow_advice(&test, &restored.stderr).await.0);
    printed(&test, "backup schedule", |shown| shown["last_backup"].is_string()).await;
    live.kill(0);
    test.kill(0);

    let mut new = empty_cluster().await;
    let refused = new.tool(0, &restore).await;
    assert!(refused.code == Some(1) && refused.stderr.contains(&wanted), "{refused:?}");
    status(&new, |text| text.contains("has not joined")).await;
    let chosen = new.tool(0, &[&restore[..], &[&wanted]].concat()).await;
    assert_eq!(chosen.code, Some(0), "{chosen:?}");
    new.wait_until_serving().await;
    assert_eq!(add(&new).await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_does_not_choose_between_two_clusters_at_one_destination() {
    let (_place, url) = place();
    let wanted = back_up(&counting_cluster(String::new()).await, &url).await;
    let other = back_up(&counting_cluster(String::new()).await, &url).await;

    let new = empty_cluster().await;
    let restore = ["backup", "restore", "--from", &url, "--resume", "--yes"];
    let refused = new.tool(0, &restore).await;
    assert_eq!(refused.code, Some(1), "{refused:?}");
    assert!(refused.stderr.contains(&wanted) && refused.stderr.contains(&other), "{refused:?}");
    let chosen = new.tool(0, &[&restore[..], &[&wanted]].concat()).await;
    assert_eq!(chosen.code, Some(0), "{chosen:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_does_not_wait_for_a_restored_backup_that_was_deleted() {
    let (place, url) = place();
    back_up(&counting_cluster(String::new()).await, &url).await;
    let mut cluster = empty_cluster().await;
    cluster.operator(&["backup", "restore", "--from", &url, "--resume", "--yes"]).await;
    cluster.wait_until_serving().await;
    add(&cluster).await;
    drop(place);
    cluster.kill(0);
    std::fs::remove_dir_all(cluster.data(0).join("partitions")).unwrap();
    cluster.start_node(0);
    abide_test_cluster::observe::listening(&cluster.node_address(0)).await;
    let recovered = cluster.recover(0, &[], async |_| ()).await;
    assert!(recovered.is_success() && recovered.stderr.contains("cannot be read"), "{recovered:?}");
    cluster.kill_and_restart(0).await;
    cluster.wait_until_serving().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_names_the_way_out_of_an_empty_cluster_and_returns_when_the_next_command_works() {
    let (_place, url) = place();
    let restore = ["backup", "restore", "--from", &url, "--paused", "--yes"];
    let existing = counting_cluster(String::new()).await;
    back_up(&existing, &url).await;
    let refused = existing.tool(0, &restore).await;
    assert!(refused.code == Some(1) && refused.stderr.contains("`auto-provision = false`"), "{refused:?}");

    for command in [&restore[..], &["provision", "--yes"]].repeat(3) {
        let new = empty_cluster().await;
        let created = new.tool(0, &command.to_vec()).await;
        assert!(created.is_success(), "{created:?}");
        new.api().get(&format!("{}/deployments", new.admin(0))).await.expect_success();
        new.operator("backup resume").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_needs_a_choice_and_names_the_services_before_it_calls_them() {
    let (_place, url) = place();
    let old = counting_cluster(String::new()).await;
    back_up(&old, &url).await;
    let deployments = old.api().get(&format!("{}/deployments", old.admin(0))).await.expect_success();
    let address = deployments["deployments"][0]["uri"].as_str().unwrap();
    let names_service = |text: &str| text.contains(address) && text.contains("DrillCounter");

    let new = empty_cluster().await;
    let restore = ["backup", "restore", "--from", &url, "--yes"];
    for command in [&restore[..], &["provision", "--from-backup", &url, "--yes"]] {
        let refused = new.tool(0, &command.to_vec()).await;
        assert!(refused.code == Some(2) && refused.stderr.contains("`--paused` or `--resume`"), "{refused:?}");
    }
    let declined = new.operator_types(0, &["backup", "restore", "--from", &url, "--resume"], "no").await;
    assert!(!declined.is_success() && names_service(&declined.stderr), "{declined:?}");
    status(&new, |text| text.contains("has not joined")).await;

    new.operator(&[&restore[..], &["--paused"]].concat()).await;
    let planned = new.tool(0, "backup resume --dry-run").await;
    assert!(names_service(&planned.stdout), "{planned:?}");
    let resumed = new.tool(0, "backup resume --yes").await;
    assert!(resumed.stdout.contains("resumed the cluster") && names_service(&resumed.stderr), "{resumed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cluster_is_not_healthy_until_it_has_the_schedule_of_its_original_again() {
    let (_scheduled_place, scheduled) = place();
    let (_manual_place, manual) = place();
    let mut old = counting_cluster(String::new()).await;
    schedule(&old, &scheduled, "--every 90m --keep 7").await;
    printed(&old, "backup schedule", |shown| shown["last_backup"].is_string()).await;
    back_up(&old, &manual).await;
    old.kill(0);

    let mut new = empty_cluster().await;
    let restored = new.tool(0, &["backup", "restore", "--from", &manual, "--resume", "--yes"]).await;
    new.wait_until_serving().await;
    assert_eq!(problem(&new, 0, "backups-off").await["severity"], "warning");
    assert!(follow_advice(&new, &restored.stderr).await.0);
    let shown = printed(&new, "backup schedule", |shown| shown["last_backup"].is_string()).await;
    assert_eq!(shown["to"], scheduled);
    assert_eq!(shown["every_ms"], 90 * 60 * 1000);
    assert_eq!(shown["keep"], 7);
    status(&new, |text| !text.contains("[backups-off]")).await;
}
