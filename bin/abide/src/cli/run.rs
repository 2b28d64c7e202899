//! The options of `abide run`.

use std::ffi::OsString;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::time::Duration;

use abide_input::{address, number};
use clap::Args;

use super::path::mount_path;

/// A service to run, and how others find it.
#[derive(Debug, Args)]
pub(crate) struct Run {
    /// Connect to the cluster as a runner with this name, instead of registering an address
    #[arg(long, value_name = "NAME", value_parser = address::runner_name, conflicts_with_all = ["service", "ip", "instance", "region", "zone"])]
    pub(crate) connect: Option<String>,
    /// Take at most this many attempts at once [default: 4000]
    #[arg(long, value_name = "N", requires = "connect", value_parser = slots)]
    pub(crate) slots: Option<NonZeroU32>,
    /// Send attempts to the handlers that the service has mounted at this path [default: /]
    #[arg(long, requires = "connect", value_parser = mount_path)]
    pub(crate) path: Option<String>,
    /// Register the service with this name [default: the name of the current folder]
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,
    /// Use this port of the service [default: the port on which the service listens, on Linux]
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
    /// Wait this long for requests in progress before the service is stopped [default: 30s; no limit with
    /// `--connect`]
    #[arg(long, value_name = "DURATION", value_parser = abide_input::duration::explained)]
    pub(crate) drain_timeout: Option<Duration>,
    /// Command that starts the service
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
}

fn slots(text: &str) -> Result<NonZeroU32, String> {
    let slots =
        number::parse::<u32>(text).ok().filter(|slots| *slots <= abide_dial_in::SLOTS_MAX).and_then(NonZeroU32::new);
    slots.ok_or_else(|| format!("use a number from 1 to {}", abide_dial_in::SLOTS_MAX))
}
