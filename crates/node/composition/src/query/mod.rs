//! SQL queries: the engine for the admin API and the node port, and the cluster data that it reads.

pub(crate) mod cluster_source;
pub(crate) mod engine;
pub(crate) mod limits;
