//! Another server with the same protocols, in its own process.

use std::fs;
use std::path::Path;
use std::process::Command;

use abide_test_cluster::{Process, free_port, observe};
use tempfile::TempDir;

/// A running server. Dropping it kills it and removes its data.
pub struct Peer {
    ports: [u16; 3],
    _process: Process,
    _folder: TempDir,
}

impl Peer {
    /// Starts the program on free ports and waits until it serves.
    pub async fn start(program: &Path) -> Peer {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let ports = [free_port(), free_port(), free_port()];
        let config = format!(
            "node-name = \"peer\"\n\
             cluster-name = \"peer\"\n\
             base-dir = \"{}\"\n\
             auto-provision = true\n\
             default-num-partitions = 4\n\
             listen-mode = \"tcp\"\n\
             bind-ip = \"127.0.0.1\"\n\
             bind-port = {}\n\
             [ingress]\n\
             bind-ip = \"127.0.0.1\"\n\
             bind-port = {}\n\
             [admin]\n\
             bind-ip = \"127.0.0.1\"\n\
             bind-port = {}\n",
            folder.path().join("data").display(),
            ports[2],
            ports[0],
            ports[1],
        );
        let file = folder.path().join("peer.toml");
        fs::write(&file, config).expect("write the configuration");
        // The peer runs in another folder.
        let program = program.canonicalize().expect("find the peer's program");
        let mut command = Command::new(program);
        command.args(["--no-logo", "--config-file"]).arg(&file).current_dir(folder.path()).env("DO_NOT_TRACK", "1");
        let log = folder.path().join("peer.log");
        let process = Process::start("the peer", &mut command, &log).expect("start the peer");
        let peer = Peer { ports, _process: process, _folder: folder };
        observe::responds(&format!("{}/restate/health", peer.ingress()), 200).await;
        observe::responds(&format!("{}/health", peer.admin()), 200).await;
        peer
    }

    /// The base URL of the ingress.
    pub fn ingress(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports[0])
    }

    /// The base URL of the admin API.
    pub fn admin(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports[1])
    }
}
