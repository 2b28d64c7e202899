//! The surroundings of all nodes: the seed, the clock, the network and the result of a run.
//!
//! Start at [`run`].

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use abide_clock::simulated::{self, Simulated};
use abide_clock::{Instant, now};
use parking_lot::Mutex;
use tokio::runtime::{Builder, RngSeed};
use tokio::sync::Notify;

use crate::network::Network;
use crate::panics;
use crate::random::Random;
use crate::trace;

/// What a run has in common. Clones share it.
#[derive(Clone)]
pub struct World(Arc<Inner>);

struct Inner {
    seed: u64,
    begun: Instant,
    network: Network,
    violation: Mutex<Option<String>>,
    violated: Notify,
}

/// A rule that did not hold.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Violation(pub String);

impl World {
    fn new(seed: u64) -> Self {
        Self(Arc::new(Inner {
            seed,
            begun: now(),
            network: Network::new(seed),
            violation: Mutex::default(),
            violated: Notify::new(),
        }))
    }

    /// The seed of the run.
    pub fn seed(&self) -> u64 {
        self.0.seed
    }

    /// The random choices of a part of the simulation.
    pub fn random(&self, part: &str) -> Random {
        Random::new(self.0.seed, part)
    }

    /// The simulated time since the run began.
    pub fn elapsed(&self) -> Duration {
        now() - self.0.begun
    }

    /// The network between the nodes.
    pub fn network(&self) -> &Network {
        &self.0.network
    }

    /// Reports that a rule does not hold, which ends the run. Only the first report counts.
    pub fn fail(&self, violation: impl Into<String>) {
        let violation = violation.into();
        tracing::error!(%violation, "violation");
        self.0.violation.lock().get_or_insert(violation);
        self.0.violated.notify_one();
    }

    async fn violation(&self) -> Violation {
        loop {
            if let Some(violation) = self.0.violation.lock().clone() {
                return Violation(violation);
            }
            self.0.violated.notified().await;
        }
    }
}

thread_local! {
    /// How many tasks ran on this thread since the clock moved.
    static POLLS: Cell<u32> = const { Cell::new(0) };
}

/// More polls at the same time are an endless loop.
const POLLS_MAX: u32 = 1_000_000;

fn before_poll() {
    panics::propagate();
    POLLS.set(POLLS.get() + 1);
    assert!(POLLS.get() < POLLS_MAX, "tasks wake each other endlessly");
}

fn advance() {
    panics::propagate();
    POLLS.set(0);
    assert!(simulated::advance(), "all tasks wait forever");
}

/// Runs a scenario on a new world and a simulated clock until it ends, reports a violation, or panics.
///
/// # Errors
/// A rule did not hold, or code panicked.
pub fn run<F: Future<Output = Result<(), Violation>>>(
    seed: u64,
    scenario: impl FnOnce(World) -> F,
) -> Result<(), Violation> {
    panics::record();
    crate::coverage::begin_run();
    let _clock = Simulated::begin();
    abide_clock::random::seed(seed);
    let runtime = Builder::new_current_thread()
        .on_thread_park(advance)
        .on_before_task_poll(|_| before_poll())
        .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
        .build()
        .map_err(|error| Violation(format!("cannot start a runtime: {error}")))?;
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        runtime.block_on(async {
            trace::begin();
            let world = World::new(seed);
            let outcome = tokio::select! {
                biased;
                violation = world.violation() => Err(violation),
                outcome = scenario(world.clone()) => outcome,
            };
            world.network().close();
            outcome
        })
    }));
    drop(runtime);
    match (panics::take(), outcome) {
        (Some(panic), _) => Err(Violation(panic)),
        (None, Ok(outcome)) => outcome,
        (None, Err(_)) => Err(Violation("a panic without a message".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use abide_clock::sleep;
    use tokio::sync::oneshot;

    use super::*;

    /// Returns a value that wakes a task when it is dropped.
    fn awaited_sender() -> oneshot::Sender<()> {
        let (sender, receiver) = oneshot::channel();
        tokio::spawn(receiver);
        sender
    }

    #[test]
    fn a_panic_is_reported_although_dropped_tasks_wake_others() {
        let outcome = run(0, |_| async {
            for _ in 0..20 {
                tokio::spawn(async {
                    let _senders = [awaited_sender(), awaited_sender()];
                    pending::<()>().await;
                });
            }
            sleep(Duration::from_secs(1)).await;
            tokio::spawn(async { panic!("a broken rule") });
            pending().await
        });
        assert!(outcome.is_err_and(|violation| violation.0.ends_with("a broken rule")));
    }
}
