//! Commands about partitions, their leaders and their replicas.

use clap::{Subcommand, ValueEnum};

use super::arguments::{AnyPartitions, SomePartitions};

/// The order of rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Sort {
    Partition,
    // By the node of the leader, or of each replica.
    Node,
    // Rows that are not active come first.
    Active,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Partitions {
    /// List partitions
    #[command(alias = "ls")]
    List {
        /// List replicas instead of partitions
        #[arg(long)]
        replicas: bool,
        /// Sort rows; `active` puts inactive ones first
        #[arg(long, value_enum, value_name = "ORDER", default_value_t = Sort::Partition)]
        sort: Sort,
    },
    /// Find the partition and the leader of an invocation or a key
    Locate {
        /// Invocation id (`inv_...`), or the key of a virtual object or workflow
        #[arg(value_name = "INVOCATION|KEY")]
        target: String,
        /// Locate the key in this scope
        #[arg(long)]
        scope: Option<String>,
    },
    /// Transfer leadership to another replica
    #[command(after_help = "Balancing and failures can move the leader again. To prevent this, \
        use `partitions leadership pin`.")]
    Move {
        #[command(flatten)]
        which: SomePartitions,
        /// Node id or name of the new leader
        #[arg(long, value_name = "NODE")]
        to: String,
    },
    /// Show, pin and freeze leaders
    #[command(subcommand)]
    Leadership(LeadershipCommand),
    /// Show, set and freeze the nodes that store replicas
    #[command(subcommand)]
    Placement(Placement),
}

#[derive(Debug, Subcommand)]
pub(crate) enum LeadershipCommand {
    /// Show leaders, pins and freezes
    Show {
        #[command(flatten)]
        which: AnyPartitions,
    },
    /// Prefer one node as the leader
    Pin {
        #[command(flatten)]
        which: SomePartitions,
        /// Node id or name of the preferred leader
        #[arg(long, value_name = "NODE")]
        node: String,
    },
    /// Remove the preference for a leader
    Unpin {
        #[command(flatten)]
        which: SomePartitions,
    },
    /// Keep the current leaders until they fail
    Freeze {
        #[command(flatten)]
        which: SomePartitions,
        /// Reason to show to other operators
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
    /// Allow balancing to move leaders again
    Unfreeze {
        #[command(flatten)]
        which: SomePartitions,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Placement {
    /// Show current and future replicas, and freezes
    Show {
        #[command(flatten)]
        which: AnyPartitions,
    },
    /// Move replicas to other nodes
    #[command(after_help = "Balancing and failures can move the replicas again. To prevent this, use `--freeze`.")]
    Set {
        #[command(flatten)]
        which: SomePartitions,
        /// Node ids or names, separated by commas
        #[arg(long, value_name = "NODES", value_delimiter = ',', required = true)]
        replicas: Vec<String>,
        /// Freeze the new placement for this reason
        #[arg(long, value_name = "REASON", default_value = "", hide_default_value = true)]
        freeze: String,
    },
    /// Keep the current replicas, even if their nodes fail
    Freeze {
        #[command(flatten)]
        which: SomePartitions,
        /// Reason to show to other operators
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
    /// Allow the cluster to move replicas again
    Unfreeze {
        #[command(flatten)]
        which: SomePartitions,
    },
}
