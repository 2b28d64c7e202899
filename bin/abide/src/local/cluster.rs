//! The processes of the server. Start at [`Cluster::start`].

use std::fs::{DirBuilder, File, Permissions};
use std::io::IsTerminal as _;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use std::{env, fs, io};

use abide_terminal::note;
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::process::{send, watchdog};
use crate::cli::{ADMIN_VARIABLE, INGRESS_VARIABLE, TOKEN_VARIABLE};
use crate::failure::Failure;
use crate::server::Server;

const PROGRAM: &str = "abide-server";
/// Other users cannot read the folder of the data. A umask would also apply to the files of the user's services.
const FOLDER_MODE: u32 = 0o770;
/// Other users cannot read a log, even in a folder that the user has created.
const LOG_MODE: u32 = 0o660;
/// The folder with the programs of Abide. `cluster.sh` uses the same variable.
const PROGRAMS_VARIABLE: &str = "ABIDE_BIN";
/// The option with which the nodes divide the machine.
const SHARE_VARIABLE: &str = "ABIDE_NODES_PER_MACHINE";
/// Pause between two looks at whether the server accepts requests.
const INTERVAL: Duration = Duration::from_millis(20);
/// The server is killed if it does not stop within this time.
const STOP_WITHIN: Duration = Duration::from_secs(20);
/// Lines of the log in an error.
const SHOWN_LINES: usize = 20;

/// The nodes to start. Each further node uses the next ports.
pub(crate) struct Layout {
    /// The folder for the data, unless it is temporary.
    pub(crate) data: Option<PathBuf>,
    pub(crate) nodes: u16,
    pub(crate) partitions: u16,
    pub(crate) bind_ip: IpAddr,
    pub(crate) ingress_port: u16,
    pub(crate) admin_port: u16,
    pub(crate) node_port: u16,
    /// Environment variables with options of the server. Those of the user have priority.
    pub(crate) defaults: Vec<(&'static str, &'static str)>,
}

/// The running nodes.
pub(crate) struct Cluster {
    nodes: Vec<ServerProcess>,
    /// Removed with its data when the nodes have stopped.
    temporary: Option<TempDir>,
}

/// One node.
struct ServerProcess {
    child: Child,
    log: PathBuf,
    /// Whether [`Cluster::exited`] has reported the exit of this node.
    has_exited: bool,
    /// Kills the node if this program ends without stopping it.
    watchdog: Option<Child>,
}

impl Cluster {
    /// Starts the nodes. Does not wait until they accept requests.
    pub(crate) fn start(options: &Layout) -> Result<Self, Failure> {
        let (folder, temporary) = match &options.data {
            Some(folder) => {
                let created = DirBuilder::new().recursive(true).mode(FOLDER_MODE).create(folder);
                created.map_err(cannot("create the folder", folder))?;
                (folder.clone(), None)
            }
            None => {
                let permissions = Permissions::from_mode(FOLDER_MODE);
                let created = tempfile::Builder::new().prefix("abide-dev-").permissions(permissions).tempdir();
                let folder = created.map_err(cannot("create a folder in", &env::temp_dir()))?;
                (folder.path().to_owned(), Some(folder))
            }
        };
        if folder.join(name("dev", options.nodes)).exists() {
            return Err(Failure::Usage {
                message: format!("{} has the data of a larger cluster", folder.display()),
                hint: "raise `--nodes`, or use another folder".to_owned(),
            });
        }
        let nodes = (0..options.nodes).map(|index| ServerProcess::start(options, &folder, index));
        let nodes = nodes.collect::<Result<_, _>>()?;
        Ok(Self { nodes, temporary })
    }

    /// The file with the output of the first node.
    pub(crate) fn log(&self) -> &Path {
        &self.nodes[0].log
    }

    /// Waits until the first node accepts requests. Fails if a node exits.
    pub(crate) async fn wait_until_serving(&mut self, server: &Server) -> Result<(), Failure> {
        while !server.is_serving().await {
            for node in &mut self.nodes {
                if matches!(node.child.try_wait(), Ok(Some(_))) {
                    return Err(node.exited().await);
                }
            }
            tokio::time::sleep(INTERVAL).await;
        }
        Ok(())
    }

    /// Waits until all nodes have exited, and returns the failure of the last one. Users can kill some nodes in a
    /// drill, so earlier exits are only reported.
    pub(crate) async fn exited(&mut self) -> Failure {
        loop {
            let running = self.nodes.iter_mut().filter(|node| !node.has_exited);
            let exits = running.map(|node| Box::pin(async move { (node.child.wait().await, node) }));
            let ((status, node), _, others) = futures::future::select_all(exits).await;
            node.end_watchdog();
            if others.is_empty() {
                return node.exited().await;
            }
            node.has_exited = true;
            let status = status.map_or_else(|error| error.to_string(), |status| status.to_string());
            note!("warning: a node has exited ({status}); its log is {}", node.log.display());
        }
    }

    /// Stops the nodes, and removes their data if it is temporary. `cause` is the signal that ends this program.
    pub(crate) async fn stop(mut self, cause: Option<Signal>) {
        // Nodes whose data is removed need not finish anything.
        if self.temporary.is_none() {
            // Ctrl-C in a terminal has reached them, too. A second signal would make them exit at once.
            if !(cause == Some(Signal::INT) && io::stdin().is_terminal()) {
                self.nodes.iter().for_each(|node| send(&node.child, Signal::TERM));
            }
            for node in &mut self.nodes {
                let _ = tokio::time::timeout(STOP_WITHIN, node.child.wait()).await;
            }
        }
        for node in &mut self.nodes {
            // Has no effect if it has exited. Committed data survives it otherwise.
            let _ = node.child.kill().await;
            node.end_watchdog();
        }
    }
}

