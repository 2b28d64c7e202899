//! Opens the data of a release with the current server, and finishes its work. Start at [`finish`].

use std::fs;
use std::process::Command;

use abide_test_cluster::observe;
use abide_types::Feature;
use serde_json::json;

use super::{BACKUP, KILLED, SCRIPT, STOPPED};
use crate::nodes::Nodes;
use crate::release::{Programs, Release};
use crate::script::{Request, Script};
use crate::services::Era;

/// Where the current server finds the work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// In the logs of nodes that were killed.
    Logs,
    /// In the partition stores of nodes that were stopped.
    Stores,
    /// In the same stores, after the upgrade is finalized.
    FinalizedStores,
    /// In snapshots. The partition stores are lost, and the logs are trimmed.
    Snapshots,
    /// In a backup, which is restored to a new cluster.
    Backup,
}

/// Finishes the recorded work. Panics if a result is wrong, or if a recorded step runs again.
pub async fn finish(release: &Release, source: Source) {
    println!("finishing the work of {} from {source:?}", release.commit);
    let mut nodes = Nodes::prepare(Programs::current(), Era::After, source == Source::Backup).await;
    let mut script = unpack(&nodes, release, source);
    match source {
        Source::Logs | Source::Stores => nodes.start().await,
        Source::FinalizedStores => {
            nodes.start().await;
            finalize(&nodes).await;
        }
        Source::Snapshots => {
            for node in 0..nodes.cluster.len() {
                let stores = nodes.cluster.data(node).join("partitions");
                fs::remove_dir_all(stores).expect("remove the partition stores");
            }
            nodes.start().await;
        }
        Source::Backup => restore(&mut nodes).await,
    }
    for request in &script.requests {
        request.check(&nodes.cluster).await;
    }
    let unfinished = "select target, status from sys_invocation where status <> 'completed'";
    Request::rows(unfinished, json!([])).check(&nodes.cluster).await;
    script.steps.sort();
    assert_eq!(nodes.services.steps(), script.steps, "the steps that ran");
}

fn unpack(nodes: &Nodes, release: &Release, source: Source) -> Script {
    let archive = release.file(match source {
        Source::Logs => KILLED,
        Source::Stores | Source::FinalizedStores | Source::Snapshots => STOPPED,
        Source::Backup => BACKUP,
    });
    let root = nodes.cluster.folder();
    let status = Command::new("tar")
        .args(["--extract", "--gzip", "--no-same-owner", "-m", "--file"])
        .arg(&archive)
        .current_dir(root)
        .status();
    assert!(status.expect("run tar").success(), "cannot read {}", archive.display());
    let script = fs::read(root.join(SCRIPT)).expect("read the script");
    serde_json::from_slice(&script).expect("a valid script")
}

async fn finalize(nodes: &Nodes) {
    observe::succeeds(&nodes.cluster, 0, "upgrade finalize --yes").await;
    let newest_version = Feature::ALL.iter().filter_map(|feature| feature.version()).max();
    observe::rows(&nodes.cluster, "config get", |rows| rows[0]["state_machine"] == json!(newest_version)).await;
}

async fn restore(nodes: &mut Nodes) {
    nodes.cluster.start_node(0);
    let address = nodes.cluster.node_address(0);
    observe::listening(&address).await;
    let restore = format!("backup restore --resume --from file://{}/backups", nodes.cluster.folder().display());
    nodes.programs.operate(&nodes.cluster, &restore).await;
    nodes.wait_until_active().await;
}
