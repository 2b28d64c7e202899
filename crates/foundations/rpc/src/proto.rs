//! Generated messages and gRPC services, one module per file in `proto/`.

#![allow(
    missing_docs,
    clippy::all,
    clippy::too_many_lines,
    reason = "generated code; the .proto files contain the documentation"
)]

include!(concat!(env!("OUT_DIR"), "/protos.rs"));

pub use abide::*;

impl cluster::NodeStatus {
    /// Identifies the program of a node, such as `0.2.0 (3f2a91bc)`. Some builds do not know their commit.
    pub fn version_and_commit(&self) -> String {
        match self.commit.as_str() {
            "" => self.version.clone(),
            commit => format!("{} ({commit})", self.version),
        }
    }
}

impl cluster::PartitionEntry {
    /// The nodes that run a replica: the voters, then the learners.
    pub fn holders(&self) -> impl Iterator<Item = &u32> {
        let learners = self.next.iter().filter(|node| !self.replicas.contains(node));
        self.replicas.iter().chain(learners)
    }
}

impl cluster::DiskStatus {
    /// The bytes that can be written before the disk is *nearly full*, with only twice the required space left.
    pub fn room(&self) -> Option<u64> {
        Some(self.free_bytes?.saturating_sub(self.free_bytes_min.saturating_mul(2)))
    }
}
