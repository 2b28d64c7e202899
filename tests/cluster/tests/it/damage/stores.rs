//! Damages a few bytes of a partition store while its node runs. The damage must cost at most what it hits.

use std::fs::File;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use abide_test_cluster::observe::{self, eventually, require};
use abide_test_cluster::{Cluster, Options, drill};
use http::Method;
use serde_json::json;
use tempfile::TempDir;

use super::files;

/// Short intervals of flushes and of checks. The log is trimmed as soon as possible.
const CONFIG: &str = "worker.storage.flush-interval = \"1s\"\nworker.min-trim-records = 1\n";

/// 400 kB that do not compress.
fn document() -> String {
    let word = |number: usize| {
        let mut hasher = DefaultHasher::new();
        number.hash(&mut hasher);
        format!("{:016x}", hasher.finish())
    };
    json!((0..25_000).map(word).collect::<String>()).to_string()
}

fn document_url(cluster: &Cluster, node: usize) -> String {
    format!("{}/api/v1/state/DrillCounter/large/document", cluster.admin(node))
}

/// A cluster with one partition, in which the counter `cart` is 1.
async fn start(nodes: usize, config: &str) -> Cluster {
    let options = Options::small().with_partitions(1).without_invariants();
    let mut cluster = Cluster::prepare(nodes, options.with_config(format!("{CONFIG}{config}")));
    cluster.start_nodes().await;
    drill::register(&cluster).await;
    assert_eq!(drill::add(&cluster, 0, "cart", 1).await, 1);
    cluster
}

/// Gives the counter `large` a document, and waits until the log no longer has it. Returns its file on `node`.
async fn store_document(cluster: &Cluster, node: usize) -> PathBuf {
    let url = document_url(cluster, 0);
    let mut number = 0;
    // Blob files are allowed shortly after the start.
    let blob = eventually("the document is in a blob file", async || {
        let set = cluster.api().request(Method::PUT, &url, &[], document()).await;
        require(set.is_ok_and(|answer| answer.status == 200), "not stored")?;
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        let blobs = files(&cluster.data(node).join("partitions"), |name| name.ends_with(".blob"));
        blobs.into_iter().max().ok_or_else(|| "no blob file".to_owned())
    });
    blob.await;
    let tail = cluster.operator("partitions list").await[0]["applied"].as_u64();
    eventually("the log is trimmed", async || {
        number += 1;
        drill::add(cluster, 0, "filler", number).await;
        let logs = cluster.operator("logs describe").await;
        require(tail < observe::trimmed_everywhere(&logs[0]), &logs)
    })
    .await;
    let blobs = files(&cluster.data(node).join("partitions"), |name| name.ends_with(".blob"));
    blobs.into_iter().max().unwrap()
}

