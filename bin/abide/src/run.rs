//! `abide run`: runs a service, and registers it in the instance registry or connects it to the cluster.
//!
//! Start at [`run`]. [`registration`] registers the instance, and [`connect`] has the mode `--connect`.

mod connect;
mod dialer;
mod ports;
mod registration;

use std::io::{self, IsTerminal as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::Signal;
use tokio::net::UdpSocket;

use self::ports::{INTERVAL, accepts, detected_port};
use self::registration::{Registration, keep_registered};
use crate::cli::{Run, Target};
use crate::failure::Failure;
use crate::local::process::{EXIT_TIMEOUT, Process, command};
use crate::local::signals::Signals;
use crate::local::sockets;
use crate::server::Server;

/// The environment variable that tells a service on which IP address to listen.
const HOST_VARIABLE: &str = "HOST";
/// The default of `--drain-timeout`.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Nodes that have received a change of the registry start no more attempts at the instance.
const PROPAGATION: Duration = Duration::from_secs(1);

/// Runs until the service exits. Returns its exit code.
pub(crate) async fn run(options: &Run, target: &Target, server: &Server) -> Result<u8, Failure> {
    if let Some(name) = &options.connect {
        return connect::run(name, options, target).await;
    }
    let ip = match options.ip {
        Some(ip) => ip,
        None => own_address(target).await.map_err(Failure::cannot("find the IP address of this machine"))?,
    };
    let mut signals = Signals::new()?;
    let mut command = command(&options.command);
    let inherited = std::env::var(HOST_VARIABLE).unwrap_or_default();
    command.env(HOST_VARIABLE, host(&inherited, ip).to_string());
    if io::stdin().is_terminal() {
        command.stdin(Stdio::null());
    }
    // In a group of its own, Ctrl-C does not stop the service before its attempts have ended.
    let mut service = Process::in_own_group(&mut command)?;
    let process = service.id();
    let mut registration = None;
    let serving = async {
        let found = registration.insert(find(options, ip, process).await?);
        match keep_registered(server, found).await {}
    };
    let ended: Result<Option<Signal>, Failure> = tokio::select! {
        failed = serving => failed,
        signal = signals.next() => Ok(Some(signal)),
        _ = service.exited() => Ok(None),
    };
    if let Some(registration) = registration {
        registration.remove(server).await;
        tokio::select! {
            _ = service.exited() => {}
            () = drain(registration.port, options.drain_timeout.unwrap_or(DRAIN_TIMEOUT)) => {}
            _ = signals.next() => {}
        }
    }
    match ended {
        // The sender of the signal decides how long the service may take.
        Ok(Some(signal)) => service.stop_or_kill(signal, Duration::MAX, &mut signals).await,
        // The service can have left processes behind, or other services would not find it.
        Ok(None) | Err(_) => service.stop_or_kill(Signal::TERM, EXIT_TIMEOUT, &mut signals).await,
    }
    ended?;
    service.exited().await
}

/// The address on which a service must listen so that nodes reach it at `ip`. An IP address that the user has set
/// takes precedence, but a name does not, because some shells set the variable to the machine's name.
fn host(inherited: &str, ip: IpAddr) -> IpAddr {
    // `ip` can belong to a router.
    let needed = if ip.is_loopback() { ip } else { all_addresses(ip) };
    inherited.parse().unwrap_or(needed)
}

/// The unspecified address in the family of `ip`.
fn all_addresses(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    }
}

/// Waits until the service listens, and returns how others find it.
async fn find(options: &Run, ip: IpAddr, process: u32) -> Result<Registration, Failure> {
    let service = match &options.service {
        Some(name) => name.clone(),
        None => folder_name()?,
    };
    let port = match options.port {
        Some(port) => port,
        None => detected_port(process).await?,
    };
    until_listening(ip, port, options.ip.is_some()).await?;
    let instance = options.instance.clone();
    Ok(Registration {
        service,
        instance: instance.unwrap_or_else(|| format!("{ip}:{port}")),
        ip,
        port,
        region: options.region.clone(),
        zone: options.zone.clone(),
    })
}

/// The address of this machine in the network of the server.
async fn own_address(target: &Target) -> io::Result<IpAddr> {
    let url = reqwest::Url::parse(target.ingress.split(',').next().unwrap_or_default()).map_err(io::Error::other)?;
    let host = url.host_str().unwrap_or("localhost");
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let port = url.port_or_known_default().unwrap_or(80);
    let mut addresses = tokio::net::lookup_host((host, port)).await?;
    let server = addresses.next().ok_or(io::ErrorKind::NotFound)?;
    // Sends nothing, but selects the interface.
    let socket = UdpSocket::bind((all_addresses(server.ip()), 0)).await?;
    socket.connect(server).await?;
    Ok(socket.local_addr()?.ip())
}

fn folder_name() -> Result<String, Failure> {
    let folder = std::env::current_dir().map_err(Failure::cannot("read the current folder"))?;
    let name = folder.file_name().map(|name| name.to_string_lossy());
    name.map(|name| name.into_owned()).ok_or_else(|| Failure::Usage {
        message: "the service has no name".to_owned(),
        hint: "set `--service`".to_owned(),
    })
}

/// Waits until the service listens. Fails if it listens only for this machine and others would look for it at `ip`.
/// An address that the user has chosen can belong to a router, so that it need not work here.
async fn until_listening(ip: IpAddr, port: u16, is_chosen: bool) -> Result<(), Failure> {
    while !accepts(ip, port).await {
        if !accepts(Ipv4Addr::LOCALHOST.into(), port).await {
            tokio::time::sleep(INTERVAL).await;
            continue;
        }
        // It may have started in between.
        if is_chosen || accepts(ip, port).await {
            break;
        }
        return Err(Failure::Usage {
            message: format!("the service listens at port {port} of localhost, but not of {ip}"),
            hint: format!(
                "let it listen on the address in the variable {HOST_VARIABLE}, or set `--ip` if nodes find it at \
                 another address"
            ),
        });
    }
    Ok(())
}

/// Waits until no node is connected to the service.
async fn drain(port: u16, timeout: Duration) {
    let drained = async {
        tokio::time::sleep(PROPAGATION).await;
        while sockets::has_connections(port).unwrap_or(false) {
            tokio::time::sleep(INTERVAL).await;
        }
    };
    let _ = tokio::time::timeout(timeout, drained).await;
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_service_listens_beyond_loopback_only_for_nodes_on_other_machines() {
        for (inherited, ip, expected) in [
            ("", "127.0.0.1", "127.0.0.1"),
            ("", "::1", "::1"),
            ("", "10.0.0.7", "0.0.0.0"),
            ("", "fd00::7", "::"),
            ("laptop.example", "127.0.0.1", "127.0.0.1"),
            ("laptop.example", "10.0.0.7", "0.0.0.0"),
            ("10.0.0.7", "10.0.0.7", "10.0.0.7"),
        ] {
            assert_eq!(host(inherited, ip.parse().unwrap()).to_string(), expected, "'{inherited}' and {ip}");
        }
    }
}
