//! The attempts that the services have seen of handlers that always fail. Start at [`Visits::add`].
//!
//! A handler runs no more often than its policy allows, plus once for each failure that a lost leader may not have
//! committed.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_clock::{Instant, now};
use abide_types::InvocationId;
use parking_lot::Mutex;

/// The attempts of `Flaky` before it is paused, and of `Doomed` and `Patient` before they fail.
pub(crate) const ATTEMPTS_MAX: u32 = 3;

/// One attempt.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Visit {
    pub(crate) at: Instant,
    /// False if the endpoint has answered 429.
    pub(crate) has_run: bool,
}

/// The attempts of each invocation. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Visits(Arc<Mutex<BTreeMap<InvocationId, History>>>);

#[derive(Default)]
struct History {
    visits: Vec<Visit>,
    /// The failures that the cluster may have forgotten.
    excused: u32,
}

impl Visits {
    /// Notes an attempt that fails now.
    pub(crate) fn add(&self, id: InvocationId, has_run: bool) -> Result<(), String> {
        let mut all = self.0.lock();
        let History { visits, excused } = all.entry(id).or_default();
        visits.push(Visit { at: now(), has_run });
        let runs = visits.iter().filter(|visit| visit.has_run).count() as u32;
        if ATTEMPTS_MAX + *excused < runs {
            return Err(format!("{id} has run {runs} times, and {excused} failures may be lost"));
        }
        Ok(())
    }

    /// The cluster may have forgotten this many failures.
    pub(crate) fn excuse(&self, id: InvocationId, failures: u32) {
        self.0.lock().entry(id).or_default().excused += failures;
    }

    /// A backup was restored, which can lack all failures.
    pub(crate) fn restored(&self) {
        for history in self.0.lock().values_mut() {
            history.excused += ATTEMPTS_MAX;
        }
    }

    pub(crate) fn of(&self, id: InvocationId) -> Vec<Visit> {
        self.0.lock().entry(id).or_default().visits.clone()
    }
}
