//! Chooses among the local clusters, and among the nodes of the chosen one. Start at [`find`].
//!
//! The probe needs only a status. The blocking client of `reqwest` cannot run within the runtime of the tools.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::Path;
use std::time::{Duration, SystemTime};
use std::{env, fs};

use crate::cluster::{LocalCluster, files_folder};

/// A node that needs longer to answer is tried after the others. It may be paused in a drill.
const PATIENCE: Duration = Duration::from_millis(500);

/// The running cluster for a tool that has no address and would otherwise use `default_port`. Its first node responds,
/// if any does.
///
/// That is the cluster of the current folder, or else the one at the default port, or else the newest. In the last case
/// there is none if another server has the default port, such as a tunnel to production: a script that relies on the
/// default keeps its server.
pub fn find(default_port: u16) -> Option<LocalCluster> {
    choose(&files_folder()?, &env::current_dir().unwrap_or_default(), default_port)
}

/// The running cluster to which the first of these URLs belongs. They are separated by commas.
pub fn find_at(urls: &str) -> Option<LocalCluster> {
    let url = urls.split(',').next()?.trim().trim_end_matches('/');
    let (host, port) = url.split_once("://").map_or(url, |(_, rest)| rest).rsplit_once(':')?;
    if !matches!(host, "localhost" | "127.0.0.1") {
        return None;
    }
    let suffix = format!(":{port}");
    let has_port = |cluster: &LocalCluster| {
        cluster.nodes.iter().flat_map(|node| [&node.ingress, &node.admin, &node.node]).any(|url| url.ends_with(&suffix))
    };
    running(&files_folder()?).into_iter().map(|(cluster, _)| cluster).find(has_port)
}

/// The running clusters, and when they were started.
fn running(files: &Path) -> Vec<(LocalCluster, SystemTime)> {
    let read = |file: fs::DirEntry| {
        let cluster = LocalCluster::parse(&fs::read_to_string(file.path()).ok()?);
        Some((if_running(cluster)?, file.metadata().ok()?.modified().ok()?))
    };
    fs::read_dir(files).into_iter().flatten().flatten().filter_map(read).collect()
}

fn choose(files: &Path, current: &Path, default_port: u16) -> Option<LocalCluster> {
    let running = running(files);
    let suffix = format!(":{default_port}");
    let has_default = |cluster: &LocalCluster| {
        cluster.nodes.iter().any(|node| node.admin.ends_with(&suffix) || node.node.ends_with(&suffix))
    };
    let nearness =
        |cluster: &LocalCluster| current.starts_with(&cluster.folder).then(|| cluster.folder.components().count());
    let (best, _) =
        running.into_iter().max_by_key(|(cluster, started)| (nearness(cluster), has_default(cluster), *started))?;
    let is_meant = nearness(&best).is_some() || has_default(&best) || connect(&format!("localhost{suffix}")).is_none();
    is_meant.then_some(best)
}

/// Moves a responding node to the front. `None` if all nodes are dead.
fn if_running(mut cluster: LocalCluster) -> Option<LocalCluster> {
    let mut first = None;
    for (index, node) in cluster.nodes.iter().enumerate() {
        match probe(&node.node) {
            Probe::Responds => {
                first = Some(index);
                break;
            }
            Probe::Stalls => first = first.or(Some(index)),
            Probe::Dead => {}
        }
    }
    cluster.nodes.rotate_left(first?);
    Some(cluster)
}

enum Probe {
    Responds,
    Stalls,
    Dead,
}

/// The node port answers this request without TLS or a token, and also while the node waits for a quorum.
fn probe(url: &str) -> Probe {
    let Some(mut connection) = url.split_once("://").and_then(|(_, address)| connect(address)) else {
        return Probe::Dead;
    };
    let mut status = [0; b"HTTP/1.1 200".len()];
    let answer = connection
        .set_read_timeout(Some(PATIENCE))
        .and_then(|()| {
            connection.write_all(b"GET /health/live HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
        })
        .and_then(|()| connection.read_exact(&mut status));
    match answer {
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => Probe::Stalls,
        // Another program has taken the port of a cluster that has crashed. Prometheus, for example, also uses 9090.
        Ok(()) if status.ends_with(b"404") => Probe::Dead,
        _ => Probe::Responds,
    }
}

fn connect(address: &str) -> Option<TcpStream> {
    let mut addresses = address.to_socket_addrs().ok()?;
    addresses.find_map(|address| TcpStream::connect_timeout(&address, PATIENCE).ok())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// Nothing listens at this port.
    const DEAD: u16 = 1;

    /// A port that answers each request with `status`, or never.
    fn server(status: Option<u16>) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        std::thread::spawn(move || {
            let mut open = Vec::new();
            for mut connection in listener.incoming().flatten() {
                if let Some(status) = status {
                    let _ = write!(connection, "HTTP/1.1 {status} X\r\n\r\n");
                }
                open.push(connection);
            }
        });
        port
    }

    /// The node port that a tool in `current` tries first.
    fn first_port(clusters: &[(&str, &[u16])], current: &str, default_port: u16) -> Option<u16> {
        let files = tempfile::tempdir().unwrap();
        for (number, (folder, ports)) in clusters.iter().enumerate() {
            let nodes: String = ports.iter().map(|port| format!("node a b http://127.0.0.1:{port}\n")).collect();
            fs::write(files.path().join(number.to_string()), format!("folder {folder}\nlater line\n{nodes}")).unwrap();
        }
        let cluster = choose(files.path(), Path::new(current), default_port)?;
        cluster.nodes[0].node.rsplit(':').next()?.parse().ok()
    }

    #[test]
    fn dead_and_paused_nodes_are_passed_over() {
        let paused = server(None);
        let alive = server(Some(200));
        assert_eq!(first_port(&[("/a", &[DEAD, paused, alive])], "/", DEAD), Some(alive));
        assert_eq!(first_port(&[("/a", &[DEAD, paused])], "/", DEAD), Some(paused));
        assert_eq!(first_port(&[("/a", &[DEAD, server(Some(404))])], "/", DEAD), None);
    }

    #[test]
    fn the_cluster_of_the_current_folder_comes_before_that_of_the_default_port() {
        let usual = server(Some(200));
        let other = server(Some(200));
        let clusters = [("/my shop", &[other][..]), ("/blog", &[usual][..])];
        assert_eq!(first_port(&clusters, "/my shop/src", usual), Some(other));
        assert_eq!(first_port(&clusters, "/my shop 2", usual), Some(usual));
    }

    #[test]
    fn another_server_at_the_default_port_keeps_its_clients() {
        let tunnel = server(Some(200));
        let local = server(Some(200));
        assert_eq!(first_port(&[("/a", &[local])], "/b", tunnel), None);
        assert_eq!(first_port(&[("/a", &[local])], "/a", tunnel), Some(local));
    }
}
