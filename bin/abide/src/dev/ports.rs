//! Refuses to start on ports that are in use. Start at [`check`].

use std::io;
use std::net::{IpAddr, TcpListener};

use crate::cli::Dev;
use crate::failure::Failure;
use crate::local::endpoint::Endpoint;

/// Names all ports in use at once, with arguments that avoid them. The user's command is about to listen at `service`.
pub(super) async fn check(options: &Dev, service: Option<&Endpoint>) -> Result<(), Failure> {
    let mut busy = Vec::new();
    let mut arguments = Vec::new();
    let mut named = vec![options.ingress_port, options.admin_port, options.node_port];
    named.extend(service.and_then(Endpoint::local_port));
    let mut next_free = |port: u16| {
        let is_free = |first: &u16| {
            named.iter().all(|other| options.nodes <= other.abs_diff(*first))
                && in_use(options.bind_ip, *first, options.nodes).is_empty()
        };
        let free = (port..u16::MAX).find(is_free);
        named.extend(free);
        free.map_or("PORT".to_owned(), |port| port.to_string())
    };
    // Otherwise the services of another project would be registered.
    if let Some(service) = service
        && let Some(port) = service.local_port()
        && service.connect().await.is_some()
    {
        busy.push(port.to_string());
        arguments.push(next_free(port));
    }
    for (first, option) in [
        (options.ingress_port, "--ingress-port"),
        (options.admin_port, "--admin-port"),
        (options.node_port, "--node-port"),
    ] {
        let taken = in_use(options.bind_ip, first, options.nodes);
        if !taken.is_empty() {
            busy.extend(taken.iter().map(u16::to_string));
            arguments.push(format!("{option} {}", next_free(first)));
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
    let is_used =
        |port: &u16| TcpListener::bind((ip, *port)).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse);
    let ports = (0..count).map(|index| first.saturating_add(index));
    ports.filter(is_used).collect()
}
