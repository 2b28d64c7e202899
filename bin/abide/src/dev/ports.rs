//! Refuses to start on ports that are in use. Start at [`check`].

use std::io;
use std::net::{IpAddr, Ipv4Addr, TcpListener};

use crate::cli::Dev;
use crate::failure::Failure;
use crate::local::endpoint::Endpoint;

/// Names all ports in use at once, with arguments that avoid them. The user's command is about to listen at `service`.
pub(super) async fn check(options: &Dev, service: Option<&Endpoint>) -> Result<(), Failure> {
    let (mut busy, mut arguments) = (Vec::new(), Vec::new());
    // Otherwise the services of another project would be registered.
    if let Some(service) = service
        && let Some(port) = service.local_port()
        && service.connect().await.is_some()
    {
        busy.push(port.to_string());
        arguments.push(next_free(Ipv4Addr::LOCALHOST.into(), port, 1));
    }
    for (first, option) in [
        (options.ingress_port, "--ingress-port"),
        (options.admin_port, "--admin-port"),
        (options.node_port, "--node-port"),
    ] {
        let taken = in_use(options.bind_ip, first, options.nodes);
        if !taken.is_empty() {
            busy.extend(taken.iter().map(u16::to_string));
            let free = next_free(options.bind_ip, first, options.nodes);
            arguments.push(format!("{option} {free}"));
        }
    }
    let subject = match &busy[..] {
        [] => return Ok(()),
        [port] => format!("port {port} is"),
        ports => format!("the ports {} are", ports.join(", ")),
    };
    Err(Failure::Negative {
        message: format!("{subject} in use by another program"),
        hint: Some(format!(
            "stop that program, which may be another `abide dev`, or use free ports: `abide dev {} …`",
            arguments.join(" ")
        )),
    })
}

/// The ports in use among `count` consecutive ones.
fn in_use(ip: IpAddr, first: u16, count: u16) -> Vec<u16> {
    let is_used = |port: &u16| {
        TcpListener::bind((ip, *port)).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
    };
    let ports = (0..count).map(|index| first.saturating_add(index));
    ports.filter(is_used).collect()
}

/// The first of `count` consecutive free ports after `port`.
fn next_free(ip: IpAddr, port: u16, count: u16) -> String {
    let free =
        (port.saturating_add(1)..u16::MAX).find(|first| in_use(ip, *first, count).is_empty());
    free.map_or("PORT".to_owned(), |port| port.to_string())
}
