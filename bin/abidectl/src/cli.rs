//! The command line: commands, options and their help.
//!
//! Start at [`Cli`] and [`Command`]. Each group of commands has a file in this folder. The program gets the commands
//! from [`help::command`], which adds headings to their list.

mod access;
mod arguments;
mod cluster;
mod examples;
pub(crate) mod help;
mod logs;
mod metadata;
mod partitions;
mod snapshots;
mod storage;

use std::path::PathBuf;
use std::time::Duration;

use abide_terminal::Style;
use clap::{Args, Parser, Subcommand};

pub(crate) use self::access::{Access, Ca, Token};
pub(crate) use self::arguments::NodeNames;
pub(crate) use self::cluster::{
    Config, LogFilter, LogFilterCommand, MetadataServer, Nodes, Provision, SetConfig, Top, Upgrade,
};
pub(crate) use self::logs::{Dump, Logs};
pub(crate) use self::metadata::{Document, Metadata};
pub(crate) use self::partitions::{LeadershipCommand, Partitions, Placement, Sort};
pub(crate) use self::snapshots::{Backup, BackupSchedule, Snapshots};
pub(crate) use self::storage::{Compact, Recover, RecoverStep, Salvage, Storage};

/// Manage Abide clusters.
#[derive(Debug, Parser)]
#[command(name = "abidectl", version = abide_version::VERSION, after_help = examples::ROOT_EXAMPLES)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) target: Target,
    /// Skip confirmation prompts, except those of `recover`
    #[arg(short = 'y', long, global = true, help_heading = GLOBAL)]
    pub(crate) yes: bool,
    /// Print JSON, one object per line
    #[arg(long, global = true, help_heading = GLOBAL)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) style: Style,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The heading of options that every command has.
const GLOBAL: &str = "Global options";

/// The node to connect to.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = GLOBAL)]
pub(crate) struct Target {
    /// Connect to the first of these node ports that responds, separated by commas. A local cluster started by
    /// `cluster.sh` or `abide dev` replaces the default
    #[arg(
        short = 's',
        long,
        value_name = "URL",
        env = "ABIDECTL_ADDRESS",
        hide_env_values = true,
        value_delimiter = ',',
        default_value = "http://localhost:5122",
        global = true
    )]
    pub(crate) address: Vec<String>,
    /// Connect with TLS, with the files ca.pem, operator.pem and operator.key in this folder
    #[arg(long, value_name = "DIR", env = "ABIDECTL_CERTIFICATES", hide_env_values = true, global = true)]
    pub(crate) certificates: Option<PathBuf>,
    /// Limit the time to connect, in milliseconds
    #[arg(long, value_name = "MS", default_value = "3000", value_parser = arguments::millis, global = true)]
    connect_timeout: Duration,
    /// Limit the time of each request, in milliseconds
    #[arg(long, value_name = "MS", default_value = "13000", value_parser = arguments::millis, global = true)]
    request_timeout: Duration,
}

impl Target {
    /// Fills in what the user has not set from a cluster on this machine. An explicit address decides which cluster
    /// that is, if any.
    pub(crate) fn use_local_cluster(&mut self, has_default_address: bool) {
        let cluster = if has_default_address {
            abide_local_cluster::find(5122)
        } else {
            abide_local_cluster::find_at(&self.address.join(","))
        };
        let Some(cluster) = cluster else { return };
        self.certificates = self.certificates.take().or(cluster.certificates);
        if has_default_address {
            self.address = cluster.nodes.into_iter().map(|entry| entry.node).collect();
        }
    }

    /// The same nodes, for requests that can take `min`.
    pub(crate) fn with_request_timeout_min(&self, min: Duration) -> Self {
        Self { request_timeout: self.request_timeout.max(min), ..self.clone() }
    }

    pub(crate) fn connect_timeout(&self) -> Duration {
        self.connect_timeout
    }

    pub(crate) fn request_timeout(&self) -> Duration {
        self.request_timeout
    }
}

/// The commands, in the order of [`help::GROUPS`].
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show cluster health, problems and suggested fixes
    #[command(after_help = "The exit code is 1 if the cluster is not healthy.")]
    Status {
        /// Also list all partitions and replicas
        #[arg(long)]
        extra: bool,
    },
    /// Show live node activity
    Top(Top),
    /// Query invocations, journals, state, services and the cluster with SQL
    #[command(after_help = examples::SQL_EXAMPLES)]
    Sql {
        /// SQL query
        #[arg(allow_hyphen_values = true, value_parser = abide_terminal::query)]
        query: String,
        /// Same as `--json`
        #[arg(long, hide = true)]
        jsonl: bool,
    },
    /// Check whether one node is ready
    #[command(after_help = "The exit code is 0 if the node is ready, otherwise 1.")]
    Health,
    /// Create a cluster
    #[command(after_help = examples::PROVISION_EXAMPLES)]
    Provision(Provision),
    /// List, drain and remove nodes
    #[command(subcommand, after_help = examples::NODES_EXAMPLES)]
    Nodes(Nodes),
    /// List partitions, and control their leaders and replicas
    #[command(subcommand, after_help = examples::PARTITIONS_EXAMPLES)]
    Partitions(Partitions),
    /// Show and change the replication of the cluster
    #[command(subcommand)]
    Config(Config),
    /// Show, postpone or finalize an upgrade
    #[command(subcommand)]
    Upgrade(Upgrade),
    /// Show and change the log filters of running nodes
    #[command(after_help = examples::LOG_FILTER_EXAMPLES)]
    LogFilter(LogFilter),
    /// Manage tokens, and certificates for TLS
    #[command(subcommand, after_help = examples::ACCESS_EXAMPLES)]
    Access(Access),
    /// List and create partition snapshots
    #[command(subcommand)]
    Snapshots(Snapshots),
    /// Create, verify and restore cluster backups
    #[command(subcommand, after_help = examples::BACKUP_EXAMPLES)]
    Backup(Backup),
    /// Recover from the best remaining copies after losing too many disks
    #[command(after_help = examples::RECOVER_NOTE)]
    Recover(Recover),
    /// Inspect, trim and reconfigure partition logs
    #[command(subcommand, after_help = examples::LOGS_EXAMPLES)]
    Logs(Logs),
    /// Show and edit metadata documents
    #[command(subcommand)]
    Metadata(Metadata),
    /// List metadata servers, and control which of them vote
    #[command(subcommand)]
    MetadataServer(MetadataServer),
    /// Compact and salvage the databases of nodes
    #[command(subcommand)]
    Storage(Storage),
    /// Generate shell completions
    #[command(after_help = examples::COMPLETIONS_EXAMPLES)]
    Completions {
        /// Shell to generate completions for
        #[arg(value_enum)]
        shell: clap_complete::Shell,
    },
}
