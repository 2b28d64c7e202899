//! Opens the data of a release with the current server, and finishes its work. Start at [`finish`].

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use abide_test_cluster::{Cluster, observe};
use abide_types::Feature;
use serde_json::json;

use super::{BACKUP, KILLED, SCRIPT, STOPPED};
use crate::nodes::Nodes;
use crate::release::{Programs, Release};
use crate::script::{Request, Script};
use crate::services::Era;
use crate::shape::Shape;

/// The time from the first start to the first kill.
const FIRST_KILL_AFTER: Duration = Duration::from_millis(20);
/// Each further start lives this much longer.
const KILL_GROWTH: f64 = 1.6;

/// Where the current server finds the work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// In the logs of nodes that were killed.
    Logs,
    /// In the partition stores of nodes that were stopped.
    Stores,
    /// In snapshots. The partition stores are lost, and the logs are trimmed.
    Snapshots,
    /// In a backup, which is restored to a new cluster.
    Backup,
}

/// What happens to the cluster before the test finishes the work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Course {
    /// The nodes start once.
    Plain,
    /// An operator finalizes the upgrade.
    Finalized,
    /// The nodes are killed again and again, each time later, until they have completed a start.
    Killed,
}

/// Finishes the recorded work. Panics if a result is wrong, or if a recorded step runs again.
pub async fn finish(release: &Release, shape: Shape, source: Source, course: Course) {
    println!("finishing the work of {} on {shape:?} from {source:?}, {course:?}", release.commit);
    let mut nodes = Nodes::prepare(shape, Programs::current(), Era::After, source == Source::Backup).await;
    let mut script = unpack(&nodes, &shape.folder(release), source);
    // The backup of a split cluster is restored on fewer nodes than it had.
    let running = if source == Source::Backup && shape == Shape::Split { 0..1 } else { 0..nodes.cluster.len() };
    match source {
        Source::Logs | Source::Stores => {}
        Source::Snapshots => remove_stores(&nodes),
        Source::Backup => restore(&mut nodes, running.clone()).await,
    }
    if course == Course::Killed {
        kill_during_starts(&mut nodes.cluster, running.clone()).await;
    }
    nodes.start(running).await;
    match course {
        Course::Plain | Course::Killed => {}
        Course::Finalized => finalize(&nodes).await,
    }
    for request in &script.requests {
        request.check(&nodes.cluster).await;
    }
    let unfinished = "select target, status from sys_invocation where status <> 'completed'";
    Request::rows(unfinished, json!([])).check(&nodes.cluster).await;
    script.steps.sort();
    let mut steps = nodes.services.steps();
    if course == Course::Killed {
        // A step runs again if its node is killed before the result is stored.
        script.steps.dedup();
        steps.dedup();
    }
    assert_eq!(steps, script.steps, "the steps that ran");
}

fn remove_stores(nodes: &Nodes) {
    for node in 0..nodes.cluster.len() {
        fs::remove_dir_all(nodes.cluster.data(node).join("partitions")).expect("remove the partition stores");
    }
}

/// Reaches each phase of a start, whatever the speed of the machine. Leaves the nodes stopped.
async fn kill_during_starts(cluster: &mut Cluster, nodes: Range<usize>) {
    let count_starts = |cluster: &Cluster, node| cluster.output(node).matches("node started").count();
    nodes.clone().for_each(|node| cluster.kill(node));
    let before: Vec<usize> = nodes.clone().map(|node| count_starts(cluster, node)).collect();
    let mut lifetime = FIRST_KILL_AFTER;
    while nodes.clone().any(|node| count_starts(cluster, node) == before[node]) {
        nodes.clone().for_each(|node| cluster.start_node(node));
        tokio::time::sleep(lifetime).await;
        for node in nodes.clone() {
            assert!(cluster.is_running(node), "node {node} has exited by itself");
            cluster.kill(node);
        }
        lifetime = lifetime.mul_f64(KILL_GROWTH);
    }
}

fn unpack(nodes: &Nodes, folder: &Path, source: Source) -> Script {
    let archive = folder.join(match source {
        Source::Logs => KILLED,
        Source::Stores | Source::Snapshots => STOPPED,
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
    observe::rows(&nodes.cluster, "config get", |rows| rows[0]["state_machine"] == Feature::LATEST).await;
}

async fn restore(nodes: &mut Nodes, running: Range<usize>) {
    running.for_each(|node| nodes.cluster.start_node(node));
    let address = nodes.cluster.node_address(0);
    observe::listening(&address).await;
    let restore = format!("backup restore --resume --from file://{}/backups", nodes.cluster.folder().display());
    nodes.programs.operate(&nodes.cluster, &restore).await;
}
