//! Generates load on an ingress and prints the result as one line of JSON.
//!
//! In a closed loop, `--in-flight N` calls are always in progress. In an open loop, `--rate R` calls per second start
//! at fixed times, and latencies include the delay of calls that start late (no coordinated omission). With `--pid`,
//! the result contains the CPU time, peak memory and written bytes of the server. A wrong result counts as an error.
//!
//! `abide-bench-endpoint` serves the handlers. Start at [`run::run`].

mod client;
mod process;
mod report;
mod response;
mod run;
mod workload;

use std::num::NonZeroU64;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgGroup, Parser};

use crate::run::Load;
use crate::workload::{Parameters, Workload};

/// Generates load on an ingress and prints the result as one line of JSON.
#[derive(Parser)]
#[command(group(ArgGroup::new("mode").required(true).args(["in_flight", "rate"])))]
struct Arguments {
    /// Base URL of an ingress. Can be repeated; calls use all in turn.
    #[arg(long = "url", required = true)]
    urls: Vec<String>,
    /// Kind of call.
    #[arg(long, value_enum)]
    workload: Workload,
    /// Closed loop: number of concurrent calls.
    #[arg(long)]
    in_flight: Option<usize>,
    /// Open loop: number of calls per second.
    #[arg(long)]
    rate: Option<f64>,
    /// Open loop: start this many calls at the same time, so that they share records as in a busy cluster.
    #[arg(long, default_value_t = NonZeroU64::MIN, requires = "rate")]
    burst: NonZeroU64,
    /// Seconds to measure.
    #[arg(long, default_value_t = 10.0)]
    duration: f64,
    /// Seconds of load before the measurement.
    #[arg(long, default_value_t = 2.0)]
    warmup: f64,
    /// Timeout of a call in seconds.
    #[arg(long, default_value_t = 30.0)]
    deadline: f64,
    /// Open loop: up to this many clients wait at a time and leave at the deadline without an error. Further calls are
    /// left out.
    #[arg(long, requires = "rate")]
    impatient: Option<usize>,
    /// Closed loop: stop after this many calls have succeeded.
    #[arg(long, requires = "in_flight")]
    count: Option<u64>,
    #[command(flatten)]
    parameters: Parameters,
    /// Id of a server process to measure. Can be repeated.
    #[arg(long = "pid")]
    pids: Vec<u32>,
    /// File with the certificate of the authority of servers with `https` URLs.
    #[arg(long)]
    cacert: Option<PathBuf>,
    /// Token to send with each call.
    #[arg(long)]
    token: Option<String>,
    /// Label in the result.
    #[arg(long, default_value = "")]
    label: String,
}

// Wake-ups between threads would cost more than the requests.
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let load = Load {
        urls: arguments.urls,
        workload: arguments.workload,
        parameters: arguments.parameters,
        count: arguments.count,
        in_flight: arguments.in_flight,
        rate: arguments.rate,
        burst: arguments.burst,
        warmup: Duration::from_secs_f64(arguments.warmup),
        duration: Duration::from_secs_f64(arguments.duration),
        deadline: Duration::from_secs_f64(arguments.deadline),
        impatient: arguments.impatient,
        pids: arguments.pids,
        authority: arguments.cacert,
        token: arguments.token,
    };
    match run::run(&load).await {
        Ok(outcome) => {
            println!("{}", report::line(&arguments.label, &load, &outcome));
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
