//! The time of day that the nodes of a cluster agree on. Holds the [`Agreement`] of this process. Start at [`begin`].

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, SystemTime};

pub use crate::decision::{Agreement, ClockFault, Member, POSTPONED_FOR, Reading, Slot, Times};
use crate::simulated;
use crate::timing::{now, sleep, system_time};

/// How long a node that starts waits for the clocks of the others, and how often it looks.
const FIRST_READING: (Duration, Duration) = (Duration::from_secs(2), Duration::from_millis(5));

static PROCESS: Slot = RwLock::new(None);
/// Counts the changes of [`PROCESS`].
static CHANGES: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// [`PROCESS`] after this many changes. Each pass of each leader reads the time, and would otherwise take its lock.
    static COPY: RefCell<(u64, Option<Agreement>)> = const { RefCell::new((0, None)) };
}

/// From now on, this process uses the agreed time. Clocks agree if they differ by at most `bound`.
pub fn begin(bound: Duration, last_run: Option<SystemTime>) {
    let agreement = Agreement::new(bound, last_run, now(), system_time());
    change(|slot| *slot = Some(agreement));
}

/// See [`Agreement::compare`].
pub fn compare(stores_data: bool, others: &[Member]) {
    let before = now();
    let own = system_time();
    let after = now();
    // A process that was suspended between the readings would see a jump.
    if after - before < Duration::from_millis(10) {
        change(|slot| {
            if let Some(agreement) = slot {
                agreement.compare(after, own, stores_data, others);
            }
        });
    }
}

/// Waits until a node that starts has compared its clock, but not for nodes that do not answer.
pub async fn compared() {
    let waits = |agreement: &Agreement| agreement.is_starting(now(), FIRST_READING.0);
    while inspect(waits) == Some(true) {
        sleep(FIRST_READING.1).await;
    }
}

/// What is wrong with the clock of this node.
pub fn fault() -> Option<ClockFault> {
    inspect(|agreement| agreement.fault(now(), system_time())).flatten()
}

/// See [`Agreement::agreed`].
pub fn agreed() -> Option<SystemTime> {
    inspect(|agreement| agreement.agreed(now())).flatten()
}

pub(crate) fn times() -> Times {
    let own = system_time();
    inspect(|agreement| agreement.read(now(), own)).unwrap_or(Times::certain(own))
}

fn inspect<T>(inspect: impl FnOnce(&Agreement) -> T) -> Option<T> {
    if let Some(slot) = simulated::agreement() {
        let slot = slot.read().unwrap_or_else(PoisonError::into_inner);
        return slot.as_ref().map(inspect);
    }
    COPY.with_borrow_mut(|(copied, copy)| {
        let changes = CHANGES.load(Ordering::Acquire);
        if *copied != changes {
            copy.clone_from(&PROCESS.read().unwrap_or_else(PoisonError::into_inner));
            *copied = changes;
        }
        copy.as_ref().map(inspect)
    })
}

fn change(change: impl FnOnce(&mut Option<Agreement>)) {
    let simulated: Option<Arc<Slot>> = simulated::agreement();
    let slot = simulated.as_deref().unwrap_or(&PROCESS).write();
    change(&mut slot.unwrap_or_else(PoisonError::into_inner));
    CHANGES.fetch_add(1, Ordering::Release);
}
