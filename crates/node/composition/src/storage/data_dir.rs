//! Prepares the data directory and checks that it belongs to this node.
//!
//! A marker file names the cluster and the node, and contains the fingerprint of the cluster: another cluster can have
//! the same name. [`prepare`] checks the names before the directory is used, [`claim`] the fingerprint when the node
//! has joined. The marker also has the [`Address`] at which the node has last joined.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::address::Address;

/// Why the data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// The operating system reported an error.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// The attempted action, as a verb.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The marker does not parse.
    #[error("invalid marker file {}: {source}", path.display())]
    Marker {
        /// The marker file.
        path: PathBuf,
        /// The parse error.
        source: serde_json::Error,
    },
    /// The data belongs to another node.
    #[error(
        "{} holds data of node '{stored}' of cluster '{stored_cluster}', but this is node '{node}' of cluster \
         '{cluster}'; change `base-dir` or the names. If the node has never joined a cluster, because the former names \
         were a mistake, move the directory away", path.display()
    )]
    Foreign {
        /// The directory.
        path: PathBuf,
        /// The node that owns the data.
        stored: String,
        /// The cluster of that node.
        stored_cluster: String,
        /// This node.
        node: String,
        /// The cluster that this node is configured for.
        cluster: String,
    },
    /// The data belongs to a former cluster with the same name.
    #[error(
        "{} holds data of another cluster '{cluster}' (fingerprint {stored}, not {joined}); check \
         `metadata-client.addresses`, or move the directory away to join with an empty one, and keep it if it is the last copy", path.display()
    )]
    FormerCluster {
        /// The directory.
        path: PathBuf,
        /// The name of both clusters.
        cluster: String,
        /// The fingerprint of the cluster that the data belongs to.
        stored: String,
        /// The fingerprint of the cluster that the node has joined.
        joined: String,
    },
}

impl DataDirError {
    fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { action, path, source }
    }
}

/// The owner of the data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Marker {
    cluster_name: String,
    node_name: String,
    /// The cluster that the node has joined, in hexadecimal. Absent before that, and in directories of earlier
    /// versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fingerprint: Option<String>,
    /// Absent until the node has joined with a version after 0.8.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    address: Option<Address>,
}

const MARKER: &str = "node.json";

/// Creates the directory if necessary, and shows other processes that it is in use until the result is dropped.
///
/// The lock is shared, so it keeps no process out. The databases do that with their own locks.
pub(crate) fn hold(path: &Path) -> Result<fs::File, DataDirError> {
    abide_durable::create_directory(path).map_err(DataDirError::io("create", path))?;
    let directory = fs::File::open(path).map_err(DataDirError::io("open", path))?;
    if let Err(error) = directory.lock_shared() {
        tracing::debug!(%error, "cannot lock the data directory");
    }
    Ok(directory)
}

/// Whether a process [holds](hold) the directory.
pub(super) fn is_held(path: &Path) -> bool {
    let directory = fs::File::open(path);
    directory.is_ok_and(|directory| matches!(directory.try_lock(), Err(fs::TryLockError::WouldBlock)))
}

/// Whether a node has ever started with this directory.
pub(super) fn is_prepared(path: &Path) -> bool {
    path.join(MARKER).exists()
}

/// Creates the directory if necessary and checks that it belongs to `node` of `cluster`.
pub(crate) fn prepare(path: &Path, cluster: &str, node: &str) -> Result<(), DataDirError> {
    abide_durable::create_directory(path).map_err(DataDirError::io("create", path))?;
    restrict(path).map_err(DataDirError::io("change the permissions of", path))?;
    let file = path.join(MARKER);
    let own = Marker { cluster_name: cluster.to_owned(), node_name: node.to_owned(), fingerprint: None, address: None };
    match fs::read(&file) {
        Ok(bytes) => check(path, &file, &bytes, &own),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            write(&file, &own).map_err(DataDirError::io("write", &file))
        }
        Err(error) => Err(DataDirError::io("read", &file)(error)),
    }
}

/// Prevents other users of the machine from reading the data, which contains the payloads of all services.
fn restrict(path: &Path) -> io::Result<()> {
    const OTHERS: u32 = 0o007;
    let mut permissions = fs::metadata(path)?.permissions();
    if permissions.mode() & OTHERS == 0 {
        return Ok(());
    }
    permissions.set_mode(permissions.mode() & !OTHERS);
    fs::set_permissions(path, permissions)
}

/// Checks that the data comes from the cluster with this `fingerprint` or, before a recovery, with one of the `former`
/// ones. Records the fingerprint.
///
/// Logs and partitions of another cluster have other records at the same positions. Using them would damage the
/// cluster.
pub(crate) fn claim(path: &Path, fingerprint: u64, former: &[String]) -> Result<(), DataDirError> {
    let file = path.join(MARKER);
    let marker = read(&file)?;
    let joined = format!("{fingerprint:016x}");
    match &marker.fingerprint {
        Some(stored) if *stored == joined => return Ok(()),
        Some(stored) if !former.contains(stored) => {
            return Err(DataDirError::FormerCluster {
                path: path.to_owned(),
                stored: stored.clone(),
                cluster: marker.cluster_name,
                joined,
            });
        }
        _ => {}
    }
    let marker = Marker { fingerprint: Some(joined), ..marker };
    write(&file, &marker).map_err(DataDirError::io("write", &file))
}

