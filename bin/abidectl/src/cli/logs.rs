//! Commands about partition logs.

use abide_input::number;
use clap::{Args, Subcommand};

use super::arguments::{AnyPartitions, SomePartitions};

#[derive(Debug, Subcommand)]
pub(crate) enum Logs {
    /// List logs
    #[command(alias = "ls")]
    List,
    /// Show the segments of logs and their replicas
    Describe {
        #[command(flatten)]
        which: AnyPartitions,
    },
    /// Show the end of logs
    #[command(alias = "find-tail")]
    Tail {
        #[command(flatten)]
        which: AnyPartitions,
    },
    /// Print committed records, without payloads
    Dump(Dump),
    /// Delete records that are no longer needed
    Trim {
        #[command(flatten)]
        which: SomePartitions,
        /// Last record to delete [default: the last that is safe to delete]
        #[arg(long, short_alias = 't', alias = "trim-point", value_name = "LSN", value_parser = number::positive::<u64>)]
        to: Option<u64>,
        /// Delete records even if some replicas have not stored their effects
        #[arg(long, requires = "to")]
        force: bool,
    },
    /// Start a new segment, optionally with other replicas or another leader
    Reconfigure {
        #[command(flatten)]
        which: SomePartitions,
        /// Node ids or names, separated by commas [default: the current replicas]
        #[arg(long, alias = "nodeset", value_name = "NODES", value_delimiter = ',')]
        replicas: Vec<String>,
        /// Node id or name of the new leader [default: the current leader]
        #[arg(long, alias = "sequencer", value_name = "NODE", default_value = "", hide_default_value = true)]
        leader: String,
    },
    /// Close the open segment; the leader continues in a new one
    Seal {
        #[command(flatten)]
        which: SomePartitions,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Dump {
    /// Partition of the log
    #[arg(value_name = "PARTITION", value_parser = number::parse::<u16>)]
    pub(crate) partition: u16,
    /// First record to print [default: the first in the log]
    #[arg(long, value_name = "LSN", value_parser = number::positive::<u64>)]
    pub(crate) from: Option<u64>,
    /// Last record to print [default: the last committed]
    #[arg(long, value_name = "LSN", value_parser = number::positive::<u64>)]
    pub(crate) to: Option<u64>,
    /// Maximum number of records to print
    #[arg(long, value_name = "COUNT", default_value_t = 100, value_parser = number::positive::<u64>)]
    pub(crate) limit: u64,
}
