//! Runs seeds on all cores.

use std::{fmt, thread};

use abide_probe::flaw::{self, Flaw};
use clap::ValueEnum;
use parking_lot::Mutex;

use crate::coverage::{self, Coverage};
use crate::partitions::scale::{self, Size};
use crate::world::{self, Violation};
use crate::{control, log, partitions};

/// A part of the system that is simulated on its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// The replicated log: log servers, takeovers, leaders and readers.
    Log,
    /// Metadata servers, their clients, and controllers.
    Control,
    /// Whole nodes with partitions, and clients that call handlers.
    Partitions,
    /// Whole nodes with a random operator, who tests what status and the commands promise.
    Operations,
    /// Clusters of any shape, in which any nodes fail for any time.
    Outages,
    /// Losses of any disks, and `abidectl recover`.
    Recoveries,
    /// Clones and restored backups beside their original.
    Copies,
    /// Upgrades that are held, undone and finalized.
    Upgrades,
    /// Rolling updates of a service at one address, which change its code version.
    Deploys,
    /// A backup during a failover, and its restore.
    Backups,
    /// Whole nodes in three zones, which grow, restart and fail under load.
    Scale,
}

/// A seed that violates a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The scenario.
    pub scenario: Scenario,
    /// The seed.
    pub seed: u64,
    /// The deliberate defect of the run.
    pub flaw: Option<Flaw>,
    /// The violated rule.
    pub violation: Violation,
}

impl Scenario {
    /// Runs one seed.
    ///
    /// # Errors
    /// A rule did not hold, or code panicked.
    pub fn run(self, seed: u64) -> Result<(), Violation> {
        match self {
            Self::Log => world::run(seed, log::scenario::run),
            Self::Control => control::scenario::run(seed),
            Self::Partitions => partitions::scenario::run(seed),
            Self::Operations => partitions::promises::scenario::run(seed),
            Self::Recoveries => partitions::recoveries::run(seed),
            Self::Copies => partitions::copies::run(seed),
            Self::Outages => partitions::outages::run(seed),
            Self::Upgrades => partitions::upgrades::run(seed),
            Self::Deploys => partitions::deploys::run(seed),
            Self::Backups => partitions::scenario::run_backup(seed),
            Self::Scale => scale::run(seed, Size::SMALL, &|_| {}),
        }
    }

    /// The name on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Control => "control",
            Self::Partitions => "partitions",
            Self::Operations => "operations",
            Self::Recoveries => "recoveries",
            Self::Outages => "outages",
            Self::Copies => "copies",
            Self::Upgrades => "upgrades",
            Self::Deploys => "deploys",
            Self::Backups => "backups",
            Self::Scale => "scale",
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.scenario.name();
        let seed = self.seed;
        let violation = &self.violation;
        writeln!(f, "seed {seed}: {violation}")?;
        write!(f, "  scripts/sim --scenario {name} --seed {seed}")?;
        self.flaw.map_or(Ok(()), |flaw| write!(f, " --flaw {flaw:?}"))
    }
}

/// What some seeds have found.
#[derive(Debug, Clone, Default)]
pub struct Summary {
    /// The number of seeds that have run.
    pub seeds: u64,
    /// The number of those that have failed.
    pub failures: u64,
    /// What they have reached.
    pub coverage: Coverage,
}

/// One for each core.
pub fn default_threads() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// Runs `seeds` of a scenario on `threads` threads, with or without a deliberate defect. Passes each failure to
/// `on_failure`, and stops after `failures_max` of them.
pub fn run_all(
    (scenario, flaw): (Scenario, Option<Flaw>),
    seeds: impl Iterator<Item = u64> + Send,
    threads: usize,
    failures_max: u64,
    on_failure: impl Fn(&Failure) + Send + Sync,
) -> Summary {
    let seeds = Mutex::new(seeds);
    let summary = Mutex::new(Summary::default());
    let next = || (summary.lock().failures < failures_max).then(|| seeds.lock().next())?;
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while let Some(seed) = next() {
                    let outcome = flaw::with(flaw, || scenario.run(seed));
                    let mut summary = summary.lock();
                    summary.seeds += 1;
                    summary.coverage.add(coverage::take());
                    if let Err(violation) = outcome {
                        summary.failures += 1;
                        on_failure(&Failure { scenario, seed, flaw, violation });
                    }
                }
            });
        }
    });
    summary.into_inner()
}
