//! Commands name damaged backups, work with the others, and give advice that works.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use abide_test_cluster::drill;
use abide_test_cluster::{Cluster, Options, beside_the_test};
use serde_json::Value;
use tempfile::TempDir;

use super::{next_backup, printed, status};

/// A folder, and its URL, which a shell needs in quotes.
pub(super) fn place() -> (TempDir, String) {
    let place = TempDir::with_prefix("Ada's backups").unwrap();
    let url = format!("file://{}", place.path().display());
    (place, url)
}

pub(super) async fn counting_cluster(config: String) -> Cluster {
    counting_cluster_with(Options::small().with_config(config)).await
}

async fn counting_cluster_with(options: Options) -> Cluster {
    let cluster = Cluster::start(1, options.with_partitions(1)).await;
    drill::register(&cluster).await;
    cluster
}

pub(super) async fn empty_cluster() -> Cluster {
    let mut options = Options::small();
    options.unprovisioned = true;
    let cluster = Cluster::start(1, options).await;
    status(&cluster, |text| text.contains("has not joined")).await;
    cluster
}

pub(super) async fn add(cluster: &Cluster) -> Value {
    let target = format!("{}/DrillCounter/c/add", cluster.ingress(0));
    cluster.api().post_empty(&target).await.expect_success()
}

/// Why a new invocation does not start.
async fn reason_of_a_send(cluster: &Cluster) -> Value {
    let sent = format!("{}/DrillCounter/other/add/send", cluster.ingress(0));
    let sent = cluster.api().post_empty(&sent).await.expect_success();
    let id = sent["invocationId"].as_str().unwrap();
    let why = format!("{}/api/v1/invocations/{id}/why", cluster.admin(0));
    cluster.api().get(&why).await.expect_success()["links"][0]["blocked_by"].take()
}

/// Increments the counter, and returns the id of a new backup.
pub(super) async fn back_up(cluster: &Cluster, url: &str) -> String {
    add(cluster).await;
    let created = cluster.operator(&["backup", "create", "--to", url]).await;
    created[0]["id"].as_str().unwrap().to_owned()
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect()
}

fn files(place: &TempDir) -> Vec<PathBuf> {
    entries(&entries(&place.path().join("backup-data"))[0].join("0/files"))
}

fn flip(file: &Path) {
    let content: Vec<u8> = fs::read(file).unwrap().iter().map(|byte| !byte).collect();
    fs::write(file, content).unwrap();
}

