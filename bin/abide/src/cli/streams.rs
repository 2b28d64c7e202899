//! `abide streams`.

use abide_input::number;
use clap::{Args, Subcommand};

/// The streams of services.
#[derive(Debug, Args)]
pub(crate) struct Streams {
    #[command(subcommand)]
    pub(crate) command: Option<StreamsCommand>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum StreamsCommand {
    /// List streams, the last changed first [default]
    List {
        /// Name of the service [default: all services]
        service: Option<String>,
        /// Key of the streams [default: all keys]
        key: Option<String>,
        /// Show at most this many [default: 100, or all with `--json`]
        #[arg(long, value_name = "COUNT", value_parser = number::positive::<usize>)]
        limit: Option<usize>,
    },
    /// Print the messages of a stream until it is closed
    Follow(Follow),
    /// Allow a service to have streams, and change their limits
    Enable {
        /// Name of the service
        service: String,
        /// Delete a stream that is unused for this time; `0s` keeps it [default: unchanged, initially 1d]
        #[arg(long, value_name = "DURATION")]
        retention: Option<String>,
        /// Reject appends beyond this size of a stream; `0` allows any [default: unchanged, initially 64 MiB]
        #[arg(long, value_name = "SIZE")]
        size_limit: Option<String>,
    },
    /// Reject all requests to the streams of a service, without deleting them
    Disable {
        /// Name of the service
        service: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Follow {
    /// Stream, as `Service/key/name`
    pub(crate) path: String,
    /// Scope of the stream
    #[arg(long)]
    pub(crate) scope: Option<String>,
    /// Stop at the last message instead of waiting for more
    #[arg(long)]
    pub(crate) no_wait: bool,
}
