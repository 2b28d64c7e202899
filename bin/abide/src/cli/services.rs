//! `abide services`.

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
    /// Register the services at a URL
    Register(Register),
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
    /// Undo `--stream` for a URL that is registered already
    #[arg(long)]
    pub(crate) no_stream: bool,
}
