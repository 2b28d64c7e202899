//! `abidectl`, the command-line tool for operators. It manages the whole cluster through any node.
//!
//! Start at [`commands::run`]. [`cli`] has the commands and their help, [`failure`] the errors and exit codes.

// Output goes through `abide_terminal`, which escapes control characters.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod cli;
mod client;
mod commands;
mod confirm;
mod failure;
mod observe;
mod output;
mod select;

use std::process::ExitCode;

use clap::FromArgMatches as _;
use clap::parser::ValueSource;

use crate::cli::Cli;
use crate::failure::Failure;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let matches = abide_terminal::arguments(cli::help::command());
    let mut cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    cli.target.use_local_cluster(matches.value_source("address") == Some(ValueSource::DefaultValue));
    match run(&cli).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => output::report(&failure),
    }
}

async fn run(cli: &Cli) -> Result<(), Failure> {
    output::use_style(cli.style);
    let text = commands::run(cli).await?;
    output::print(&text)
}