impl ServerProcess {
    fn start(options: &Layout, folder: &Path, index: u16) -> Result<Self, Failure> {
        let log = folder.join(name(PROGRAM, index) + ".log");
        let output = File::options().create(true).append(true).mode(LOG_MODE).open(&log);
        let output = output.map_err(cannot("write", &log))?;
        let errors = output.try_clone().map_err(cannot("write", &log))?;
        let child = command(options, folder, index)
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(errors)
            .kill_on_drop(true)
            .spawn()
            .map_err(|source| match source.kind() {
                io::ErrorKind::NotFound => Failure::NoServer,
                _ => Failure::Io { what: format!("start {PROGRAM}"), source },
            })?;
        let watchdog = child.id().and_then(|id| watchdog(&id.to_string()));
        Ok(Self { child, log, has_exited: false, watchdog })
    }

    /// Call this once the node has exited. The watchdog would otherwise kill any process that gets the node's id.
    fn end_watchdog(&mut self) {
        if let Some(watchdog) = &mut self.watchdog {
            let _ = watchdog.start_kill();
        }
    }

    /// Waits until the server exits, which it should not.
    async fn exited(&mut self) -> Failure {
        let status = match self.child.wait().await {
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        };
        let log = fs::read(&self.log).unwrap_or_default();
        let log = String::from_utf8_lossy(&log).into_owned();
        let lines: Vec<&str> = log.lines().collect();
        let last = lines.len().saturating_sub(SHOWN_LINES);
        Failure::ServerExited { status, log: lines[last..].join("\n") }
    }
}

/// `first` for the first node, and with its number for the others.
fn name(first: &str, index: u16) -> String {
    match index {
        0 => first.to_owned(),
        _ => format!("{first}-{}", index + 1),
    }
}

fn command(options: &Layout, folder: &Path, index: u16) -> Command {
    let port = |first: u16| first.saturating_add(index).to_string();
    let mut command = Command::new(program());
    let defaults = options.defaults.iter().copied();
    command.envs(defaults.filter(|(name, _)| env::var_os(name).is_none()));
    if options.nodes > 1 {
        let ip = Some(options.bind_ip).filter(|ip| !ip.is_unspecified());
        let ip = ip.unwrap_or(Ipv4Addr::LOCALHOST.into());
        let address = |index| SocketAddr::new(ip, options.node_port.saturating_add(index)).to_string();
        let addresses: Vec<String> = (0..options.nodes).map(address).collect();
        if env::var_os(SHARE_VARIABLE).is_none() {
            command.env(SHARE_VARIABLE, options.nodes.to_string());
        }
        command.args(["--advertised-address", &address(index)]).args(["--metadata-addresses", &addresses.join(",")]);
    }
    command
        .args(["--node-name", &name("dev", index), "--cluster-name", "dev"])
        .args(["--auto-provision", &(index == 0).to_string()])
        .args(["--default-num-partitions", &options.partitions.to_string()])
        .arg("--base-dir")
        .arg(folder)
        .args(["--bind-ip", &options.bind_ip.to_string()])
        .args(["--bind-port", &port(options.node_port)])
        .args(["--log-format", "compact"])
        // The user chooses the ports and the number of nodes for each run.
        .env("ABIDE_ACCEPT_NEW_ADDRESS", "true")
        .env("ABIDE_INGRESS__BIND_PORT", port(options.ingress_port))
        .env("ABIDE_ADMIN__BIND_PORT", port(options.admin_port))
        // The server would take them for options.
        .env_remove(ADMIN_VARIABLE)
        .env_remove(INGRESS_VARIABLE)
        .env_remove(TOKEN_VARIABLE)
        .env_remove(PROGRAMS_VARIABLE);
    command
}

/// The server in the folder that the user has chosen, beside this program, or on the PATH.
fn program() -> PathBuf {
    if let Some(folder) = env::var_os(PROGRAMS_VARIABLE).filter(|folder| !folder.is_empty()) {
        return Path::new(&folder).join(PROGRAM);
    }
    let beside = env::current_exe().map(|path| path.with_file_name(PROGRAM));
    match beside {
        Ok(path) if path.exists() => path,
        _ => PathBuf::from(PROGRAM),
    }
}

fn cannot(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Failure + use<> {
    Failure::cannot(&format!("{what} {}", path.display()))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_cluster_fails_with_the_node_that_exits_last() {
        let start = |script: &str| {
            let child = Command::new("sh").args(["-c", script]).stdin(Stdio::piped()).spawn().unwrap();
            ServerProcess { child, log: PathBuf::new(), has_exited: false, watchdog: None }
        };
        let mut cluster = Cluster { nodes: vec![start("exit 3"), start("read -r _; exit 4")], temporary: None };
        let input = cluster.nodes[1].child.stdin.take();
        while !cluster.nodes[0].has_exited {
            assert!(tokio::time::timeout(INTERVAL, cluster.exited()).await.is_err());
        }
        drop(input);
        let failure = cluster.exited().await;
        assert!(matches!(&failure, Failure::ServerExited { status, .. } if status.ends_with('4')), "{failure}");
    }
}
