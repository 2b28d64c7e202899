//! Commands about metadata documents.

use abide_input::number;
use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub(crate) enum Metadata {
    /// Print a document, or list all keys
    Get {
        /// Key, such as `nodes`, `partition-table`, `log/0` or `schema`
        key: Option<String>,
        /// Same as the argument
        #[arg(short = 'k', long = "key", value_name = "KEY", conflicts_with = "key", hide = true)]
        key_flag: Option<String>,
        /// Read from the leader of the metadata servers instead of the cache of the node
        #[arg(long)]
        linearizable: bool,
    },
    /// Replace a document
    Put {
        #[command(flatten)]
        target: Document,
        /// New value as JSON; `-` reads from stdin
        #[arg(long, value_name = "JSON")]
        value: String,
    },
    /// Change a document with a JSON Patch (RFC 6902)
    Patch {
        #[command(flatten)]
        target: Document,
        /// Patch as a JSON array; `-` reads from stdin
        #[arg(short = 'p', long, value_name = "JSON")]
        patch: String,
    },
}

/// The document to change.
#[derive(Debug, Args)]
pub(crate) struct Document {
    /// Key, such as `nodes`, `partition-table`, `log/0` or `schema`
    #[arg(short = 'k', long)]
    pub(crate) key: String,
    /// Fail unless the document has this version; 0 if it must not exist [default: the current version]
    #[arg(long, value_parser = number::parse::<u64>)]
    pub(crate) version: Option<u64>,
    /// Show the difference without changing anything
    #[arg(short = 'n', long)]
    pub(crate) dry_run: bool,
}
