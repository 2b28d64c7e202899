//! `abide`, the command-line tool for developers of services. It uses only the HTTP APIs of a server.
//!
//! Start at [`commands::output`]. [`cli`] has the commands and their help, [`server`] the HTTP client, [`failure`] the
//! errors and exit codes.

// Output goes through `abide_terminal`, which escapes control characters.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod arguments;
mod call;
mod cli;
mod clients;
mod commands;
mod deployments;
mod dev;
mod failure;
mod format;
mod incidents;
mod init;
mod invocations;
mod json;
mod limits;
mod local;
mod mcp;
mod messages;
mod progress;
mod replayer;
mod run;
mod runners;
mod schedules;
mod scope;
mod server;
mod services;
mod sql;
mod state;
mod streams;
mod test;

use std::process::ExitCode;

use clap::FromArgMatches as _;
use clap::parser::ValueSource;

use crate::cli::{Cli, Command, Invocations, InvocationsCommand, State};
use crate::failure::Failure;
use crate::server::Server;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let matches = abide_terminal::arguments(cli::command());
    let mut cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let is_default = |option: &str| matches.value_source(option) == Some(ValueSource::DefaultValue);
    cli.target.use_local_cluster(is_default);
    // The HTTP client requires a provider even without TLS. Another one cannot be installed yet.
    #[allow(deprecated, reason = "the post-quantum provider needs another C library")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    abide_terminal::use_style(cli.style);
    match run(&cli).await {
        Ok(code) => ExitCode::from(code),
        Err(failure) => {
            let report =
                if failure.is_from_handler() { abide_terminal::report_unmasked } else { abide_terminal::report };
            report(&failure, failure.hint().as_deref());
            ExitCode::from(failure.exit_code())
        }
    }
}

/// Returns the exit code.
async fn run(cli: &Cli) -> Result<u8, Failure> {
    let server = Server::new(&cli.target)?;
    match &cli.command {
        Command::Dev(options) => return dev::run(options, cli.json).await.map(|()| 0),
        Command::Test(options) => return test::run(options).await,
        Command::Run(options) => return run::run(options, &cli.target, &server).await,
        Command::Mcp { allow_changes } => {
            return mcp::run(&server, &cli.target, *allow_changes).await.map(|()| 0);
        }
        _ => {}
    }
    let result = commands::output(&server, cli).await;
    let text = match &result {
        Ok(text) | Err(Failure::Partial { done: text, .. }) => text,
        Err(_) => "",
    };
    let print = match &cli.command {
        Command::Call(_)
        | Command::State(State::Get { name: Some(_), .. })
        | Command::Invocations(Invocations { command: Some(InvocationsCommand::Export { .. }), .. }) => {
            abide_terminal::payload
        }
        _ => abide_terminal::piece,
    };
    // A closed pipe, as with `head`, is not an error.
    print(text).map_err(Failure::Output)?;
    result.map(|_| 0)
}
