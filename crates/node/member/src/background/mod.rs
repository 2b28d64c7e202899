//! Tasks that run as long as the node: they follow the metadata and report to other nodes.

pub(crate) mod history;
pub(crate) mod instances;
pub(crate) mod membership;
pub(crate) mod peers;
pub(crate) mod replica_reports;
pub(crate) mod runners;
pub(crate) mod schema_layout;
pub(crate) mod schema_watch;
