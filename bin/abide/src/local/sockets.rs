//! The TCP sockets of processes, from `/proc`. Other systems than Linux lack it.

use std::collections::{BTreeSet, HashSet};
use std::fs;
use std::io;

use procfs_core::net::{TcpNetEntries, TcpNetEntry, TcpState};
use procfs_core::process::{FDTarget, Stat};
use procfs_core::{ExplicitSystemInfo, FromRead as _, FromReadSI as _};

/// The tables of sockets need only the byte order.
const SYSTEM: ExplicitSystemInfo = ExplicitSystemInfo {
    is_little_endian: cfg!(target_endian = "little"),
    boot_time_secs: 0,
    ticks_per_second: 0,
    page_size: 0,
};

/// The ports on which a process and its descendants listen.
pub(crate) fn listening_ports(process: u32) -> io::Result<Vec<u16>> {
    let mut inodes = HashSet::new();
    for process in with_descendants(process)? {
        inodes.extend(socket_inodes(process));
    }
    let sockets = sockets()?.into_iter();
    let listening = sockets.filter(|socket| socket.state == TcpState::Listen);
    let own = listening.filter(|socket| inodes.contains(&socket.inode));
    let ports: BTreeSet<_> = own.map(|socket| socket.local_address.port()).collect();
    Ok(ports.into_iter().collect())
}

/// Whether a client is connected to a port of this machine.
pub(crate) fn has_connections(port: u16) -> io::Result<bool> {
    let mut sockets = sockets()?.into_iter();
    Ok(sockets.any(|socket| socket.local_address.port() == port && socket.state == TcpState::Established))
}

fn sockets() -> io::Result<Vec<TcpNetEntry>> {
    let read = |path| TcpNetEntries::from_file(path, &SYSTEM).map(|table| table.0);
    let mut sockets = read("/proc/net/tcp").map_err(io::Error::other)?;
    // Missing if IPv6 is disabled.
    sockets.extend(read("/proc/net/tcp6").unwrap_or_default());
    Ok(sockets)
}

/// The inodes of the sockets that a process has open. Empty if it has exited.
fn socket_inodes(process: u32) -> Vec<u64> {
    let Ok(files) = fs::read_dir(format!("/proc/{process}/fd")) else {
        return Vec::new();
    };
    let links = files.filter_map(|file| fs::read_link(file.ok()?.path()).ok());
    let inodes = links.filter_map(|link| match link.to_str()?.parse() {
        Ok(FDTarget::Socket(inode)) => Some(inode),
        _ => None,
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
    Stat::from_file(format!("/proc/{process}/stat")).ok()?.ppid.try_into().ok()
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
