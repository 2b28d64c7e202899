//! `abide deployments`.

use std::ffi::OsString;

use abide_admin_types::pruning::KEEP_DEFAULT;
use abide_input::number;
use clap::{Args, Subcommand};

use super::path::mount_path;

/// Deployments and their traffic.
#[derive(Debug, Args)]
pub(crate) struct Deployments {
    #[command(subcommand)]
    pub(crate) command: Option<DeploymentsCommand>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DeploymentsCommand {
    /// List deployments with their shares of new invocations, and what still needs them [default]
    List,
    /// Replay journals against a deployment or a build, and name the first step that differs
    ///
    /// No step is executed, but code outside of steps runs. Exits with 1 unless all journals are compatible.
    ///
    /// With a command, it starts a build on this machine, and sends it the journals of the deployments that it would
    /// replace. That registers nothing, and needs only the role viewer.
    Check(Check),
    /// Send all new invocations of a deployment's services to that deployment
    Promote {
        /// Deployment
        deployment: String,
    },
    /// Shift new invocations to a deployment in stages, and roll back if a handler fails or hangs there
    Ramp(Ramp),
    /// End a ramp, or return new invocations to the earlier deployment
    Rollback {
        /// Deployment, or the name of one of its services [default: the only one that can be rolled back]
        deployment: Option<String>,
    },
    /// Move the unfinished invocations that pass the check to another deployment
    Move(Move),
    /// Remove a deployment that has no traffic, and that no invocation, schedule or subscription needs
    Remove {
        /// Deployment
        deployment: String,
        /// Remove the deployment even if it is in use; invocations that are pinned to it cannot continue
        #[arg(long)]
        force: bool,
    },
    /// Remove all deployments that nothing needs, except standbys and the latest ones of each service
    ///
    /// Prints its plan and asks for confirmation. Retained failures stay, but can restart only on another deployment.
    Prune(Prune),
}

#[derive(Debug, Args)]
pub(crate) struct Prune {
    /// Keep this many of the latest deployments of each service for rollbacks, including the current one
    #[arg(long, value_name = "COUNT", default_value_t = KEEP_DEFAULT, value_parser = number::parse::<u32>)]
    pub(crate) keep: u32,
    /// List the deployments that would be removed, and remove none
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Check {
    /// Deployment to check
    #[arg(required_unless_present = "command", conflicts_with_all = ["command", "port", "path"])]
    pub(crate) deployment: Option<String>,
    /// Replay only completed invocations, so that code outside of steps cannot disturb running ones
    #[arg(long, conflicts_with = "unfinished_only")]
    pub(crate) completed_only: bool,
    /// Replay only invocations that have not completed
    #[arg(long)]
    pub(crate) unfinished_only: bool,
    /// Pass even if some invocations are unchecked, because their handlers do not replay
    #[arg(long)]
    pub(crate) allow_unchecked: bool,
    /// Replay only invocations of this deployment [default: all invocations of the checked deployment's services;
    /// for a build, those of the current deployments of its services]
    #[arg(long, value_name = "DEPLOYMENT")]
    pub(crate) from: Option<String>,
    /// Reach the build at this port [default: a free port in the variable PORT; on Linux, also any other port on which
    /// it listens]
    #[arg(long, value_parser = number::parse::<u16>)]
    pub(crate) port: Option<u16>,
    /// Find the handlers of the build at this path [default: /]
    #[arg(long, value_parser = mount_path)]
    pub(crate) path: Option<String>,
    /// Command that starts the build to check
    #[arg(last = true)]
    pub(crate) command: Vec<OsString>,
}

#[derive(Debug, Args)]
pub(crate) struct Ramp {
    /// Deployment that gets the traffic
    pub(crate) deployment: String,
    /// Send these ascending percentages of new invocations to the deployment, one per stage; 100 promotes it
    #[arg(long, value_name = "PERCENT,…", value_delimiter = ',', default_value = "5,25,100", value_parser = percent)]
    pub(crate) steps: Vec<i64>,
    /// Stay in each stage for at least this time
    #[arg(long, value_name = "DURATION", default_value = "10m")]
    pub(crate) every: String,
    /// Stay in each stage until this many invocations have succeeded on the deployment [default: 1]
    #[arg(long, value_name = "COUNT", value_parser = number::parse::<u64>)]
    pub(crate) min_invocations: Option<u64>,
    /// Show the progress until the last stage, and exit with 1 after a rollback
    #[arg(long)]
    pub(crate) wait: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Move {
    /// Deployment that has the invocations
    pub(crate) from: String,
    /// Move the invocations to this deployment
    #[arg(long, value_name = "DEPLOYMENT")]
    pub(crate) to: String,
    /// Move only the invocations whose replay differs or throws on their own deployment, because its code was replaced
    #[arg(long)]
    pub(crate) incompatible_only: bool,
    /// Count the invocations that would move, and move none
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Also move invocations that wait for an awakeable or a signal; the check cannot detect inserted awakeables or
    /// renamed signals
    #[arg(long)]
    pub(crate) force: bool,
    /// Resume paused invocations after moving them
    #[arg(long)]
    pub(crate) resume: bool,
    /// Also move invocations with a running attempt; their running steps are repeated
    #[arg(long)]
    pub(crate) interrupt: bool,
}

fn percent(text: &str) -> Result<i64, &'static str> {
    let number = text.trim().trim_end_matches('%').trim_end().parse();
    number.map_err(|_| "use a whole number from 1 to 100")
}
