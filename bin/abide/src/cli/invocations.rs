//! `abide invocations` and `abide incidents`.

use std::path::PathBuf;

use abide_input::number;
use abide_input::text::shell_word;
use abide_input::time::{self, Direction, TimeError};
use clap::{Args, Subcommand, ValueEnum};
use jiff::Timestamp;

use super::examples;
use super::scope::{self, Scope};

/// Invocations and what to do with them.
#[derive(Debug, Args)]
pub(crate) struct Invocations {
    #[command(subcommand)]
    pub(crate) command: Option<InvocationsCommand>,
    #[command(flatten)]
    pub(crate) list: List,
}

#[derive(Debug, Subcommand)]
pub(crate) enum InvocationsCommand {
    /// List the latest invocations [default]
    List(List),
    /// Show an invocation and its steps
    Show {
        /// Id of the invocation
        id: String,
        #[command(flatten)]
        scope: Scope,
    },
    /// Explain what an invocation waits for
    Why {
        /// Id of the invocation
        id: String,
        #[command(flatten)]
        scope: Scope,
    },
    /// Cancel invocations; their handlers can clean up
    #[command(after_help = examples::CANCEL)]
    Cancel {
        #[command(flatten)]
        selection: Selection,
        /// Cancel only the matches whose callers have awaited them and have stopped waiting
        #[arg(long, conflicts_with = "ids")]
        abandoned: bool,
        /// Also interrupt a compensation, such as a refund after an earlier cancellation
        #[arg(long, requires = "ids", conflicts_with = "abandoned")]
        interrupt: bool,
    },
    /// End invocations and the invocations that they have called at once, without cleaning up
    #[command(after_help = examples::KILL)]
    Kill {
        #[command(flatten)]
        selection: Selection,
        /// End paused or retrying invocations with their last error, so that they stay incidents and can be repaired;
        /// their callees continue, and their callers may compensate
        #[arg(long)]
        as_failure: bool,
    },
    /// Stop the attempts of invocations until they are resumed
    Pause(Selection),
    /// Continue paused invocations, and retry failing ones now
    #[command(after_help = examples::RESUME)]
    Resume {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        deployment: Deployment,
        /// Replay each journal on that deployment first, and leave those that do not fit where they are
        #[arg(long, requires = "deployment")]
        check: bool,
        /// Also resume the matches whose callers have awaited them and have stopped waiting
        #[arg(long, conflicts_with = "ids")]
        include_abandoned: bool,
        /// Leave out those matches, which is the default
        #[arg(long, conflicts_with_all = ["ids", "include_abandoned"], hide = true)]
        skip_abandoned: bool,
    },
    /// Start completed invocations again, from the beginning or from a step
    #[command(after_help = examples::RESTART)]
    Restart(Restart),
    /// Take failed invocations out of their incidents, so that no repair restarts them
    Dismiss {
        #[command(flatten)]
        selection: Selection,
        /// Dismiss the failures of this question from the plan of a repair, with their callers and callees
        #[arg(long)]
        shape: Option<String>,
        /// Plan the repair for this deployment, to get the same questions as `restart --deployment`
        #[arg(long, value_name = "DEPLOYMENT", requires = "shape")]
        deployment: Option<String>,
    },
    /// Delete completed invocations
    Purge(Selection),
    /// End the next sleep of an invocation, or start a scheduled one now
    Wake {
        /// Id of the invocation
        id: String,
        #[command(flatten)]
        scope: Scope,
    },
    /// Resolve or reject an awakeable
    #[command(after_help = examples::COMPLETE)]
    Complete(Complete),
    /// Print the journal of an invocation without secret headers, for `replay`
    Export {
        /// Id of the invocation
        id: String,
        #[command(flatten)]
        scope: Scope,
    },
    /// Replay an export against a local service, for example in a debugger; needs no server
    Replay(Replay),
}

#[derive(Debug, Default, PartialEq, Args)]
pub(crate) struct List {
    /// Key, idempotency key, value of a label, `label=value` or `Service/key`
    pub(crate) name: Option<String>,
    #[command(flatten)]
    pub(crate) filter: Filter,
    /// List at most this number of invocations [default: 50, or all with `--json`]
    #[arg(long, value_name = "COUNT", value_parser = number::parse::<usize>)]
    pub(crate) limit: Option<usize>,
}

/// Conditions for invocations.
#[derive(Debug, Clone, Default, PartialEq, Args)]
pub(crate) struct Filter {
    /// Select invocations of this service
    #[arg(long)]
    pub(crate) service: Option<String>,
    /// Select invocations of this handler
    #[arg(long)]
    pub(crate) handler: Option<String>,
    /// Select invocations with this status, such as `backing-off`, `paused`, `unfinished`, `succeeded` or `failed`;
    /// `held` selects those that wait for a pause or a rule
    #[arg(long)]
    pub(crate) status: Option<String>,
    /// Select invocations on the deployment with this id or URL
    #[arg(long, value_name = "DEPLOYMENT")]
    pub(crate) on: Option<String>,
    /// Select invocations with this key, idempotency key or label
    #[arg(long, value_name = "NAME")]
    pub(crate) search: Option<String>,
    /// Select the invocations of this incident from `abide incidents`
    #[arg(long, value_name = "ID")]
    pub(crate) incident: Option<String>,
    /// Select invocations in this scope, and look up names there
    #[arg(long, value_parser = scope::parse)]
    pub(crate) scope: Option<String>,
    /// Select invocations created at this time or later, such as `2h`, `yesterday` or `2027-01-31 09:00`
    #[arg(long, value_name = "TIME", value_parser = past_time)]
    pub(crate) since: Option<Timestamp>,
    /// Select invocations created before this time
    #[arg(long, value_name = "TIME", value_parser = past_time)]
    pub(crate) until: Option<Timestamp>,
}

