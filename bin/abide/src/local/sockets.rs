//! The TCP sockets of processes, from `/proc`. Other systems than Linux lack it.

use std::collections::{BTreeSet, HashSet};
use std::fs;
use std::io;

const ESTABLISHED: &str = "01";
const LISTENING: &str = "0A";

/// A line of `/proc/net/tcp`.
struct Socket {
    port: u16,
    state: String,
    inode: u64,
}

/// The ports on which a process and its descendants listen.
pub(crate) fn listening_ports(process: u32) -> io::Result<Vec<u16>> {
    let mut inodes = HashSet::new();
    for process in with_descendants(process)? {
        inodes.extend(socket_inodes(process));
    }
    let sockets = sockets()?.into_iter();
    let listening = sockets.filter(|socket| socket.state == LISTENING);
    let own = listening.filter(|socket| inodes.contains(&socket.inode));
    let ports: BTreeSet<_> = own.map(|socket| socket.port).collect();
    Ok(ports.into_iter().collect())
}

/// Whether a client is connected to a port of this machine.
pub(crate) fn has_connections(port: u16) -> io::Result<bool> {
    let mut sockets = sockets()?.into_iter();
    Ok(sockets.any(|socket| socket.port == port && socket.state == ESTABLISHED))
}

fn sockets() -> io::Result<Vec<Socket>> {
    let mut table = fs::read_to_string("/proc/net/tcp")?;
    // Missing if IPv6 is disabled.
    table += &fs::read_to_string("/proc/net/tcp6").unwrap_or_default();
    Ok(table.lines().filter_map(parse).collect())
}

/// Parses `sl local_address rem_address st tx:rx tr:tm retrnsmt uid timeout inode …`.
fn parse(line: &str) -> Option<Socket> {
    let mut fields = line.split_whitespace();
    let (_, port) = fields.nth(1)?.rsplit_once(':')?;
    Some(Socket {
        port: u16::from_str_radix(port, 16).ok()?,
        state: fields.nth(1)?.to_owned(),
        inode: fields.nth(5)?.parse().ok()?,
    })
}

/// The inodes of the sockets that a process has open. Empty if it has exited.
fn socket_inodes(process: u32) -> Vec<u64> {
    let Ok(files) = fs::read_dir(format!("/proc/{process}/fd")) else {
        return Vec::new();
    };
    let links = files.filter_map(|file| fs::read_link(file.ok()?.path()).ok());
    let inodes = links.filter_map(|link| {
        let inode = link.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?;
        inode.parse().ok()
    });
    inodes.collect()
}

fn with_descendants(process: u32) -> io::Result<Vec<u32>> {
    let processes = fs::read_dir("/proc")?.filter_map(|entry| {
        let id: u32 = entry.ok()?.file_name().to_str()?.parse().ok()?;
        Some((id, parent_of(id)?))
    });
    let processes: Vec<_> = processes.collect();
    let mut family = vec![process];
    let mut next = 0;
    while let Some(parent) = family.get(next).copied() {
        let children = processes.iter().filter(|(_, of)| *of == parent);
        family.extend(children.map(|(id, _)| *id));
        next += 1;
    }
    Ok(family)
}

fn parent_of(process: u32) -> Option<u32> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // The name of the program is in parentheses and can contain any characters.
    let (_, fields) = stat.rsplit_once(')')?;
    fields.split_whitespace().nth(1)?.parse().ok()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn ports_and_connections_of_a_process_are_found() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let ports = listening_ports(std::process::id()).unwrap();
        assert!(ports.contains(&port), "{ports:?}");
        assert!(!has_connections(port).unwrap());
        let _client = TcpStream::connect(("127.0.0.1", port)).unwrap();
        let _accepted = listener.accept().unwrap();
        assert!(has_connections(port).unwrap());
    }
}
