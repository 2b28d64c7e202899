//! `abide services`.

use std::time::Duration;

use abide_admin_types::deployments::ALL_SERVICES;
use abide_input::{duration, number};
use clap::{Args, Subcommand};

/// Services and their handlers.
#[derive(Debug, Args)]
pub(crate) struct Services {
    #[command(subcommand)]
    pub(crate) command: Option<ServicesCommand>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ServicesCommand {
    /// List services [default]
    List,
    /// Show the handlers of a service
    Show {
        /// Name of the service
        service: String,
    },
    /// Show completions, failures, latency and bytes by handler and deployment
    Figures {
        /// Name of the service
        service: String,
        /// Show the figures of this recent period, up to a day
        #[arg(long, value_name = "DURATION", default_value = "1d")]
        last: String,
    },
    /// Count unfinished invocations and retained journals by code version
    Versions {
        /// Name of the service [default: all services]
        service: Option<String>,
    },
    /// Register the services at a URL
    Register(Register),
    /// Keep the results and journals of new invocations longer, including their failures
    Retain {
        /// Names of the services
        #[arg(value_name = "SERVICE", required = true)]
        services: Vec<String>,
        /// Keep them for at least this time, such as `7d`; longer retentions stay
        #[arg(long = "for", value_name = "DURATION", value_parser = duration::explained)]
        retention: Duration,
    },
    /// Move services from Restate, with their state, their delayed calls and the results of their keys
    Move(MoveServices),
}

#[derive(Debug, Args)]
pub(crate) struct MoveServices {
    /// Names of the services, which both servers must know; include all that call them
    #[arg(value_name = "SERVICE", required = true)]
    pub(crate) services: Vec<String>,
    #[command(flatten)]
    pub(crate) source: super::target::OtherServer,
    /// Read results from the ingress at this URL [default: the host of `--from`, with the port that Restate advertises]
    #[arg(long, value_name = "URL")]
    pub(crate) from_ingress: Option<String>,
    /// Only check the move, and count what would move
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Replace the state that Abide already has for these services
    #[arg(long)]
    pub(crate) overwrite: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Register {
    /// URL of the services, as the server reaches them
    pub(crate) url: String,
    /// Discover the services again if the URL is registered already
    #[arg(long)]
    pub(crate) force: bool,
    /// Send no invocations to the deployment until it is promoted or ramped
    #[arg(long)]
    pub(crate) standby: bool,
    /// Run all steps of a handler in one request over HTTP/1.1; no proxy before the service may buffer
    #[arg(long, conflicts_with = "no_stream")]
    pub(crate) stream: bool,
    /// Send a request for each step, also over HTTP/2; use it behind a proxy that buffers
    #[arg(long)]
    pub(crate) no_stream: bool,
    /// End each request after this time, as soon as no step runs; 0s restores the default [default: 270s over
    /// HTTP/1.1, else no limit]
    #[arg(long, value_name = "DURATION", value_parser = duration::explained)]
    pub(crate) request_limit: Option<Duration>,
    /// Register only a process whose code declares this version, and wait up to a minute for one
    #[arg(long, value_name = "[SERVICE=]N", value_parser = service_version)]
    pub(crate) expect_version: Vec<ServiceVersion>,
    /// Give new invocations this version, if the code declares none or a higher one
    #[arg(long, value_name = "[SERVICE=]N", value_parser = service_version)]
    pub(crate) code_version: Vec<ServiceVersion>,
}

/// A code version on the command line.
#[derive(Debug, Clone)]
pub(crate) struct ServiceVersion {
    /// The name of a service, or [`ALL_SERVICES`].
    pub(crate) service: String,
    pub(crate) version: u32,
}

fn service_version(text: &str) -> Result<ServiceVersion, String> {
    let (service, version) = text.split_once('=').unwrap_or((ALL_SERVICES, text));
    let service = service.trim().to_owned();
    if service.is_empty() {
        return Err("write the name of a service before '=', such as Order=2".to_owned());
    }
    let version = number::positive(version).map_err(|error| error.to_string())?;
    Ok(ServiceVersion { service, version })
}
