//! Tasks that run as long as the node, and look after its files and its clients' access.

pub(crate) mod access;
pub(crate) mod disk;
pub(crate) mod figures;
pub(crate) mod other_clusters;
