//! Commands about the cluster as a whole and its nodes.

use abide_input::number;
use abide_types::ReplicationSpec;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::arguments::{NodeNames, Wait, node_id};
use super::examples;

#[derive(Debug, Args)]
pub(crate) struct Top {
    /// Print the activity of one interval and exit
    #[arg(long)]
    pub(crate) once: bool,
    /// Set the time between updates, in milliseconds
    #[arg(long, value_name = "MS", default_value = "1000", value_parser = interval)]
    pub(crate) interval: Duration,
}

fn interval(text: &str) -> Result<Duration, String> {
    let valid = Duration::from_millis(100)..=Duration::from_hours(1);
    let interval = Some(super::arguments::millis(text)?).filter(|millis| valid.contains(millis));
    interval.ok_or_else(|| "use 100ms to 1h".to_owned())
}

#[derive(Debug, Args)]
pub(crate) struct Provision {
    /// Set the number of partitions, which cannot be changed later [default: `default-num-partitions` of the node]
    #[arg(long, short_alias = 'n', value_name = "COUNT", value_parser = number::positive::<u16>)]
    pub(crate) num_partitions: Option<u16>,
    /// Set how many replicas must store a write, such as `2`, or the numbers of zones and replicas, such as `{zone: 2,
    /// node: 3}` [default: `default-replication` of the node]
    #[arg(short = 'r', long, value_name = "REPLICATION", aliases = ["log-replication", "partition-replication"])]
    pub(crate) replication: Option<ReplicationSpec>,
    /// Succeed without changes if the cluster already exists
    #[arg(long)]
    pub(crate) if_needed: bool,
    /// Restore a backup from this location; it sets the number of partitions
    #[arg(long, value_name = "URL", conflicts_with = "num_partitions")]
    pub(crate) from_backup: Option<String>,
    /// Backup to restore [default: the latest]
    #[arg(long, value_name = "BACKUP", requires = "from_backup")]
    pub(crate) backup: Option<String>,
    /// Call no service and join no consumer group of the backup until `abidectl backup resume`
    #[arg(long, requires = "from_backup")]
    pub(crate) paused: bool,
    /// Call the services and join the consumer groups of the backup at once; stop the old cluster first
    #[arg(long, requires = "from_backup", conflicts_with = "paused")]
    pub(crate) resume: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Nodes {
    /// List nodes
    #[command(alias = "ls")]
    List {
        /// Also show locations, versions, features and addresses
        #[arg(long)]
        extra: bool,
    },
    /// Move leaders, replicas, logs and the metadata vote to other nodes
    Drain {
        #[command(flatten)]
        nodes: NodeNames,
        /// Continue if fewer replicas remain than a write needs
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        wait: Wait,
    },
    /// End the drain of nodes, so that they get replicas and leaders again
    #[command(alias = "activate")]
    Undrain {
        #[command(flatten)]
        nodes: NodeNames,
    },
    /// Let the node at `--address` serve with a data directory that has last run at another address
    ConfirmMove,
    /// Remove nodes permanently
    Remove {
        #[command(flatten)]
        nodes: NodeNames,
        /// Remove dead nodes before their replicas are replaced, unless that could lose records
        #[arg(long)]
        force: bool,
        /// Keep the write quorum, because new nodes will join under the same names
        #[arg(long)]
        replace: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum MetadataServer {
    /// List metadata servers
    #[command(aliases = ["ls", "list-servers"])]
    List,
    /// Let metadata servers vote again
    AddNode {
        #[command(flatten)]
        nodes: NodeNames,
    },
    /// Stop metadata servers from voting; they keep a copy of the metadata
    RemoveNode {
        #[command(flatten)]
        nodes: NodeNames,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Config {
    /// Show the replication and the progress of changes
    Get,
    /// Change the replication while the cluster serves requests
    #[command(after_help = examples::CONFIG_EXAMPLES)]
    Set(SetConfig),
}

#[derive(Debug, Args)]
pub(crate) struct SetConfig {
    /// Set how many replicas must store a write, such as `2` (of three replicas), or the numbers of zones and replicas,
    /// such as `{zone: 2, node: 3}`
    #[arg(short = 'r', long, value_name = "REPLICATION")]
    pub(crate) replication: Option<ReplicationSpec>,
    /// Set the number of replicas
    #[arg(long, value_name = "COUNT", value_parser = number::parse::<u8>)]
    pub(crate) replicas: Option<u8>,
    /// Set the number of replicas that must store a write; 0 is a majority
    #[arg(long, value_name = "COUNT", value_parser = number::parse::<u8>)]
    pub(crate) write_quorum: Option<u8>,
    /// Set the minimum number of zones with replicas
    #[arg(long, value_name = "COUNT", value_parser = number::parse::<u8>)]
    pub(crate) zones: Option<u8>,
    /// Set the minimum number of regions with replicas
    #[arg(long, value_name = "COUNT", value_parser = number::parse::<u8>)]
    pub(crate) regions: Option<u8>,
    /// Show the difference without changing anything
    #[arg(short = 'n', long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

#[derive(Debug, Args)]
pub(crate) struct LogFilter {
    /// Node ids, separated by commas [default: all]
    #[arg(long, value_name = "NODES", value_delimiter = ',', value_parser = node_id, global = true)]
    pub(crate) node: Vec<u32>,
    #[command(subcommand)]
    pub(crate) command: Option<LogFilterCommand>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum LogFilterCommand {
    /// Show the log filters (default)
    Show,
    /// Change the log filter until the next restart
    Set {
        /// Filter in the syntax of RUST_LOG, such as `info,abide_processor=debug`
        filter: String,
    },
    /// Restore the configured log filter
    Reset,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Upgrade {
    /// Show whether nodes can still return to the last release, and until when
    Status,
    /// Postpone the finalization until you run `abidectl upgrade finalize`
    Hold,
    /// Enable the formats of the new release now, which cannot be undone
    Finalize,
}