/// Runs the first command about backups in `text` in a shell. Returns whether it has succeeded, and its messages.
pub(super) async fn follow_advice(cluster: &Cluster, text: &str) -> (bool, String) {
    let command = text.split('`').find_map(|part| part.strip_prefix("abidectl backup ")).expect(text);
    let mut shell = tokio::process::Command::new("sh");
    shell.args(["-c", &format!("\"$0\" --address \"$1\" --yes backup {command}")]);
    shell.arg(beside_the_test("abidectl")).arg(cluster.node_address(0));
    let output = shell.output().await.unwrap();
    (output.status.success(), String::from_utf8(output.stderr).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_names_the_damaged_file_and_an_intact_backup() {
    let (place, url) = place();
    let mut old = counting_cluster(String::new()).await;
    let intact = back_up(&old, &url).await;
    let unreadable = back_up(&old, &url).await;
    let shared = files(&place);
    back_up(&old, &url).await;
    old.kill(0);
    fs::write(place.path().join(format!("backups/{unreadable}/manifest.json")), "{").unwrap();
    let file = files(&place).into_iter().find(|file| !shared.contains(file)).unwrap();
    let name = file.file_name().unwrap().to_str().unwrap();
    flip(&file);

    let new = empty_cluster().await;
    let restore = ["backup", "restore", "--from", &url, "--yes"];
    let paused = [&restore[..], &["--before", "now", "--paused"]].concat();
    let refused = new.tool(0, &paused).await;
    assert!(refused.code == Some(1) && refused.stderr.contains(name), "{refused:?}");
    let listed = new.operator(&["backup", "list", "--at", &url]).await;
    let problems: Vec<_> = listed.iter().map(|backup| backup["problem"].is_string()).collect();
    assert_eq!(problems, [false, true, true]);
    assert!(follow_advice(&new, &refused.stderr).await.0);
    let paused = status(&new, |text| text.contains("[cluster-paused]")).await;
    assert!(paused.contains("[backups-off]") && paused.contains("last backup "), "{paused}");
    assert_eq!(reason_of_a_send(&new).await, "cluster-paused");
    let (_, reminder) = follow_advice(&new, &paused).await;
    status(&new, |text| text.contains("is healthy")).await;
    assert_eq!(add(&new).await, 2);

    let hasty = empty_cluster().await;
    let unverified = [&restore[..], &["--no-verify", "--resume"]].concat();
    hasty.operator(&unverified).await;
    let failed = status(&hasty, |text| text.contains("[restore-failed]") && text.contains(name)).await;
    let (_, verified) = follow_advice(&hasty, &failed).await;
    assert!(verified.contains(&format!("use the intact backup {intact}")), "{verified}");
    flip(&file);
    hasty.operator("backup schedule --off").await;
    status(&hasty, |text| text.contains("is healthy") && !text.contains("[backups-off]")).await;
    assert_eq!(add(&hasty).await, 4);

    assert!(follow_advice(&new, &reminder).await.0);
    let damaged = status(&new, |text| text.contains("[backup-damaged]")).await;
    assert!(follow_advice(&new, &damaged).await.0);
    status(&new, |text| text.contains("is healthy") && !text.contains("[backups-off]")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_files_are_uploaded_again_and_the_schedule_replaces_a_damaged_backup() {
    let (place, url) = place();
    let cluster = counting_cluster(String::new()).await;
    back_up(&cluster, &url).await;
    back_up(&cluster, &url).await;
    status(&cluster, |text| text.contains("last backup ")).await;
    files(&place).iter().for_each(|file| flip(file));
    cluster.operator(&["backup", "schedule", "--every", "1d", "--keep", "1", "--to", &url]).await;
    let first = next_backup(&cluster, &Value::Null).await;
    let verify = ["backup", "verify", "--at", &url];
    cluster.operator(&verify).await;

    files(&place).iter().for_each(|file| fs::write(file, "short").unwrap());
    // Finds the damage, unless a check of the schedule was faster.
    cluster.tool(0, &verify).await;
    let is_new = |shown: &Value| shown["last_backup"].is_string() && shown["last_backup"] != first["last_backup"];
    let second = printed(&cluster, "backup schedule", is_new).await;
    assert_eq!(cluster.operator(&verify).await[0]["id"], second["last_backup"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_falls_back_on_an_older_snapshot_and_a_damaged_pointer_is_replaced() {
    let (place, url) = place();
    let config = format!(
        "worker.snapshots.destination = \"{url}\"\n\
         worker.snapshots.num-retained = 2\n\
         worker.trim-check-interval = \"100ms\""
    );
    let mut cluster = counting_cluster(config).await;
    add(&cluster).await;
    cluster.operator("snapshots create --trim-log").await;
    printed(&cluster, "logs describe", |row| row["trimmed"].as_u64() > Some(0)).await;
    add(&cluster).await;
    cluster.operator("snapshots create").await;
    cluster.terminate(0).await;
    let latest = entries(&place.path().join("0")).into_iter().max().unwrap();
    flip(&latest.join("metadata.json"));
    fs::remove_dir_all(cluster.data(0).join("partitions")).unwrap();
    cluster.start_node(0);
    cluster.wait_until_serving().await;
    assert_eq!(add(&cluster).await, 3);
    assert!(cluster.output(0).contains("restored from a snapshot"));

    cluster.terminate(0).await;
    flip(&place.path().join("0/latest.json"));
    let interval = ("ABIDE_WORKER__SNAPSHOTS__SNAPSHOT_INTERVAL".to_owned(), "1s".to_owned());
    cluster.set_environment(0, vec![interval]);
    cluster.start_node(0);
    printed(&cluster, "snapshots list", |row| row["snapshots"][0].is_object() && row["problem"].is_null()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_backup_contains_a_file_that_the_disk_of_the_leader_has_damaged() {
    let (_place, url) = place();
    let cluster = counting_cluster_with(Options::small().without_invariants()).await;
    // Fills several blocks, of which opening the store reads only the first.
    let random_key = |_| (0..50).map(|_| format!("{:x}", rand::random::<u64>())).collect();
    let keys: Vec<String> = (0..100).map(random_key).collect();
    for key in &keys {
        drill::add(&cluster, 0, key, 1).await;
    }
    let intact = back_up(&cluster, &url).await;
    let tables = entries(&cluster.data(0).join("partitions")).into_iter();
    let tables = tables.filter(|path| path.extension().is_some_and(|extension| extension == "sst"));
    let table = tables.max_by_key(|path| path.metadata().unwrap().len()).unwrap();
    let file = fs::File::options().write(true).open(table).unwrap();
    file.write_all_at(b"damage", file.metadata().unwrap().len() / 2).unwrap();

    // The leader's own reads can find the damage too. A backup that follows their repair succeeds.
    let created = cluster.try_operator(&["backup", "create", "--to", &url]).await;
    let latest = cluster.operator(&["backup", "verify", "--at", &url]).await;
    let names_the_damage = |text: &str| text.contains("check its disk") && text.contains(".sst");
    match created {
        Err(failed) => {
            assert_eq!(latest[0]["id"], intact);
            assert!(names_the_damage(&failed), "{failed}");
        }
        Ok(created) => {
            assert_eq!(latest[0]["id"], created[0]["id"]);
            let output = cluster.output(0);
            let (before, _) = output.rsplit_once("partition backed up").unwrap();
            assert!(before.contains("rebuilding the partition store"), "{output}");
            if let Some((failed_try, _)) = before.split_once("backup failed, retrying") {
                assert!(names_the_damage(failed_try), "{output}");
            }
        }
    }

    let mut restored = empty_cluster().await;
    restored.operator(&["backup", "restore", "--from", &url, "--resume", "--yes"]).await;
    restored.wait_until_serving().await;
    for key in &keys {
        assert_eq!(drill::add(&restored, 0, key, 2).await, 2);
    }
}
