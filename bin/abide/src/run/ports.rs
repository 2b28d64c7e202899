//! Finds the port on which a service listens.

use std::net::IpAddr;
use std::time::Duration;

use tokio::net::TcpStream;

use crate::failure::Failure;
use crate::local::sockets;

/// Pause between two looks at the sockets of the service.
pub(super) const INTERVAL: Duration = Duration::from_millis(100);
/// A router can ignore connections to an address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn accepts(ip: IpAddr, port: u16) -> bool {
    let connecting = TcpStream::connect((ip, port));
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await;
    matches!(connected, Ok(Ok(_)))
}

/// The port on which a process or one of its descendants listens.
pub(super) async fn detected_port(process: u32) -> Result<u16, Failure> {
    loop {
        let ports = sockets::listening_ports(process).map_err(|_| Failure::Usage {
            message: "cannot detect the port of the service on this system".to_owned(),
            hint: "set `--port`".to_owned(),
        })?;
        match ports.as_slice() {
            [] => tokio::time::sleep(INTERVAL).await,
            [port] => return Ok(*port),
            ports => {
                return Err(Failure::Usage {
                    message: format!("the service listens on several ports: {ports:?}"),
                    hint: "set `--port`".to_owned(),
                });
            }
        }
    }
}
