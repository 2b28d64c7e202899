//! Reports the faults of handlers that a test may not notice, or that would make it wait forever. Start at
//! [`Findings`].

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use abide_terminal::{inline, note};
use reqwest::Method;
use tokio::sync::mpsc;

use crate::dev::event::{CONTEXT_HINT, CallEvent, Change, DEADLOCK_HINT, DETERMINISM_HINT, Event, is_concurrent_use};
use crate::dev::{MAX_EVENTS, calls, deadlocks};
use crate::messages::is_mismatch;
use crate::server::{Server, route};

/// The error with which `--repeat-steps` ends an attempt.
pub(super) const LOST_RESULT: &str = "`abide test --repeat-steps` has dropped the result of a step";

/// A message and its hint.
type Fault = (String, &'static str);

/// The first fault of each target.
#[derive(Clone, Default)]
pub(super) struct Findings(Arc<Mutex<BTreeMap<String, Fault>>>);

impl Findings {
    /// Prints the failures of attempts, and ends deadlocks.
    pub(super) async fn watch(self, server: Server) {
        let (events, mut happened) = mpsc::channel(MAX_EVENTS);
        let handle = async {
            while let Some(event) = happened.recv().await {
                if let Event::Call(call) = event {
                    self.handle(&server, call).await;
                }
            }
        };
        tokio::join!(calls::watch(server.clone(), events.clone()), deadlocks::watch(server.clone(), events), handle,);
    }

    /// Records that a replay has differed from the journal.
    pub(super) fn add_mismatch(&self, target: &str, reason: &str) {
        let message = format!("{} is not deterministic: {reason}", inline(target));
        self.add(target, message, DETERMINISM_HINT);
    }

    pub(super) fn has_faults(&self) -> bool {
        !self.lock().is_empty()
    }

    /// The exit code of the tests, unless they have passed in spite of a fault. Repeats the faults below their output.
    pub(super) fn verdict(&self, code: u8) -> u8 {
        let faults = self.lock();
        for (message, hint) in faults.values() {
            abide_terminal::report(message, Some(hint));
        }
        if code == 0 && !faults.is_empty() { 1 } else { code }
    }

    async fn handle(&self, server: &Server, call: CallEvent) {
        let CallEvent { id, target, change } = call;
        match &change {
            Change::Retrying { failure, .. } if failure.contains(LOST_RESULT) => {}
            Change::Deadlock { reason, has_timeout: false } => {
                self.add(&target, reason.clone(), DEADLOCK_HINT);
                let path = route(&["invocations", &id, "kill"]);
                if let Err(failure) = server.admin(Method::PATCH, &path, None).await {
                    note!("abide: cannot end the deadlock of {id}: {failure}");
                }
            }
            Change::Retrying { failure, .. } if is_concurrent_use(failure) => {
                self.add(&target, format!("{} fails: {failure}", inline(&target)), CONTEXT_HINT);
            }
            Change::Retrying { failure, .. } if is_mismatch(failure) => {
                self.add_mismatch(&target, failure);
            }
            Change::Retrying { is_new: true, .. } | Change::Paused { .. } | Change::Deadlock { .. } => {
                note!("abide: {} {change}  {id}", inline(&target))
            }
            _ => {}
        }
    }

    fn add(&self, target: &str, message: String, hint: &'static str) {
        self.lock().entry(target.to_owned()).or_insert_with(|| {
            note!("abide: {message}");
            (message, hint)
        });
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Fault>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
