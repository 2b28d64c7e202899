//! Selects the module of a command. Start at [`output`].

use crate::cli::{self, Cli, Command};
use crate::failure::Failure;
use crate::server::Server;
use crate::{
    call, deployments, incidents, init, invocations, limits, runners, schedules, services, sql, state, streams,
};

/// Runs a command that ends by itself. Returns the text for stdout.
pub(crate) async fn output(server: &Server, cli: &Cli) -> Result<String, Failure> {
    match &cli.command {
        // They print while they run.
        Command::Dev(_) | Command::Test(_) | Command::Run(_) | Command::Mcp { .. } => Ok(String::new()),
        Command::Completions { shell } => Ok(completions(*shell)),
        Command::Init(options) => init::run(options, cli.json),
        Command::Runners => runners::run(server, cli.json).await,
        Command::Services(options) => services::run(server, options, cli).await,
        Command::Deployments(options) => deployments::run(server, options, cli).await,
        Command::Call(options) => call::run(server, options, cli.json).await,
        Command::Invocations(options) => invocations::run(server, options, cli).await,
        Command::Incidents(options) => incidents::run(server, options, cli).await,
        Command::Schedules(options) => schedules::run(server, options, cli).await,
        Command::Limits(options) => limits::run(server, options, cli).await,
        Command::State(command) => state::run(server, command, cli).await,
        Command::Streams(options) => streams::run(server, options, cli.json).await,
        Command::Sql { query } => sql::run(server, query, cli.json).await,
    }
}

fn completions(shell: clap_complete::Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut cli::command(), "abide", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}