fn damage(file: &Path) {
    let file = File::options().write(true).open(file).unwrap();
    file.write_all_at(b"8 bytes!", 50_000).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_damaged_last_copy_serves_its_intact_objects_and_is_salvaged() {
    let mut cluster = start(1, "").await;
    let blob = store_document(&cluster, 0).await;
    let refused = cluster.try_operator("--yes storage salvage 0").await;
    assert!(refused.unwrap_err().contains("no damage is known"));
    damage(&blob);
    let waiting = format!("{}/DrillCounter/large/add/send", cluster.ingress(0));
    let waiting = cluster.api().post_empty(&waiting).await.expect_success();
    let problem = observe::problem(&cluster, 0, "last-store-damaged").await;
    assert!(problem.to_string().contains("`abidectl storage salvage 0`"));
    assert_eq!(drill::add(&cluster, 0, "cart", 2).await, 2);

    cluster.kill_and_restart(0).await;
    observe::problem(&cluster, 0, "last-store-damaged").await;
    assert_eq!(drill::add(&cluster, 0, "cart", 3).await, 3);
    let planned = cluster.operator("storage salvage 0 --dry-run").await;
    assert!(blob.exists());
    let salvaged = cluster.operator("--yes storage salvage 0").await;
    let lost = json!([{
        "kind": "state",
        "name": "DrillCounter/large: document",
        "consequence": "the entry is deleted",
    }]);
    assert_eq!([&planned[0]["losses"], &salvaged[0]["losses"]], [&lost; 2]);

    observe::healthy(&cluster).await;
    let answer = cluster.attach(0, waiting["invocationId"].as_str().unwrap()).await;
    assert_eq!(answer.expect_success(), 1);
    cluster.kill_and_restart(0).await;
    assert_eq!(drill::add(&cluster, 0, "cart", 2).await, 2, "a repetition");
    assert_eq!(drill::add(&cluster, 0, "cart", 4).await, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_last_copy_that_cannot_start_keeps_its_files_and_is_salvaged() {
    let mut cluster = start(1, "").await;
    store_document(&cluster, 0).await;
    cluster.terminate(0).await;
    // The first block of the latest file has the position of the store, followed by rows of invocations.
    let tables = files(&cluster.data(0).join("partitions"), |name| name.ends_with(".sst"));
    let latest = tables.iter().max().unwrap();
    let file = File::options().write(true).open(latest).unwrap();
    file.write_all_at(b"8 bytes!", 64).unwrap();
    cluster.start_node(0);
    observe::problem(&cluster, 0, "last-store-damaged").await;
    assert!(latest.exists());

    let salvaged = cluster.operator("--yes storage salvage 0").await;
    assert_eq!(salvaged[0]["may_lose_more"], true);
    observe::healthy(&cluster).await;
    let stored = cluster.api().get(&document_url(&cluster, 0)).await;
    let is_named = salvaged[0]["losses"].to_string().contains("large: document");
    assert_eq!(stored.text() == document(), !is_named, "{salvaged:?}");
    assert_eq!(drill::add(&cluster, 0, "cart", 2).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_salvage_names_a_table_file_that_has_lost_its_end_and_keeps_the_old_files() {
    let mut cluster = start(1, "").await;
    store_document(&cluster, 0).await;
    cluster.terminate(0).await;
    let old = files(&cluster.data(0).join("partitions"), |name| name.ends_with(".sst") || name.ends_with(".blob"));
    let table = old.iter().filter(|path| path.extension().unwrap() == "sst").min().unwrap();
    // A later file has the position of the store.
    cluster.start_nodes().await;
    assert_eq!(drill::add(&cluster, 0, "other", 1).await, 1);
    cluster.terminate(0).await;
    let file = File::options().write(true).open(table).unwrap();
    file.set_len(file.metadata().unwrap().len() / 2).unwrap();
    cluster.start_node(0);
    observe::problem(&cluster, 0, "last-store-damaged").await;

    let salvaged = cluster.operator("--yes storage salvage 0").await;
    let first = &salvaged[0]["losses"][0];
    assert_eq!(first["kind"], "file");
    assert!(table.ends_with(first["name"].as_str().unwrap()), "{first}");
    observe::healthy(&cluster).await;
    let aside = files(&cluster.data(0), |name| name.contains("partitions.salvaged-"));
    assert!(old.iter().all(|path| aside[0].join(path.file_name().unwrap()).exists()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_replaces_a_damaged_store_only_if_the_log_continues_it() {
    let place = TempDir::new().unwrap();
    let config = format!(
        "worker.durability-mode = \"replica-set-only\"\nworker.snapshots.destination = \"file://{}\"",
        place.path().display()
    );
    let cluster = start(1, &config).await;
    let old = cluster.operator("snapshots create").await;
    assert_eq!(drill::add(&cluster, 0, "cart", 2).await, 2);
    damage(&store_document(&cluster, 0).await);
    observe::problem(&cluster, 0, "last-store-damaged").await;

    // The damaged files must not displace the old snapshot either.
    assert!(cluster.try_operator("snapshots create").await.is_err());
    let listed = cluster.operator("snapshots list").await;
    assert!(listed[0].to_string().contains(old[0]["id"].as_str().unwrap()), "{listed:?}");
    // A salvage begins with another attempt to rebuild the store.
    let planned = cluster.operator("storage salvage 0 --dry-run").await;
    assert_eq!(planned[0]["loss_count"], 1);
    assert_eq!(drill::add(&cluster, 0, "cart", 3).await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_that_nothing_reads_is_repaired_from_another_replica() {
    let mut cluster = start(3, "").await;
    let leader = cluster.leader_of(0).await.node;
    let victim = (leader + 1) % 3;
    damage(&store_document(&cluster, victim).await);
    observe::logged(&cluster, victim, "partition store rebuilt from another replica").await;
    observe::healthy(&cluster).await;

    // Only the repaired store is left.
    for node in 0..3 {
        cluster.terminate(node).await;
    }
    for node in (0..3).filter(|node| *node != victim) {
        std::fs::remove_dir_all(cluster.data(node).join("partitions")).unwrap();
    }
    cluster.start_nodes().await;
    assert_eq!(drill::add(&cluster, victim, "cart", 2).await, 2);
    let stored = cluster.api().get(&document_url(&cluster, victim)).await;
    assert!(stored.text() == document());
}
