//! Counts the faults that runs have injected and the rare paths that they have reached. Start at [`take`].

use std::cell::RefCell;
use std::collections::BTreeMap;

use abide_probe::{self as probe, Probe};

use crate::situation::Situation;

thread_local! {
    /// Of the run on this thread.
    static CURRENT: RefCell<Coverage> = RefCell::default();
    /// Of the earlier runs on this thread, since the last [`take`].
    static EARLIER: RefCell<Coverage> = RefCell::default();
}

/// What one or more runs have done.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Coverage {
    /// The number of faults in whole clusters.
    pub faults: u64,
    /// How often each rare path was reached.
    pub paths: BTreeMap<Probe, u64>,
    /// The number of runs that have reached each situation.
    pub situations: BTreeMap<Situation, u64>,
}

impl Coverage {
    /// Adds the counts of other runs.
    pub fn add(&mut self, other: Self) {
        self.faults += other.faults;
        for (probe, count) in other.paths {
            *self.paths.entry(probe).or_default() += count;
        }
        for (situation, count) in other.situations {
            *self.situations.entry(situation).or_default() += count;
        }
    }

    /// The rare paths that were never reached.
    pub fn missed(&self) -> Vec<&'static str> {
        let missed = Probe::ALL.iter().filter(|probe| !self.paths.contains_key(probe));
        missed.map(|probe| probe.name()).collect()
    }

    /// Those of `situations` that were never reached.
    pub fn missed_among(&self, situations: &[Situation]) -> Vec<Situation> {
        situations.iter().copied().filter(|situation| !self.situations.contains_key(situation)).collect()
    }
}

/// Returns the counts of this thread, and begins again at zero.
pub fn take() -> Coverage {
    begin_run();
    EARLIER.take()
}

/// Sets the counts of the last run aside, so that [`count`] does not include them.
pub(crate) fn begin_run() {
    collect();
    EARLIER.with_borrow_mut(|earlier| earlier.add(CURRENT.take()));
}

/// Counts a fault.
pub(crate) fn count_fault() {
    CURRENT.with_borrow_mut(|current| current.faults += 1);
}

/// Notes that the run on this thread has reached a situation.
pub(crate) fn reach(situation: Situation) {
    tracing::info!(?situation, "reached");
    CURRENT.with_borrow_mut(|current| current.situations.insert(situation, 1));
}

/// How often the run on this thread has reached a path.
pub(crate) fn count(probe: Probe) -> u64 {
    collect();
    CURRENT.with_borrow(|current| current.paths.get(&probe).copied().unwrap_or(0))
}

fn collect() {
    let paths = probe::take();
    CURRENT.with_borrow_mut(|current| current.add(Coverage { paths, ..Coverage::default() }));
}
