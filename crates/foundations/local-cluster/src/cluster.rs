//! The file that describes a local cluster. `cluster.sh` writes the same format:
//!
//! ```text
//! folder /srv/shop
//! node http://127.0.0.1:8080 http://127.0.0.1:9070 http://127.0.0.1:9090
//! ```
//!
//! A cluster with TLS also has the lines `certificates FOLDER` and `token-file FILE`. The file is named after the first
//! admin port, so a new cluster replaces the file of one that has crashed.

use std::path::PathBuf;
use std::{env, fs, io};

/// A cluster on this machine.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct LocalCluster {
    /// The folder of the project or checkout that has started it.
    pub folder: PathBuf,
    /// Its nodes.
    pub nodes: Vec<LocalNode>,
    /// The folder with `ca.pem` and the certificate of operators, if it uses TLS.
    pub certificates: Option<PathBuf>,
    /// The file with the token of an administrator, if it requires tokens.
    pub token_file: Option<PathBuf>,
}

/// The URLs of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalNode {
    /// For calls.
    pub ingress: String,
    /// For the admin API.
    pub admin: String,
    /// For `abidectl`.
    pub node: String,
}

/// Removes the file of a cluster when it is dropped.
#[derive(Debug)]
pub struct Announcement(PathBuf);

impl LocalCluster {
    /// Writes the file of a cluster without TLS.
    ///
    /// # Errors
    /// The user has no home folder, or cannot write to it.
    pub fn announce(&self, admin_port: u16) -> io::Result<Announcement> {
        let folder = files_folder().ok_or(io::ErrorKind::NotFound)?;
        let line = |node: &LocalNode| format!("node {} {} {}\n", node.ingress, node.admin, node.node);
        let nodes: String = self.nodes.iter().map(line).collect();
        let path = folder.join(admin_port.to_string());
        fs::create_dir_all(&folder)?;
        fs::write(&path, format!("folder {}\n{nodes}", self.folder.display()))?;
        Ok(Announcement(path))
    }

    /// Skips unknown lines, which a later version can add.
    pub(crate) fn parse(text: &str) -> Self {
        let mut cluster = Self::default();
        for (name, value) in text.lines().filter_map(|line| line.split_once(' ')) {
            match (name, &Vec::from_iter(value.split(' '))[..]) {
                ("folder", _) => cluster.folder = value.into(),
                ("certificates", _) => cluster.certificates = Some(value.into()),
                ("token-file", _) => cluster.token_file = Some(value.into()),
                ("node", &[ingress, admin, node]) => {
                    let [ingress, admin, node] = [ingress, admin, node].map(str::to_owned);
                    cluster.nodes.push(LocalNode { ingress, admin, node });
                }
                _ => {}
            }
        }
        cluster
    }
}

impl Drop for Announcement {
    fn drop(&mut self) {
        // A file that remains is ignored, because its nodes do not respond.
        let _ = fs::remove_file(&self.0);
    }
}

/// The folder with the files of this user's clusters.
pub(crate) fn files_folder() -> Option<PathBuf> {
    let chosen = env::var_os("XDG_STATE_HOME").filter(|value| !value.is_empty()).map(PathBuf::from);
    let state = chosen.or_else(|| Some(env::home_dir()?.join(".local/state")))?;
    Some(state.join("abide/clusters"))
}
