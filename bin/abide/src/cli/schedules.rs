//! `abide schedules`.

use std::num::NonZeroU64;

use abide_input::number;
use clap::{Args, Subcommand};

/// Schedules and what to do with them.
#[derive(Debug, Args)]
pub(crate) struct Schedules {
    #[command(subcommand)]
    pub(crate) command: Option<SchedulesCommand>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SchedulesCommand {
    /// List schedules [default]
    List,
    /// Show a schedule with its latest and its next runs
    Show {
        /// Name of the schedule
        name: String,
    },
    /// Create a schedule, or change it; the options that you omit keep their values
    Set(Box<SetSchedule>),
    /// Start no more runs until the schedule is resumed
    Pause {
        /// Name of the schedule
        name: String,
        /// Record the reason for the pause
        #[arg(long, value_name = "TEXT")]
        note: Option<String>,
    },
    /// Continue with the next run; runs that were due during the pause are skipped
    Resume {
        /// Name of the schedule
        name: String,
    },
    /// Start an additional run now, and print the id of its invocation
    Trigger {
        /// Name of the schedule
        name: String,
    },
    /// Start the runs of a past period, one after the other
    Backfill {
        /// Name of the schedule
        name: String,
        /// Set the start of the period, such as `2027-01-31T09:00:00Z`
        #[arg(long, value_name = "TIME")]
        from: String,
        /// Set the end of the period [default: now]
        #[arg(long, value_name = "TIME")]
        until: Option<String>,
    },
    /// Delete a schedule; its invocations continue
    Delete {
        /// Name of the schedule
        name: String,
    },
    /// Create and change schedules as files declare them
    Apply(Apply),
}

/// What a schedule runs, and when.
#[derive(Debug, Args)]
pub(crate) struct SetSchedule {
    /// Name of the schedule
    pub(crate) name: String,
    /// Handler, as `Service/handler` or `Service/key/handler`
    pub(crate) target: String,
    /// Input in JSON; `-` reads it from stdin [default: no input]
    #[arg(allow_negative_numbers = true)]
    pub(crate) input: Option<String>,
    /// Run at the times of this cron expression; can be repeated
    #[arg(long, value_name = "EXPRESSION")]
    pub(crate) cron: Vec<String>,
    /// Set the time zone of cron expressions, such as `Europe/Berlin` [default: UTC]
    #[arg(long, value_name = "NAME")]
    pub(crate) time_zone: Option<String>,
    /// Run at intervals, such as `15m`
    #[arg(long, alias = "every", value_name = "DURATION", conflicts_with = "cron")]
    pub(crate) interval: Option<String>,
    /// Delay all runs of `--interval` by this time; `1h` with an offset of `5m` runs at 0:05, 1:05 and so on
    #[arg(long, value_name = "DURATION")]
    pub(crate) offset: Option<String>,
    /// Set the first possible run, such as `2027-01-31T09:00:00Z`
    #[arg(long, value_name = "TIME")]
    pub(crate) start: Option<String>,
    /// Set the last possible run
    #[arg(long, value_name = "TIME")]
    pub(crate) end: Option<String>,
    /// End the schedule after this number of runs
    #[arg(long, value_name = "COUNT", value_parser = number::parse::<NonZeroU64>)]
    pub(crate) max_runs: Option<NonZeroU64>,
    /// Delay each run by a random duration up to this one
    #[arg(long, value_name = "DURATION")]
    pub(crate) jitter: Option<String>,
    /// Set what happens if the previous run has not ended: `skip`, `queue-one`, `cancel-previous` or `allow` [default:
    /// skip]
    #[arg(long, value_name = "POLICY")]
    pub(crate) overlap: Option<String>,
    /// After an outage, skip runs that are overdue by more than this time [default: the latest missed time runs]
    #[arg(long, value_name = "DURATION")]
    pub(crate) catch_up_window: Option<String>,
    /// Add a header, as `name: value`
    #[arg(short = 'H', long = "header", value_name = "HEADER")]
    pub(crate) headers: Vec<String>,
    /// Use the defaults for the input, the headers and the options that you omit
    #[arg(long)]
    pub(crate) reset: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Apply {
    /// File with schedules in TOML; `-` reads stdin; can be repeated
    #[arg(short = 'f', long = "file", value_name = "FILE", required = true)]
    pub(crate) files: Vec<String>,
    /// Delete schedules that the files do not contain
    #[arg(long)]
    pub(crate) prune: bool,
    /// Print the changes without making them
    #[arg(long)]
    pub(crate) dry_run: bool,
}
