//! The options of `abide dev` and `abide init`.

use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use abide_input::number;
use clap::{Args, ValueEnum};

use super::path::mount_path;

/// A server on this machine and the services to register.
#[derive(Debug, Args)]
pub(crate) struct Dev {
    /// URLs or ports of services to register [default: start the services in abide-test.toml; otherwise the port in the
    /// variable PORT, or 9080]
    #[arg(value_name = "SERVICE")]
    pub(crate) services: Vec<String>,
    /// Find the handlers at this path, for each service that names no path itself [default: /]
    #[arg(long, default_value = "", hide_default_value = true, value_parser = mount_path)]
    pub(crate) path: String,
    /// Keep the data of the server in this folder [default: a temporary folder]
    #[arg(long, value_name = "FOLDER")]
    pub(crate) data: Option<PathBuf>,
    /// Run a cluster of this many nodes; each further node uses the next ports
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = |text: &str| number::within::<u16>(text, 1..=9))]
    pub(crate) nodes: u16,
    /// Set the port of the ingress
    #[arg(long, value_name = "PORT", default_value_t = 8080, value_parser = number::parse::<u16>)]
    pub(crate) ingress_port: u16,
    /// Set the port of the admin API and the web UI
    #[arg(long, value_name = "PORT", default_value_t = 9070, value_parser = number::parse::<u16>)]
    pub(crate) admin_port: u16,
    /// Set the node port, for `abidectl`
    #[arg(long, value_name = "PORT", default_value_t = 5122, value_parser = number::parse::<u16>)]
    pub(crate) node_port: u16,
    /// Bind all ports to this IP address
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    pub(crate) bind_ip: IpAddr,
    /// Do not replay completed calls to check that their handlers are deterministic
    #[arg(long)]
    pub(crate) no_replay: bool,
    /// Do not restart commands when a source file changes
    #[arg(long)]
    pub(crate) no_watch: bool,
    /// Command that starts the first service, with its port in the variable PORT; it is restarted if it ends
    #[arg(last = true)]
    pub(crate) command: Vec<OsString>,
}

impl Dev {
    /// The URL of one of the server's ports.
    pub(crate) fn url(&self, port: u16) -> String {
        if self.bind_ip.is_loopback() || self.bind_ip.is_unspecified() {
            return format!("http://localhost:{port}");
        }
        format!("http://{}", SocketAddr::new(self.bind_ip, port))
    }
}

/// A service to create.
#[derive(Debug, Args)]
pub(crate) struct Init {
    /// Language of the service
    #[arg(value_enum, ignore_case = true)]
    pub(crate) language: Language,
    /// Folder for the files of the service
    #[arg(default_value = ".")]
    pub(crate) folder: PathBuf,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Language {
    #[value(alias = "ts")]
    Typescript,
    #[value(alias = "py")]
    Python,
    Rust,
    #[value(alias = "golang")]
    Go,
    /// With Spring Boot
    Java,
}
