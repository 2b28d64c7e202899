//! `abide limits`.

use std::time::Duration;

use abide_input::duration;
use abide_input::time::{self, Direction};
use clap::{Args, Subcommand};

/// The rule book and what to do with it.
#[derive(Debug, Args)]
pub(crate) struct Limits {
    #[command(subcommand)]
    pub(crate) command: Option<LimitsCommand>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum LimitsCommand {
    /// List rules, with the invocations that run and wait under them [default]
    List,
    /// Create or change a rule; options that are not given keep their values
    Set(SetLimit),
    /// Start no more attempts of a service, handler, key, deployment, client or scope; its limits stay
    Pause {
        #[command(flatten)]
        subject: Subject,
        /// Resume at this time, such as `1h`, `2027-01-31T09:00:00Z`, or the local times `14:30` and `tomorrow`
        #[arg(long, value_name = "TIME", value_parser = |text: &str| time::on_this_machine(text, Direction::Future))]
        until: Option<jiff::Timestamp>,
        /// Record the reason for the pause
        #[arg(long, value_name = "TEXT")]
        note: Option<String>,
        /// Store the pause although its subject is not registered, or its scope is named like a service
        #[arg(long)]
        force: bool,
    },
    /// End a pause, so that attempts start again
    Resume {
        #[command(flatten)]
        subject: Subject,
    },
    /// Delete a rule
    Delete {
        #[command(flatten)]
        subject: Subject,
    },
}

/// What a rule applies to.
#[derive(Debug, Args)]
pub(crate) struct Subject {
    /// Subject: a scope, `key:Service/key`, `service:Service`, `service:Service/handler`, `deployment:ID` or
    /// `client:Name`
    pub(crate) subject: String,
    /// Select the key only in this scope [default: the key in all scopes]
    #[arg(long, value_parser = super::scope::parse)]
    pub(crate) scope: Option<String>,
}

/// The settings of a rule.
#[derive(Debug, Args)]
pub(crate) struct SetLimit {
    #[command(flatten)]
    pub(crate) subject: Subject,
    /// Limit how many attempts run at the same time; `none` removes the limit
    #[arg(long, value_name = "COUNT")]
    pub(crate) concurrency: Option<String>,
    /// Let handlers that wait for a promise, an awakeable or a signal count toward `--concurrency`
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) count_callbacks: Option<bool>,
    /// Limit how many attempts start, such as `100/second`, `20/minute` or `1000/day`; `none` removes the limit
    #[arg(long, value_name = "RATE")]
    pub(crate) rate: Option<String>,
    /// Let this many attempts start at once after a quiet time; `none` restores the default
    #[arg(long, value_name = "COUNT")]
    pub(crate) burst: Option<String>,
    /// Give invocations a head start in seconds; with 30, they start before others that arrived up to 30 seconds
    /// earlier
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub(crate) priority: Option<u32>,
    /// Describe the rule
    #[arg(long, value_name = "TEXT")]
    pub(crate) description: Option<String>,
    /// Store the rule although its subject is not registered, or its scope is named like a service
    #[arg(long)]
    pub(crate) force: bool,
}

fn seconds(text: &str) -> Result<u32, String> {
    let length = duration::or_count_of(Duration::from_secs, text)?;
    let seconds = u32::try_from(length.as_secs()).ok();
    seconds.filter(|_| length.subsec_nanos() == 0).ok_or_else(|| "use whole seconds, such as 30 or 5m".to_owned())
}
