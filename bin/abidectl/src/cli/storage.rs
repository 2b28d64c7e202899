//! Commands for recovery and for the databases of nodes.

use clap::{Args, Subcommand, ValueEnum};

use super::arguments::node_id;

#[derive(Debug, Args)]
pub(crate) struct Recover {
    #[command(subcommand)]
    pub(crate) step: Option<RecoverStep>,
    /// Show the plan, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Plan without the snapshot repository, if it cannot be read
    #[arg(long)]
    pub(crate) without_snapshots: bool,
    /// Use a copy that gets further than the others, even if its history is not proven
    #[arg(long)]
    pub(crate) accept_unproven: bool,
    /// Look for backups here too, beside the destinations that the cluster knows
    #[arg(long, value_name = "URL", value_parser = abide_input::address::store)]
    pub(crate) backups: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RecoverStep {
    /// Delete the stores and snapshots that were set aside
    Purge,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Storage {
    /// Compact databases to free the disk space of deleted data immediately
    Compact(Compact),
    /// Keep the readable rows of a partition whose last copy is damaged, and list what is lost
    Salvage(Salvage),
}

#[derive(Debug, Args)]
pub(crate) struct Salvage {
    /// Id of the partition
    #[arg(value_name = "PARTITION", value_parser = abide_input::number::parse::<u16>)]
    pub(crate) partition: u16,
    /// List what would be lost without changing the store
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Compact {
    /// Node ids, separated by commas [default: all]
    #[arg(long, short_alias = 'n', value_name = "NODES", value_delimiter = ',', value_parser = node_id)]
    pub(crate) node: Vec<u32>,
    /// Databases, separated by commas [default: all]
    #[arg(long, short_alias = 'd', value_enum, value_name = "DATABASES", value_delimiter = ',')]
    pub(crate) database: Vec<Database>,
    /// Wait for at most this time; the nodes continue afterwards
    #[arg(long, value_name = "SECONDS", default_value = "1800", value_parser = super::arguments::seconds)]
    pub(crate) timeout: std::time::Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Database {
    // The state of services.
    Partitions,
    // The log server.
    Log,
    // The metadata server.
    Metadata,
}
