//! What is known about damage to the files of one partition.
//!
//! Any read can find damage: one of the processor, of a query or of a background check. All of them note it here, and
//! the processor waits for such a note. Damage does not close the store, because its other rows remain readable.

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
    /// How often damage was noted.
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
    /// `findings` is from the start of that check: damage that was noted later stays.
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

    /// Calls `pause` if compactions have to be paused (`true`) or resumed. It returns whether it has succeeded.
    pub(crate) fn adjust_compactions(&self, pause: impl FnOnce(bool) -> bool) {
        let mut state = self.0.state.lock();
        let is_damaged = state.damage.is_some();
        if state.compactions_are_paused != is_damaged && pause(is_damaged) {
            state.compactions_are_paused = is_damaged;
        }
    }

    /// Whether the files of an export are intact. Files never change, so those of the previous export are not read
    /// again.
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
