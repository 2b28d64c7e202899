//! The errors of a repository.

use std::io;
use std::path::Path;
use std::time::Duration;

/// Why an operation on a repository failed.
#[derive(Debug, thiserror::Error)]
pub enum RepositoryError {
    /// The destination is invalid.
    #[error("invalid snapshot destination '{url}': {reason}")]
    Url {
        /// The URL.
        url: String,
        /// A hint on how to correct it.
        reason: String,
    },
    /// A file operation failed, or the object store rejected a request or did not respond after all retries.
    #[error("cannot {doing} {place}")]
    Store {
        /// The operation that failed.
        doing: &'static str,
        /// The file, or the object and its destination.
        place: String,
        /// The error of the store or of the operating system.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The destination contains snapshots of another cluster. Clusters must not share a
    /// destination.
    #[error("{path} belongs to cluster {found}, this is {own}")]
    OtherCluster {
        /// The document.
        path: String,
        /// The other cluster.
        found: String,
        /// This cluster.
        own: String,
    },
    /// The latest snapshot belongs to another history, and this cluster has never written to the destination from its
    /// addresses. Nothing was published.
    #[error(
        "the latest snapshot belongs to the cluster at {address}, of which this one may be a copy; \
         set another `worker.snapshots.destination`"
    )]
    OfOriginal {
        /// An address of the other cluster.
        address: String,
    },
    /// Another leader has published a snapshot concurrently. Nothing was published.
    #[error("another leader has changed {path}")]
    Superseded {
        /// The pointer.
        path: String,
    },
    /// The leader has a successor, or the metadata plane does not serve. Nothing was published.
    #[error("cannot record the snapshot in the metadata: {0}")]
    NotRecorded(String),
    /// A document is invalid or not supported by this version.
    #[error("invalid document {path}: {reason}")]
    Malformed {
        /// The document.
        path: String,
        /// The cause.
        reason: String,
    },
    /// An object differs from what was stored.
    #[error("{path} is damaged: {problem}")]
    Damaged {
        /// The object.
        path: String,
        /// The difference.
        problem: String,
    },
    /// An object does not exist.
    #[error("there is no {path} in {url}")]
    Missing {
        /// The object.
        path: String,
        /// The destination.
        url: String,
    },
    /// The id of a backup is invalid.
    #[error("invalid backup id '{id}': use letters and digits")]
    Id {
        /// The id.
        id: String,
    },
    /// A conflicting operation is in progress. Nothing was changed.
    #[error(
        "another operation has been {what} a backup in {url} for {seconds} s; if it has stopped, delete {marker} there"
    )]
    Busy {
        /// `making` or `deleting`.
        what: &'static str,
        /// How long it has been running.
        seconds: u64,
        /// The destination.
        url: String,
        /// The marker of the other operation.
        marker: String,
    },
    /// A deletion exceeded its time limit.
    #[error("the deletion took longer than {0:?}")]
    TimedOut(Duration),
}

impl RepositoryError {
    /// The failure of an operation on a file.
    pub fn of_file(doing: &'static str, path: &Path, source: io::Error) -> Self {
        Self::Store { doing, place: path.display().to_string(), source: Box::new(source) }
    }

    /// Whether the store has answered, but an object is missing or unusable. A retry does not help then.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Missing { .. } | Self::Damaged { .. } | Self::Malformed { .. } | Self::OtherCluster { .. })
    }
}
