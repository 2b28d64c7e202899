//! The clusters of which each release has recordings. Start at [`Shape`].

use std::path::PathBuf;

use crate::release::Release;

const ALL_ROLES: &str = r#"["metadata-server", "log-server", "worker", "http-ingress", "admin"]"#;
const WORKER_ROLES: &str = r#"["log-server", "worker", "http-ingress"]"#;

/// The nodes of a cluster with two partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// One node.
    Single,
    /// Two nodes with one partition each and no other replicas. While the second node is stopped, messages to its
    /// partition stay in the outbox of the first one.
    Split,
    /// Three nodes, each with a metadata server and a replica of both partitions.
    Replicated,
}

impl Shape {
    /// All shapes.
    pub const ALL: [Self; 3] = [Self::Single, Self::Split, Self::Replicated];

    /// The value of `roles` on each node.
    pub(crate) fn roles(self) -> &'static [&'static str] {
        match self {
            Self::Single => &[ALL_ROLES],
            Self::Split => &[ALL_ROLES, WORKER_ROLES],
            Self::Replicated => &[ALL_ROLES; 3],
        }
    }

    /// The folder with the archives of a release.
    pub(crate) fn folder(self, release: &Release) -> PathBuf {
        release.file(match self {
            Self::Single => "single",
            Self::Split => "split",
            Self::Replicated => "replicated",
        })
    }
}
