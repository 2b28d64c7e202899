//! `abide state`.

use abide_input::number;
use clap::{Args, Subcommand};

use super::scope::Scope;
use super::target::OtherServer;

/// The state of objects and workflows.
#[derive(Debug, Subcommand)]
pub(crate) enum State {
    /// Show keys, the entries of a key, or one value
    Get {
        /// Name of the service
        service: String,
        /// Key of the object or workflow [default: list keys]
        key: Option<String>,
        /// Name of the entry [default: all entries]
        name: Option<String>,
        /// Print exactly the bytes of the entry, without a line break or a conversion to hexadecimal
        #[arg(long, requires = "name", conflicts_with = "json")]
        raw: bool,
        #[command(flatten)]
        scope: Scope,
        #[command(flatten)]
        selection: StateSelection,
    },
    /// Change an entry
    Set(SetState),
    /// Delete an entry, or all entries of a key
    Clear {
        /// Name of the service
        service: String,
        /// Key of the object or workflow
        key: String,
        /// Name of the entry [default: all entries]
        name: Option<String>,
        #[command(flatten)]
        scope: Scope,
    },
    /// Copy the state of a service from Restate or another cluster, and compare both sides
    Copy(CopyState),
}

#[derive(Debug, Args)]
pub(crate) struct CopyState {
    /// Name of the service, which both servers must know
    pub(crate) service: String,
    #[command(flatten)]
    pub(crate) source: OtherServer,
    /// Replace state that differs from the source
    #[arg(long)]
    pub(crate) overwrite: bool,
    /// Clear objects that have no state in the source
    #[arg(long)]
    pub(crate) delete: bool,
}

/// A part of the keys or entries.
#[derive(Debug, Args)]
pub(crate) struct StateSelection {
    /// Show only keys or entries whose name begins with this text
    #[arg(long, value_name = "TEXT", conflicts_with = "name")]
    pub(crate) prefix: Option<String>,
    /// Show at most this many [default: all, but 1000 keys without `--json`]
    #[arg(long, value_name = "COUNT", conflicts_with = "name", value_parser = number::positive::<usize>)]
    pub(crate) limit: Option<usize>,
}

#[derive(Debug, Args)]
pub(crate) struct SetState {
    /// Name of the service
    pub(crate) service: String,
    /// Key of the object or workflow
    pub(crate) key: String,
    /// Name of the entry
    pub(crate) name: String,
    /// Value in JSON; `-` reads it from stdin
    #[arg(allow_negative_numbers = true)]
    pub(crate) value: String,
    /// Store the value as it is, even if it is not JSON
    #[arg(long)]
    pub(crate) raw: bool,
    #[command(flatten)]
    pub(crate) scope: Scope,
}