impl Filter {
    /// The options that select the same invocations in another command line.
    pub(crate) fn options(&self) -> String {
        let [since, until] = [self.since, self.until].map(|time| time.map(|time| time.to_string()));
        let options = [
            ("--service", &self.service),
            ("--handler", &self.handler),
            ("--status", &self.status),
            ("--on", &self.on),
            ("--search", &self.search),
            ("--incident", &self.incident),
            ("--scope", &self.scope),
            ("--since", &since),
            ("--until", &until),
        ];
        let given = options.into_iter().filter_map(|(option, value)| {
            let value = value.as_ref()?;
            let separator = if value.starts_with('-') { '=' } else { ' ' };
            Some(format!("{option}{separator}{}", shell_word(value)))
        });
        Vec::from_iter(given).join(" ")
    }
}

fn past_time(text: &str) -> Result<Timestamp, TimeError> {
    time::on_this_machine(text, Direction::Past)
}

/// Invocations by their ids, or by conditions.
#[derive(Debug, Args)]
pub(crate) struct Selection {
    /// Ids of invocations
    #[arg(value_name = "ID", required_unless_present_any = CONDITIONS.into_iter().chain(["scope"]), conflicts_with_all = CONDITIONS)]
    pub(crate) ids: Vec<String>,
    #[command(flatten)]
    pub(crate) filter: Filter,
}

const CONDITIONS: [&str; 8] = ["service", "handler", "status", "on", "search", "incident", "since", "until"];

#[derive(Debug, Args)]
pub(crate) struct Complete {
    /// Id of the awakeable, or of an invocation that waits for only one
    pub(crate) id: String,
    /// Value in JSON; `-` reads it from stdin [default: no value]
    #[arg(allow_negative_numbers = true)]
    pub(crate) value: Option<String>,
    /// Reject the awakeable with this message
    #[arg(long, value_name = "REASON", conflicts_with = "value")]
    pub(crate) reject: Option<String>,
    #[command(flatten)]
    pub(crate) scope: Scope,
}

#[derive(Debug, Args)]
pub(crate) struct Replay {
    /// File from `abide invocations export`
    pub(crate) file: PathBuf,
    /// Replay the journal against the service at this URL
    #[arg(long, value_name = "URL", default_value = "http://localhost:9080")]
    pub(crate) at: String,
}

#[derive(Debug, Args)]
pub(crate) struct Restart {
    /// Id of the invocation
    #[arg(required_unless_present_any = CONDITIONS.into_iter().chain(["scope"]), conflicts_with_all = CONDITIONS)]
    pub(crate) id: Option<String>,
    #[command(flatten)]
    pub(crate) filter: Filter,
    /// Repeat this step and the following ones: its number or name in `abide invocations show`; needs an id or
    /// `--incident` [default: all steps]
    #[arg(long, value_name = "STEP")]
    pub(crate) from: Option<String>,
    /// Restart even if this discards the result of an awakeable that a kept step may have requested; the new invocation
    /// waits for a new result
    #[arg(long, requires = "from")]
    pub(crate) force: bool,
    /// Continue from the failed steps, together with the failed callers and callees, and repeat no finished step
    #[arg(long, conflicts_with = "from")]
    pub(crate) repair: bool,
    /// Restart although the plan has left the invocations out for this reason; `cancelled` includes killed ones
    #[arg(long, value_name = "REASON", value_delimiter = ',')]
    pub(crate) accept: Vec<String>,
    /// Restart only the failures of this question from the plan of a repair
    #[arg(long, conflicts_with = "force")]
    pub(crate) shape: Option<String>,
    /// Answer that question; with a filter, only `start-over` runs all steps again
    #[arg(long, value_enum, conflicts_with_all = ["repair", "from"], requires_if("continue", "shape"))]
    pub(crate) answer: Option<RestartAnswer>,
    /// Only show which steps would be kept, which would run again, and what would be left out
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) deployment: Deployment,
}

/// What a person has decided for failed invocations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum RestartAnswer {
    /// Keep the earlier steps, and retry the failed ones with the same payment keys
    Continue,
    /// Run all steps again, with new values of `ctx.rand`
    StartOver,
}

/// Where an invocation continues.
#[derive(Debug, Args)]
pub(crate) struct Deployment {
    /// Continue on this deployment: `keep`, `latest`, an id or a URL
    #[arg(long, value_name = "DEPLOYMENT")]
    pub(crate) deployment: Option<String>,
}

/// Which incidents to show.
#[derive(Debug, Args)]
pub(crate) struct Incidents {
    #[command(subcommand)]
    pub(crate) command: Option<IncidentsCommand>,
    /// Show only the incidents of this service
    #[arg(long)]
    pub(crate) service: Option<String>,
    /// Show at most this number of incidents [default: 10, or all with `--json`]
    #[arg(long, value_name = "COUNT", value_parser = number::parse::<usize>)]
    pub(crate) limit: Option<usize>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum IncidentsCommand {
    /// Set, show or remove the handler that is told of new incidents
    #[command(after_help = examples::NOTIFY)]
    Notify(Notify),
}

#[derive(Debug, Args)]
pub(crate) struct Notify {
    /// Handler to call, as Service/handler or Service/key/handler [default: show the current one]
    pub(crate) handler: Option<String>,
    /// Call no handler any more
    #[arg(long, conflicts_with = "handler")]
    pub(crate) remove: bool,
}
