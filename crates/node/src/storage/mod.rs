//! The node's data directory and the partition stores in it.

pub(crate) mod data_dir;
pub(crate) mod outdated;
pub(crate) mod partition_stores;
