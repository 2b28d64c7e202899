//! What is known about damage to the files of one partition.
//!
//! Any read can find damage, whether it comes from the processor, a query or a background check. The reader records the
//! damage in the partition's [`Health`], on which the processor waits. Damage does not close the store, because its
//! other rows remain readable.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::path::Path;
use std::sync::Arc;
use std::task::Poll;

use futures::task::AtomicWaker;
use parking_lot::Mutex;

use crate::files;

/// Tells whether the files of a partition are damaged. Clones share their state, which lasts as long as the process.
#[derive(Debug, Clone, Default)]
pub struct Health(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    state: Mutex<State>,
    waiter: AtomicWaker,
}

#[derive(Debug, Default)]
struct State {
    damage: Option<String>,
    /// The number of times that damage was noted. A check compares it to see whether damage was noted while it ran.
    findings: u64,
    compactions_are_paused: bool,
    /// The files of the last export that were found intact.
    exported: BTreeSet<String>,
}

impl Health {
    /// The first damage that was found, with the name of its file if that is known.
    pub fn damage(&self) -> Option<String> {
        self.0.state.lock().damage.clone()
    }

    /// Waits until damage is known, and returns it. Only one task may wait.
    pub async fn damaged(&self) -> String {
        poll_fn(|cx| {
            self.0.waiter.register(cx.waker());
            self.damage().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    pub(crate) fn note_damage(&self, reason: String) {
        let mut state = self.0.state.lock();
        state.damage.get_or_insert(reason);
        state.findings += 1;
        drop(state);
        self.0.waiter.wake();
    }

    pub(crate) fn findings(&self) -> u64 {
        self.0.state.lock().findings
    }

    /// Forgets the damage after a check of all files has passed, for example because an operator has restored a file.
    /// `findings` is the result of [`Self::findings`] at the start of that check. If damage was noted since then,
    /// nothing changes.
    pub(crate) fn note_intact(&self, findings: u64) {
        let mut state = self.0.state.lock();
        if state.findings == findings {
            state.damage = None;
        }
    }

    /// Forgets everything, because the files were deleted.
    pub(crate) fn reset(&self) {
        *self.0.state.lock() = State::default();
    }

    /// Keeps compactions paused exactly while damage is known. Calls `pause(true)` to pause them and `pause(false)` to
    /// resume them. `pause` returns whether it has succeeded; if not, the next call tries again.
    pub(crate) fn adjust_compactions(&self, pause: impl FnOnce(bool) -> bool) {
        let mut state = self.0.state.lock();
        let is_damaged = state.damage.is_some();
        if state.compactions_are_paused != is_damaged && pause(is_damaged) {
            state.compactions_are_paused = is_damaged;
        }
    }

    /// Returns `true` if the files of an export are intact and the partition has no known damage. Files never change,
    /// so those that passed the check of the previous export are not read again.
    pub(crate) fn check_export(&self, dir: &Path, names: &[String]) -> bool {
        let checked = self.0.state.lock().exported.clone();
        let is_new = |name: &&String| !checked.contains(*name);
        let has_rows = |name: &&String| name.ends_with(".sst") || name.ends_with(".blob");
        let mut new = names.iter().filter(has_rows).filter(is_new);
        let is_intact = new.all(|name| files::check(&dir.join(name), &mut |_| ()).is_ok());
        let mut state = self.0.state.lock();
        if is_intact {
            state.exported = names.iter().cloned().collect();
        }
        is_intact && state.damage.is_none()
    }
}
