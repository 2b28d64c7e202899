//! Command line of the simulation.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use abide_probe::Probe;
use abide_probe::flaw::{self, Flaw};
use abide_simulation::coverage::Coverage;
use abide_simulation::partitions::scale::{self, Size};
use abide_simulation::runner::{Failure, Scenario, Summary, default_threads, run_all};
use abide_simulation::trace;
use clap::Parser;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The percentage of a search's time that each scenario gets.
const SHARES: [(Scenario, u32); 10] = [
    (Scenario::Partitions, 27),
    (Scenario::Copies, 5),
    (Scenario::Deploys, 3),
    (Scenario::Recoveries, 10),
    (Scenario::Outages, 15),
    (Scenario::Upgrades, 3),
    (Scenario::Operations, 17),
    (Scenario::Backups, 5),
    (Scenario::Log, 10),
    (Scenario::Control, 5),
];

/// Simulate clusters under random faults.
///
/// With `--seed`, run one seed and print what happened. Otherwise, run many seeds and print those
/// that fail.
#[derive(Parser)]
#[command(name = "sim")]
struct Arguments {
    /// The part of the system to simulate.
    #[arg(long, value_enum, default_value = "partitions")]
    scenario: Scenario,
    /// Run one seed and print its trace.
    #[arg(long)]
    seed: Option<u64>,
    /// Number of nodes and partitions in one seed of the scenario `scale`, such as 30x240.
    #[arg(long, value_name = "NODESxPARTITIONS", requires = "seed")]
    size: Option<Size>,
    /// Number of seeds to run.
    #[arg(long, default_value_t = 1000, conflicts_with = "seed")]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0, conflicts_with = "seed")]
    from: u64,
    /// Run new seeds of all scenarios but scale for some minutes, and fail if they miss a rare path [default: 30].
    #[arg(long, value_name = "MINUTES", num_args = 0..=1, default_missing_value = "30")]
    #[arg(conflicts_with_all = ["scenario", "seed", "seeds", "from"])]
    search: Option<u64>,
    /// Turn a deliberate defect on, such as CutWithoutHold, to see which seeds find it.
    #[arg(long, value_parser = parse_flaw, conflicts_with = "search")]
    flaw: Option<Flaw>,
    /// Print how often the seeds have reached each rare path.
    #[arg(long, conflicts_with = "seed")]
    paths: bool,
    /// Number of threads [default: one per core].
    #[arg(long)]
    threads: Option<usize>,
    /// Stop after this many failures.
    #[arg(long, default_value_t = 10)]
    max_failures: u64,
    /// Append failed seeds to this file.
    #[arg(long)]
    keep: Option<PathBuf>,
    /// Messages in the trace, as in the variable RUST_LOG. Those of openraft appear only if the filter names them.
    #[arg(long, default_value = "debug")]
    filter: String,
}

fn parse_flaw(name: &str) -> Result<Flaw, String> {
    let found = Flaw::ALL.into_iter().find(|flaw| format!("{flaw:?}") == name);
    found.ok_or_else(|| format!("use one of {:?}", Flaw::ALL))
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(seed) = arguments.seed {
        return replay(&arguments, seed);
    }
    if let Some(minutes) = arguments.search {
        return search(&arguments, minutes);
    }
    let seeds = arguments.from..arguments.from.saturating_add(arguments.seeds);
    let summary = run_many(&arguments, arguments.scenario, arguments.from, seeds);
    if arguments.paths {
        print_paths(&summary.coverage);
    }
    exit_code(summary.failures == 0)
}

fn replay(arguments: &Arguments, seed: u64) -> ExitCode {
    let scenario = arguments.scenario;
    if arguments.size.is_some() && scenario != Scenario::Scale {
        eprintln!("error: cannot choose the size of this scenario: add `--scenario scale`");
        return ExitCode::from(2);
    }
    let size = arguments.size.unwrap_or(Size::SMALL);
    let run = || match scenario {
        Scenario::Scale => scale::run(seed, size, &|figures| println!("{figures}")),
        _ => scenario.run(seed),
    };
    let run = || flaw::with(arguments.flaw, run);
    let (outcome, trace) = match trace::record(&arguments.filter, run) {
        Ok(recorded) => recorded,
        Err(error) => {
            eprintln!("error: invalid filter '{}': {error}", arguments.filter);
            return ExitCode::from(2);
        }
    };
    print!("{trace}");
    match outcome {
        Ok(()) => {
            println!("seed {seed}: passed");
            ExitCode::SUCCESS
        }
        Err(violation) => {
            println!("seed {seed}: {violation}");
            ExitCode::FAILURE
        }
    }
}

/// Runs seeds that no earlier search has run, and fails if they do not reach all rare paths.
fn search(arguments: &Arguments, minutes: u64) -> ExitCode {
    // Small enough to be typed, and far from the seeds of the tests.
    let from = rand::random_range(1_000_000..1_000_000_000_000);
    let mut failures = 0;
    let mut coverage = Coverage::default();
    for (scenario, percent) in SHARES {
        let end = Instant::now() + Duration::from_secs(60 * minutes) * percent / 100;
        let seeds = (from..).take_while(|_| Instant::now() < end);
        let summary = run_many(arguments, scenario, from, seeds);
        failures += summary.failures;
        coverage.add(summary.coverage);
    }
    print_paths(&coverage);
    let missed = coverage.missed();
    if !missed.is_empty() {
        eprintln!("error: no seed has reached {}", missed.join(", "));
    }
    exit_code(failures == 0 && missed.is_empty())
}

fn run_many(arguments: &Arguments, scenario: Scenario, from: u64, seeds: impl Iterator<Item = u64> + Send) -> Summary {
    let begun = Instant::now();
    let threads = arguments.threads.unwrap_or_else(default_threads);
    let on_failure = |failure: &Failure| {
        println!("{failure}");
        if let Some(path) = arguments.keep.as_ref().filter(|_| failure.flaw.is_none()) {
            let problem = failure.violation.0.replace('\n', " ");
            let line = format!("{} {} {problem}\n", scenario.name(), failure.seed);
            let file = OpenOptions::new().create(true).append(true).open(path);
            if let Err(error) = file.and_then(|mut file| file.write_all(line.as_bytes())) {
                eprintln!("error: cannot write to {}: {error}", path.display());
            }
        }
    };
    let summary = run_all((scenario, arguments.flaw), seeds, threads, arguments.max_failures, on_failure);
    let name = scenario.name();
    let seconds = begun.elapsed().as_secs_f64();
    let seeds = summary.seeds;
    let failures = summary.failures;
    let faults = match summary.coverage.faults {
        0 => String::new(),
        faults => format!(" with {faults} faults"),
    };
    eprintln!("{name}: {seeds} seeds from {from}{faults}, {failures} failures, {seconds:.1} s");
    summary
}

fn print_paths(coverage: &Coverage) {
    for probe in Probe::ALL {
        let count = coverage.paths.get(probe).copied().unwrap_or(0);
        println!("{count:>10} {}", probe.name());
    }
    for (situation, count) in &coverage.situations {
        println!("{count:>10} {situation:?}");
    }
}

fn exit_code(passed: bool) -> ExitCode {
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
