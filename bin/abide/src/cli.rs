//! The command line: commands, options and their help. Start at [`Cli`] and [`Command`].

mod deployments;
mod dev;
mod examples;
mod invocations;
mod limits;
mod path;
mod run;
mod schedules;
mod scope;
mod services;
mod state;
mod streams;
mod target;
mod test;

use abide_terminal::{Heading, Style, with_headings};
use clap::{Args, CommandFactory as _, Parser, Subcommand};

pub(crate) use self::deployments::{Check, Deployments, DeploymentsCommand, Move, Prune, Ramp};
pub(crate) use self::dev::{Dev, Init, Language};
pub(crate) use self::invocations::{
    Complete, Filter, Incidents, IncidentsCommand, Invocations, InvocationsCommand, List, Notify, Replay, Restart,
    RestartAnswer, Selection,
};
pub(crate) use self::limits::{Limits, LimitsCommand, SetLimit, Subject};
pub(crate) use self::path::mount_path;
pub(crate) use self::run::Run;
pub(crate) use self::schedules::{Apply, Schedules, SchedulesCommand, SetSchedule};
pub(crate) use self::services::{MoveServices, Register, ServiceVersion, Services, ServicesCommand};
pub(crate) use self::state::{CopyState, State};
pub(crate) use self::streams::{Follow, Streams, StreamsCommand};
use self::target::GLOBAL;
pub(crate) use self::target::{
    ADMIN_VARIABLE, AUTHORITY_VARIABLE, INGRESS_VARIABLE, KEY_VARIABLE, TOKEN_VARIABLE, Target, target_options,
};
pub(crate) use self::test::Test;

/// Develop and operate services on Abide.
#[derive(Debug, Parser)]
#[command(name = "abide", version = abide_version::VERSION, after_help = examples::ROOT)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) target: Target,
    /// Skip confirmation prompts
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

#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one command")]
pub(crate) enum Command {
    /// Create a small service
    #[command(after_help = examples::INIT)]
    Init(Init),
    /// Run a server on this machine, and register a service again when it changes
    #[command(after_help = examples::DEV)]
    Dev(Dev),
    /// Run the tests of a service beside a temporary server
    #[command(after_help = examples::TEST)]
    Test(Test),
    /// Run a service, and register it in the instance registry or connect it to the cluster
    #[command(after_help = examples::RUN)]
    Run(Run),
    /// List the processes that have connected to the cluster, and their attempts
    #[command(after_help = examples::RUNNERS)]
    Runners,
    /// List and register services
    #[command(after_help = examples::SERVICES)]
    Services(Services),
    /// Check, promote, ramp, roll back and remove deployments
    #[command(after_help = examples::DEPLOYMENTS)]
    Deployments(Deployments),
    /// Call a handler
    #[command(after_help = examples::CALL)]
    Call(Call),
    /// List invocations, explain what they wait for, and control them
    #[command(after_help = examples::INVOCATIONS)]
    Invocations(Invocations),
    /// Group stuck and failed invocations by cause, and show how to repair them
    #[command(after_help = examples::INCIDENTS)]
    Incidents(Incidents),
    /// Invoke handlers at given times
    #[command(after_help = examples::SCHEDULES)]
    Schedules(Schedules),
    /// Limit when invocations start, and pause services
    #[command(after_help = examples::LIMITS)]
    Limits(Limits),
    /// Show and change the state of objects and workflows
    #[command(subcommand, after_help = examples::STATE)]
    State(State),
    /// Enable, list and follow streams
    #[command(after_help = examples::STREAMS)]
    Streams(Streams),
    /// Query invocations, journals, state, services and the cluster with SQL
    #[command(after_help = examples::SQL)]
    Sql {
        /// SQL query
        #[arg(allow_hyphen_values = true, value_parser = abide_terminal::query)]
        query: String,
    },
    /// Offer tools to AI assistants over the Model Context Protocol (MCP)
    #[command(after_help = examples::MCP)]
    Mcp {
        /// Also offer tools that change something, such as calls of handlers
        #[arg(long)]
        allow_changes: bool,
    },
    /// Generate shell completions
    #[command(after_help = examples::COMPLETIONS)]
    Completions {
        /// Shell to generate completions for
        #[arg(value_enum)]
        shell: clap_complete::Shell,
    },
}

/// A request to a handler.
#[derive(Debug, Args)]
pub(crate) struct Call {
    /// Handler, as `Service/handler` or `Service/key/handler`
    pub(crate) target: String,
    /// Input in JSON; `-` reads it from stdin [default: no input]
    #[arg(allow_negative_numbers = true)]
    pub(crate) input: Option<String>,
    /// Call the handler in this scope
    #[arg(long, value_parser = scope::parse)]
    pub(crate) scope: Option<String>,
    /// Print the id of the invocation instead of waiting for its result
    #[arg(long)]
    pub(crate) send: bool,
    /// Start the handler after this time, such as `10s` or `1h 30m`; implies `--send`
    #[arg(long, value_name = "DURATION")]
    pub(crate) delay: Option<String>,
    /// Set an idempotency key; a repeated request with the same key returns the result of the first one
    #[arg(long, value_name = "KEY")]
    pub(crate) idempotency_key: Option<String>,
    /// Add a header, as `name: value`; with a `content-type`, the input need not be JSON
    #[arg(short = 'H', long = "header", value_name = "HEADER")]
    pub(crate) headers: Vec<String>,
}

/// The headings of the list of commands.
const GROUPS: [Heading; 5] = [
    ("Develop", &["init", "dev", "test", "call"]),
    ("Deploy", &["services", "deployments", "run", "runners"]),
    ("Inspect and repair", &["invocations", "incidents", "state", "streams", "sql"]),
    ("Control when handlers start", &["schedules", "limits"]),
    ("Other commands", &["mcp", "completions", "help"]),
];

/// The commands as the program uses them.
pub(crate) fn command() -> clap::Command {
    with_headings(Cli::command(), &GROUPS)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_terminal::manual::{examples, leaves, mentions, visible, words};

    use super::*;

    /// The reference of all commands.
    const PAGE: &str = include_str!("../../../docs/reference/abide.md");

    #[test]
    fn every_command_is_on_the_page() {
        command().debug_assert();
        let mut commands = leaves(&command());
        assert!(commands.len() > 15, "{commands:?}");
        commands.retain(|name| !mentions(PAGE, name));
        assert_eq!(commands, [""; 0]);
    }

    #[test]
    fn every_command_has_one_heading() {
        let command = command();
        let mut declared: Vec<&str> = visible(&command).map(clap::Command::get_name).chain(["help"]).collect();
        let mut listed: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        declared.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, declared);
    }

    #[test]
    fn examples_are_valid_commands() {
        let found = examples(&command(), "abide");
        assert!(found.len() > 10, "{found:?}");
        for example in found {
            let parsed = command().try_get_matches_from(words(&example));
            assert!(parsed.is_ok(), "{example}: {}", parsed.unwrap_err());
        }
    }

    #[test]
    fn completions_contain_commands_and_options() {
        let mut script = Vec::new();
        clap_complete::generate(clap_complete::Shell::Bash, &mut command(), "abide", &mut script);
        let script = String::from_utf8(script).unwrap();
        for word in ["invocations", "restart", "--idempotency-key"] {
            assert!(script.contains(word), "{word}");
        }
    }
}