/// Whether the directory contains data of a cluster that the node has joined.
pub(crate) fn is_claimed(path: &Path) -> bool {
    fingerprint(path).is_some()
}

/// The cluster that the node has joined with this directory, in hexadecimal.
pub(crate) fn fingerprint(path: &Path) -> Option<String> {
    read(&path.join(MARKER)).ok()?.fingerprint
}

/// Where the directory has last run, if it has stored that.
pub(crate) fn address(path: &Path) -> Result<Option<Address>, DataDirError> {
    Ok(read(&path.join(MARKER))?.address)
}

/// Records that the directory runs at `address`.
pub(crate) fn store_address(path: &Path, address: &Address) -> Result<(), DataDirError> {
    let file = path.join(MARKER);
    let marker = read(&file)?;
    if marker.address.as_ref() == Some(address) {
        return Ok(());
    }
    write(&file, &Marker { address: Some(address.clone()), ..marker }).map_err(DataDirError::io("write", &file))
}

fn read(file: &Path) -> Result<Marker, DataDirError> {
    parse(file, &fs::read(file).map_err(DataDirError::io("read", file))?)
}

fn parse(file: &Path, bytes: &[u8]) -> Result<Marker, DataDirError> {
    serde_json::from_slice(bytes).map_err(|source| DataDirError::Marker { path: file.to_owned(), source })
}

fn check(path: &Path, file: &Path, bytes: &[u8], own: &Marker) -> Result<(), DataDirError> {
    let stored = parse(file, bytes)?;
    if (&stored.cluster_name, &stored.node_name) == (&own.cluster_name, &own.node_name) {
        return Ok(());
    }
    Err(DataDirError::Foreign {
        path: path.to_owned(),
        stored: stored.node_name,
        stored_cluster: stored.cluster_name,
        node: own.node_name.clone(),
        cluster: own.cluster_name.clone(),
    })
}

fn write(file: &Path, marker: &Marker) -> io::Result<()> {
    let content = serde_json::to_vec_pretty(marker)?;
    abide_durable::write(file, &file.with_extension("tmp"), |out| out.write_all(&content))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn data_of_another_node_or_cluster_is_rejected() {
        let base = tempfile::tempdir().unwrap();
        let path = base.path().join("node1");
        prepare(&path, "local", "node1").unwrap();
        prepare(&path, "local", "node1").unwrap();
        for (cluster, node) in [("other", "node1"), ("local", "node2")] {
            let error = prepare(&path, cluster, node).unwrap_err();
            assert!(matches!(error, DataDirError::Foreign { .. }), "{error}");
        }
        fs::write(path.join(MARKER), b"{").unwrap();
        let error = prepare(&path, "local", "node1").unwrap_err();
        assert!(error.to_string().contains("node.json"), "{error}");
    }

    #[test]
    fn other_users_cannot_read_the_data() {
        let base = tempfile::tempdir().unwrap();
        let path = base.path().join("node1");
        // Created by an earlier version.
        fs::create_dir(&path).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        prepare(&path, "local", "node1").unwrap();
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o750);
    }

    #[test]
    fn data_of_a_former_cluster_with_the_same_name_is_rejected() {
        let base = tempfile::tempdir().unwrap();
        let path = base.path().join("node1");
        // Written by an earlier version, which did not store the fingerprint.
        fs::create_dir_all(&path).unwrap();
        let old = r#"{"cluster_name":"local","node_name":"node1"}"#;
        fs::write(path.join(MARKER), old).unwrap();
        prepare(&path, "local", "node1").unwrap();
        assert!(!is_claimed(&path));
        claim(&path, 1, &[]).unwrap();
        assert!(is_claimed(&path));
        prepare(&path, "local", "node1").unwrap();
        claim(&path, 1, &[]).unwrap();

        let former = [7, 1].map(|former| format!("{former:016x}"));
        let error = claim(&path, 2, &former[..1]).unwrap_err();
        assert!(matches!(error, DataDirError::FormerCluster { .. }), "{error}");
        claim(&path, 2, &former).expect("a recovery changed the fingerprint");
        claim(&path, 2, &[]).unwrap();
        assert!(claim(&path, 1, &[]).is_err());
    }

    #[test]
    fn an_unreadable_marker_is_not_replaced() {
        let node = tempfile::tempdir().unwrap();
        // Even root cannot read a link to itself.
        std::os::unix::fs::symlink(MARKER, node.path().join(MARKER)).unwrap();
        let error = prepare(node.path(), "local", "node1").unwrap_err();
        assert!(matches!(error, DataDirError::Io { action: "read", .. }), "{error}");
    }
}
