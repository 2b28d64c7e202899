//! Commands about partition snapshots and cluster backups.

use std::num::NonZeroU32;
use std::time::Duration;

use abide_input::time::{self, Direction};
use abide_input::{address, duration, number};
use abide_types::ReplicationSpec;
use clap::{Args, Subcommand};

use super::arguments::AnyPartitions;

#[derive(Debug, Subcommand)]
pub(crate) enum Snapshots {
    /// List snapshots
    #[command(alias = "ls")]
    List {
        #[command(flatten)]
        which: AnyPartitions,
    },
    /// Create snapshots and wait until they are stored
    #[command(alias = "create-snapshot")]
    Create {
        #[command(flatten)]
        which: AnyPartitions,
        /// Reuse a snapshot that contains this record; 0 always creates a new one
        #[arg(long, value_name = "LSN", default_value_t = 0, value_parser = number::parse::<u64>)]
        min_lsn: u64,
        /// After the snapshots, trim the logs up to the records that all reachable replicas have stored
        #[arg(long)]
        trim_log: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Backup {
    /// Create a consistent backup of the cluster
    Create {
        /// Destination: `s3://bucket/prefix`, `gs://...`, `az://...` or a folder; all nodes must have access
        #[arg(long, value_name = "URL", value_parser = address::store)]
        to: String,
    },
    /// Show or set the schedule by which the cluster creates backups
    Schedule(BackupSchedule),
    /// List backups
    #[command(alias = "ls")]
    List {
        /// Location of the backups
        #[arg(long, value_name = "URL", value_parser = address::store)]
        at: String,
    },
    /// Read a backup and compare its checksums
    Verify {
        /// Id of the backup [default: the latest]
        #[arg(value_name = "BACKUP")]
        id: Option<String>,
        /// Location of the backups
        #[arg(long, value_name = "URL", value_parser = address::store)]
        at: String,
    },
    /// Create a cluster from a backup, with either `--paused` or `--resume`
    Restore {
        /// Id of the backup [default: the latest, unless the backups have several histories]
        #[arg(value_name = "BACKUP")]
        id: Option<String>,
        /// Location of the backups
        #[arg(long, value_name = "URL", value_parser = address::store)]
        from: String,
        /// Set how many replicas must store a write, such as `2`, or the numbers of zones and replicas, such as `{zone:
        /// 2, node: 3}` [default: as in the backup]
        #[arg(short = 'r', long, value_name = "REPLICATION")]
        replication: Option<ReplicationSpec>,
        /// Restore the latest backup before this time, such as `2h`, `2027-01-31T09:00:00Z` or the local time
        /// `2027-01-31 09:00`
        #[arg(long, value_name = "TIME", conflicts_with = "id", value_parser = |text: &str| time::on_this_machine(text, Direction::Past))]
        before: Option<jiff::Timestamp>,
        /// Call no service and join no consumer group until `abidectl backup resume`
        #[arg(long)]
        paused: bool,
        /// Call the services and join the consumer groups of the backup at once; stop the old cluster first
        #[arg(long, conflicts_with = "paused")]
        resume: bool,
        /// Create the cluster without reading the backup first; damage then shows in `abidectl status`
        #[arg(long)]
        no_verify: bool,
    },
    /// Let a cluster that was restored with `--paused` call services
    Resume {
        /// List the services and consumer groups that the cluster would contact, and leave it paused
        #[arg(long)]
        dry_run: bool,
    },
    /// Delete a backup, except for files that other backups need
    Delete {
        /// Id of the backup
        #[arg(value_name = "BACKUP")]
        id: String,
        /// Location of the backups
        #[arg(long, value_name = "URL", value_parser = address::store)]
        at: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct BackupSchedule {
    /// Create a backup at this interval, such as `5m`
    #[arg(long, value_name = "DURATION", requires = "to", value_parser = duration::explained)]
    pub(crate) every: Option<Duration>,
    /// Keep this many intact scheduled backups, and delete older ones [default: as before, or 48]
    #[arg(long, value_name = "COUNT", requires = "to", value_parser = number::parse::<NonZeroU32>)]
    pub(crate) keep: Option<NonZeroU32>,
    /// Destination, as for `create`
    #[arg(long, value_name = "URL", requires = "every", value_parser = address::store)]
    pub(crate) to: Option<String>,
    /// Remove the schedule; its backups stay
    #[arg(long, conflicts_with = "to")]
    pub(crate) off: bool,
}
