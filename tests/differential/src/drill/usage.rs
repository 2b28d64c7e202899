//! The memory and the file descriptors of the nodes during a drill, which must level off.

use abide_test_cluster::Cluster;
use abide_test_cluster::usage::{Growth, descriptors, memory_mib};

/// For each sample, the highest usage of each resource among the nodes.
pub(super) struct Usage(Growth<2>);

impl Usage {
    pub(super) fn new() -> Self {
        Self(Growth::new([("MiB of memory", 64.0), ("descriptors", 32.0)]))
    }

    pub(super) fn sample(&mut self, cluster: &Cluster) {
        let processes = || (0..cluster.len()).filter_map(|node| cluster.id(node));
        let memory = processes().map(|process| memory_mib(process, "RssAnon")).max();
        let descriptors = processes().map(descriptors).max();
        self.0.add([memory.unwrap_or(0) as f64, descriptors.unwrap_or(0) as f64]);
    }

    /// Prints the usage, and describes each resource that still grows.
    pub(super) fn audit(&self) -> Vec<String> {
        self.0.audit().unwrap_or_else(|| {
            println!("the drill was too short to compare memory and descriptors");
            Vec::new()
        })
    }
}
