//! Runs random programs while nodes, links, clocks and disks fail. Start it with `scripts/kill-drill`.

use std::process::ExitCode;
use std::time::Duration;

use abide_test_differential::drill::{self, Plan};
use clap::Parser;

/// Runs random programs while nodes, links, clocks and disks fail, and compares the outcomes with the model.
#[derive(Parser)]
struct Arguments {
    /// Duration in minutes.
    #[arg(long, default_value_t = 10.0)]
    minutes: f64,
    /// Seed of the programs and the faults.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of concurrent programs.
    #[arg(long, default_value_t = 6)]
    at_a_time: usize,
    /// Number of nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(3..=7))]
    nodes: u8,
    /// Only kill, stop and freeze nodes, which needs no root privileges.
    #[arg(long)]
    only_signals: bool,
}

#[tokio::main]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let report = drill::run(Plan {
        seed: arguments.seed,
        duration: Duration::from_secs_f64(arguments.minutes * 60.0),
        at_a_time: arguments.at_a_time,
        nodes: arguments.nodes.into(),
        only_signals: arguments.only_signals,
    })
    .await;
    println!("{report}");
    if report.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
