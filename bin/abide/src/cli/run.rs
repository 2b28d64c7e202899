//! The options of `abide run`.

use std::ffi::OsString;
use std::net::IpAddr;
use std::time::Duration;

use abide_input::number;
use clap::Args;

/// A service to run, and how others find it.
#[derive(Debug, Args)]
pub(crate) struct Run {
    /// Register the service with this name [default: the name of the current folder]
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,
    /// Register this port [default: the port on which the service listens, on Linux]
    #[arg(long, value_parser = number::parse::<u16>)]
    pub(crate) port: Option<u16>,
    /// Register this IP address [default: the address of this machine in the network of the server]
    #[arg(long)]
    pub(crate) ip: Option<IpAddr>,
    /// Register the instance with this ID [default: its IP address and port]
    #[arg(long, value_name = "ID")]
    pub(crate) instance: Option<String>,
    /// Set the region of the instance. Nodes prefer instances in their region
    #[arg(long)]
    pub(crate) region: Option<String>,
    /// Set the zone of the instance. Nodes prefer instances in their zone
    #[arg(long)]
    pub(crate) zone: Option<String>,
    /// Wait this long for requests in progress before the service is stopped
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = abide_input::duration::explained)]
    pub(crate) drain_timeout: Duration,
    /// Command that starts the service
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
}
