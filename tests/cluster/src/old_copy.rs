//! A copy of a node's data folder, like a snapshot of its volume.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::cluster::Cluster;

/// The data of a node at one moment.
#[derive(Debug)]
pub struct OldCopy {
    node: usize,
    path: PathBuf,
}

impl OldCopy {
    /// Nodes record each other's progress once a second, so they recognize only a copy that is older. This leaves a
    /// margin for a busy machine.
    pub const RECOGNIZED_AFTER: Duration = Duration::from_secs(5);

    /// Copies the data while the node is paused.
    pub fn take(cluster: &Cluster, node: usize) -> OldCopy {
        let path = cluster.folder().join(format!("copy{node}"));
        cluster.pause(node);
        let mut copy = Command::new("cp");
        let copied = copy.arg("-a").arg(cluster.data(node)).arg(&path).status();
        cluster.resume(node);
        assert!(copied.expect("run cp").success(), "copy the node's data");
        OldCopy { node, path }
    }

    /// Kills the node and replaces its data with the copy.
    pub fn restore(self, cluster: &mut Cluster) {
        cluster.kill(self.node);
        cluster.wipe(self.node);
        fs::rename(self.path, cluster.data(self.node)).expect("restore the node's data");
    }
}
