//! A channel from handlers to the harness, outside of the server under test. Both run in the same process.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::mpsc;

use crate::program::Ending;

/// A message from a handler to the client of its run.
#[derive(Debug, Clone)]
pub enum Note {
    /// Requests the completion of an awakeable.
    Complete(String, Ending),
    /// Reports that the invocation with this label now waits forever.
    Waits(String, String),
}

/// The state that the endpoint and the clients share.
#[derive(Clone, Default)]
pub struct Ledger {
    inner: Arc<Mutex<Inner>>,
    is_operated: bool,
}

#[derive(Default)]
struct Inner {
    runs: HashMap<String, mpsc::UnboundedSender<Note>>,
    attempts: HashMap<String, u32>,
    invocations: HashMap<String, HashMap<String, String>>,
    histories: HashMap<String, History>,
}

/// What the service knows about an invocation of an operated program.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// The labels of the sleeps and awakeables whose results the handler has received.
    pub passed: BTreeSet<String>,
    /// Whether the handler has begun to compensate.
    pub compensates: bool,
    /// Whether the operator has removed the cause of its failures.
    pub is_repaired: bool,
}

impl Ledger {
    /// A ledger for programs that need an operator. Their sleeps and delays take hours, their failures last until they
    /// are repaired, and cancelled handlers compensate.
    pub fn operated() -> Self {
        Self { is_operated: true, ..Self::default() }
    }

    /// Whether it was created by [`Self::operated`].
    pub fn is_operated(&self) -> bool {
        self.is_operated
    }

    /// Reads or changes the history of an invocation.
    pub fn history<T>(&self, invocation: &str, visit: impl FnOnce(&mut History) -> T) -> T {
        visit(self.lock().histories.entry(invocation.to_owned()).or_default())
    }

    /// Opens a run and returns the messages of its handlers.
    pub fn open(&self, run: &str) -> mpsc::UnboundedReceiver<Note> {
        // Unbounded, because a program has few steps.
        let (sender, receiver) = mpsc::unbounded_channel();
        self.lock().runs.insert(run.to_owned(), sender);
        receiver
    }

    /// Removes a run.
    pub fn close(&self, run: &str) {
        let prefix = format!("{run} ");
        let mut inner = self.lock();
        inner.runs.remove(run);
        inner.invocations.remove(run);
        inner.attempts.retain(|place, _| !place.starts_with(&prefix));
    }

    /// Sends a message to the client of a run. Has no effect after the run.
    pub fn note(&self, run: &str, note: Note) {
        if let Some(sender) = self.lock().runs.get(run) {
            let _ = sender.send(note);
        }
    }

    /// Counts the attempts at a place in a run, from 1.
    pub fn attempt(&self, run: &str, place: &str) -> u32 {
        let mut inner = self.lock();
        let count = inner.attempts.entry(format!("{run} {place}")).or_default();
        *count += 1;
        *count
    }

    /// Stores the invocation id of a label.
    pub fn invoked(&self, run: &str, label: &str, invocation: &str) {
        self.lock().invocations.entry(run.to_owned()).or_default().insert(label.to_owned(), invocation.to_owned());
    }

    /// The started invocations of a run by label.
    pub fn invocations(&self, run: &str) -> HashMap<String, String> {
        self.lock().invocations.get(run).cloned().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
