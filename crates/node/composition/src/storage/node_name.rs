//! Keeps a node from starting empty beside its own data. Start at [`name_from_data`].
//!
//! A node stores its data in `<base-dir>/<node-name>`, and the default name is the host name. A host name can change: a
//! new container with the same volume has another one. The node would then find no data and create a new cluster.

use std::fs;
use std::path::{Path, PathBuf};

use abide_config::Config;

use super::data_dir;

/// The base directory has the data of several nodes, and the configuration does not say which one to start.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot choose the name of this node: {} has data of the nodes '{}', but none for the host name '{host}'; set \
     `node-name` to one of these names to continue with its data, or to a new name to start without data",
    base_dir.display(), names.join("', '")
)]
pub struct AmbiguousName {
    base_dir: PathBuf,
    names: Vec<String>,
    host: String,
}

/// The name of a node whose configuration sets none.
///
/// | `base_dir` contains | name |
/// | --- | --- |
/// | the data of `host` | `host` |
/// | no data, or only that of running nodes | `host` |
/// | the data of one node, which is not running | the name of that node |
///
/// # Errors
/// `base_dir` contains the data of several nodes, and at least one of them is not running.
pub fn name_from_data(base_dir: &Path, host: &str) -> Result<String, AmbiguousName> {
    let names = stored_names(base_dir);
    let is_running = |name: &String| data_dir::is_held(&base_dir.join(name));
    if names.iter().any(|name| name == host) || names.iter().all(is_running) {
        return Ok(host.to_owned());
    }
    match names.as_slice() {
        [only] => Ok(only.clone()),
        _ => Err(AmbiguousName { base_dir: base_dir.to_owned(), names, host: host.to_owned() }),
    }
}

/// Logs that a node starts without data, and warns if a changed name may be the reason.
pub(crate) fn log_empty_start(config: &Config) {
    let directory = config.node_dir();
    if data_dir::is_prepared(&directory) {
        return;
    }
    let directory = std::path::absolute(&directory).unwrap_or(directory);
    let mut others = stored_names(&config.base_dir);
    // Nodes that start together in one base directory have not joined a cluster yet.
    others.retain(|name| data_dir::is_claimed(&config.base_dir.join(name)));
    if others.is_empty() {
        tracing::info!(directory = %directory.display(), "starting with an empty data directory");
    } else {
        tracing::warn!(
            directory = %directory.display(),
            others = others.join(", "),
            "starting with an empty data directory beside the data of other nodes; if this node is one of them, \
             stop it and set `node-name`"
        );
    }
}

/// The names of the nodes that have a directory in `base_dir`, in order.
pub fn stored_names(base_dir: &Path) -> Vec<String> {
    // If the directory is unusable, the start reports that when it creates the directory of the node.
    let entries = fs::read_dir(base_dir).into_iter().flatten().flatten();
    let of_nodes = entries.filter(|entry| data_dir::is_prepared(&entry.path()));
    let mut names: Vec<String> = of_nodes.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort();
    names
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    /// Starts a node in `base_dir`. It runs until the result is dropped.
    fn start(base_dir: &Path, name: &str) -> fs::File {
        let held = data_dir::hold(&base_dir.join(name)).unwrap();
        data_dir::prepare(&base_dir.join(name), "local", name).unwrap();
        held
    }

    #[test]
    fn a_new_host_name_continues_with_the_only_data_unless_it_is_in_use() {
        let volume = tempfile::tempdir().unwrap();
        let name = || name_from_data(volume.path(), "second").unwrap();
        fs::create_dir(volume.path().join("lost+found")).unwrap();
        assert_eq!(name(), "second");
        let running = start(volume.path(), "first");
        assert_eq!(name(), "second");
        drop(running);
        assert_eq!(name(), "first");
    }

    #[test]
    fn the_data_of_several_nodes_needs_a_name() {
        let volume = tempfile::tempdir().unwrap();
        let _running = start(volume.path(), "a");
        drop(start(volume.path(), "b"));
        assert_eq!(name_from_data(volume.path(), "a").unwrap(), "a");
        let error = name_from_data(volume.path(), "c").unwrap_err().to_string();
        assert!(error.contains("the nodes 'a', 'b'"), "{error}");
    }
}
