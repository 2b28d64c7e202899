//! Counts the steps of tasks and threads, so that the watchdog finds the ones that are stuck.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

/// All activities that may still be in use.
static ALL: Mutex<Vec<Weak<Activity>>> = Mutex::new(Vec::new());

thread_local! {
    /// The activity of a supervised thread.
    static OF_THREAD: RefCell<Option<Arc<Activity>>> = const { RefCell::new(None) };
}

/// When a task or thread is stuck.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limit {
    /// The longest step.
    pub(crate) step: Duration,
    /// Whether waiting counts as a step.
    pub(crate) is_periodic: bool,
}

/// What the watchdog saw.
#[derive(Debug, Default)]
struct Checked {
    changes: u64,
    /// The number of ticks since the last change.
    ticks: u32,
}

/// The steps of one task or thread.
#[derive(Debug)]
pub(crate) struct Activity {
    pub(crate) name: Arc<str>,
    /// Increases at the start and at the end of each step, so it is odd during a step.
    changes: AtomicU64,
    pub(crate) limit: Limit,
    checked: Mutex<Checked>,
}

impl Activity {
    /// Registers a new activity with the watchdog.
    pub(crate) fn register(name: Arc<str>, limit: Limit) -> Arc<Self> {
        let activity = Arc::new(Self { name, changes: AtomicU64::new(0), limit, checked: Mutex::default() });
        let mut all = ALL.lock();
        // Without a watchdog, nothing else removes the ones that have ended.
        if all.len() == all.capacity() {
            all.retain(|activity| activity.strong_count() > 0);
        }
        all.push(Arc::downgrade(&activity));
        activity
    }

    /// Records the start or the end of a step.
    pub(crate) fn note_change(&self) {
        self.changes.fetch_add(1, Ordering::Relaxed);
    }

    /// Called once per `tick`. Returns whether the current step has reached its limit.
    ///
    /// Counts ticks instead of time, so that a process that was suspended does not find all its
    /// tasks stuck.
    pub(crate) fn is_stuck(&self, tick: Duration) -> bool {
        let changes = self.changes.load(Ordering::Relaxed);
        let mut checked = self.checked.lock();
        let waits = changes.is_multiple_of(2) && !self.limit.is_periodic;
        if waits || checked.changes != changes {
            *checked = Checked { changes, ticks: 0 };
            return false;
        }
        checked.ticks += 1;
        self.limit.step <= tick * checked.ticks
    }

    /// All activities of this process.
    pub(crate) fn all() -> Vec<Arc<Self>> {
        let mut all = ALL.lock();
        all.retain(|activity| activity.strong_count() > 0);
        all.iter().filter_map(Weak::upgrade).collect()
    }

    /// Makes this the activity of the current thread.
    pub(crate) fn enter_thread(self: Arc<Self>) {
        OF_THREAD.set(Some(self));
    }
}

/// Marks one step of a supervised thread, such as a write to a disk, until the result is dropped.
///
/// A step that takes much too long is reported as a failure. Has no effect on other threads.
pub fn busy() -> Busy {
    let activity = OF_THREAD.with_borrow(Clone::clone);
    if let Some(activity) = &activity {
        activity.note_change();
    }
    Busy(activity)
}

/// A step of a thread. See [`busy`].
#[must_use = "the step ends when this is dropped"]
#[derive(Debug)]
pub struct Busy(Option<Arc<Activity>>);

impl Drop for Busy {
    fn drop(&mut self) {
        if let Some(activity) = &self.0 {
            activity.note_change();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_secs(1);

    fn register(name: &str, is_periodic: bool) -> Arc<Activity> {
        let step = 3 * TICK;
        Activity::register(name.into(), Limit { step, is_periodic })
    }

    #[test]
    fn only_a_long_step_is_stuck() {
        let task = register("a task", false);
        let periodic = register("a periodic task", true);
        let stuck = |activity: &Activity| (0..10).any(|_| activity.is_stuck(TICK));
        assert!(!stuck(&task), "it waits");
        assert!(stuck(&periodic), "it should not wait");
        for _ in 0..10 {
            task.note_change();
            assert!(!task.is_stuck(TICK), "each tick sees another step");
            task.note_change();
        }
        task.note_change();
        assert!(stuck(&task));
        task.note_change();
        assert!(!stuck(&task), "the step has ended");
    }
}
