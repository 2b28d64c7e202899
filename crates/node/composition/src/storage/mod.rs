//! The node's data directory and the databases in it.

pub(crate) mod address;
pub(crate) mod compaction_thread;
pub(crate) mod data_dir;
pub(crate) mod node_name;
pub(crate) mod outdated;
pub(crate) mod partition_stores;
pub(crate) mod spare_copies;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod syncs;
