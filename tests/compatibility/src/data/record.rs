//! Archives the data of a release. Start at [`record`].

use std::fs;
use std::path::Path;
use std::process::Command;

use abide_test_cluster::observe::eventually;
use serde_json::json;

use super::{BACKUP, KILLED, SCRIPT, STOPPED};
use crate::nodes::Nodes;
use crate::release::{NOWHERE, Release};
use crate::script::{Request, Script};
use crate::shape::Shape;
use crate::work::Work;

/// Writes the archives that a release lacks. The clock must be in the past, so that the timers are due when a test opens
/// them.
pub async fn record(release: &Release) {
    for shape in Shape::ALL {
        let folder = shape.folder(release);
        if !folder.join(STOPPED).exists() {
            fs::create_dir_all(&folder).expect("create a folder");
            record_killed(release, shape).await;
            record_stopped(release, shape).await;
        }
    }
}

async fn record_killed(release: &Release, shape: Shape) {
    let mut nodes = Nodes::create(shape, release.programs()).await;
    let mut script = Work::start_for_archive(&nodes).await;
    if shape == Shape::Split {
        nodes.cluster.kill(1);
        fill_outbox(&nodes, &mut script).await;
    }
    (0..nodes.cluster.len()).for_each(|node| nodes.cluster.kill(node));
    archive(&nodes, &script, &shape.folder(release).join(KILLED), &["data"]);
}

async fn record_stopped(release: &Release, shape: Shape) {
    let mut nodes = Nodes::create(shape, release.programs()).await;
    let mut script = Work::start_for_archive(&nodes).await;
    let backups = nodes.cluster.folder().join("backups");
    fs::create_dir(&backups).expect("create a folder");
    let backup = format!("backup create --to file://{}", backups.display());
    nodes.programs.operate(&nodes.cluster, &backup).await;
    archive(&nodes, &script, &shape.folder(release).join(BACKUP), &["backups"]);

    snapshot_and_trim(&nodes, 1).await;
    if shape == Shape::Split {
        nodes.cluster.terminate(1).await;
        fill_outbox(&nodes, &mut script).await;
    }
    snapshot_and_trim(&nodes, 0).await;
    for node in (0..nodes.cluster.len()).rev() {
        if nodes.cluster.is_running(node) {
            nodes.cluster.terminate(node).await;
        }
    }
    archive(&nodes, &script, &shape.folder(release).join(STOPPED), &["data", "snapshots"]);
}

/// Sends messages to the partition of the stopped second node.
async fn fill_outbox(nodes: &Nodes, script: &mut Script) {
    let sender = key_in(nodes, 0).await;
    let receiver = key_in(nodes, 1).await;
    let tell = Request::new(format!("ingress POST /Account/{sender}/tell"));
    tell.body(&receiver).check(&nodes.cluster).await;
    let account = |handler| Request::new(format!("ingress POST /Account/{receiver}/{handler}"));
    script.requests.push(account("get").until("123"));
    script.requests.push(account("append").body("4").returns("1234"));
    // A test must not connect to the former port of the second node, which another program may use by then.
    let patch = json!([{ "op": "replace", "path": "/nodes/2/address", "value": NOWHERE }]);
    let patch = format!("metadata patch -k nodes --patch {patch}");
    nodes.programs.operate(&nodes.cluster, &patch).await;
}

async fn key_in(nodes: &Nodes, partition: u64) -> String {
    for key in ('a'..='z').map(String::from) {
        let locate = format!("partitions locate {key}");
        if nodes.programs.operate(&nodes.cluster, &locate).await[0]["partition"] == partition {
            return key;
        }
    }
    panic!("no key belongs to partition {partition}");
}

async fn snapshot_and_trim(nodes: &Nodes, partition: u64) {
    let Nodes { cluster, programs, .. } = nodes;
    programs.operate(cluster, &format!("snapshots create {partition}")).await;
    eventually("the log is trimmed", async || {
        programs.try_operate(cluster, &format!("logs trim {partition}")).await?;
        let logs = programs.try_operate(cluster, &format!("logs describe {partition}")).await?;
        let is_trimmed = logs[0]["trimmed"].as_u64() > Some(1);
        is_trimmed.then_some(()).ok_or_else(|| format!("the log is not trimmed: {logs:?}"))
    })
    .await;
}

fn archive(nodes: &Nodes, script: &Script, file: &Path, folders: &[&str]) {
    let root = nodes.cluster.folder();
    let text = serde_json::to_string_pretty(script).expect("a script is JSON");
    fs::write(root.join(SCRIPT), text).expect("write the script");
    let status = Command::new("tar")
        .args(["--create", "--gzip", "--sparse", "--sort=name", "--numeric-owner", "--owner=0", "--group=0"])
        // The text logs of RocksDB describe the machine.
        .args(["--exclude=LOG", "--exclude=LOG.old.*", "--exclude=*.sock", "--file"])
        .arg(file)
        .arg(SCRIPT)
        .args(folders)
        .current_dir(root)
        .status();
    assert!(status.expect("run tar").success(), "cannot write {}", file.display());
}
