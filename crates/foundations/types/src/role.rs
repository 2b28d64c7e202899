//! The roles of a node.

use std::fmt;
use std::str::FromStr;

/// A part of the engine that a node can run. By default, a node runs all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Role {
    /// Stores the metadata and votes in the metadata plane.
    MetadataServer,
    /// Stores log replicas.
    LogServer,
    /// Runs partition processors and invokes services.
    Worker,
    /// Serves client requests.
    HttpIngress,
    /// Serves the admin API.
    Admin,
}

/// An unknown role.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid role '{0}': use metadata-server, log-server, worker, http-ingress or admin")]
pub struct RoleError(pub String);

impl Role {
    /// All roles, in display order.
    pub const ALL: [Self; 5] = [Self::MetadataServer, Self::LogServer, Self::Worker, Self::HttpIngress, Self::Admin];

    /// The name in the configuration and in command-line output.
    pub const fn name(self) -> &'static str {
        match self {
            Self::MetadataServer => "metadata-server",
            Self::LogServer => "log-server",
            Self::Worker => "worker",
            Self::HttpIngress => "http-ingress",
            Self::Admin => "admin",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Role {
    type Err = RoleError;

    fn from_str(text: &str) -> Result<Self, RoleError> {
        Self::ALL
            .into_iter()
            .find(|role| role.name() == text.trim().to_ascii_lowercase().replace('_', "-"))
            .ok_or_else(|| RoleError(text.to_owned()))
    }
}
