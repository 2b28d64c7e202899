//! The gates at which lanes wait for runners; see `runner_waits`.

use std::collections::BTreeMap;

use crate::fair_queue::{FairQueue, Party, QueuedLane, RankCounter};

/// The gates of the subjects that lanes wait for, or that the leader has a slot for.
#[derive(Debug, Default)]
pub(crate) struct RunnerGates {
    pub(crate) parked: BTreeMap<String, FairQueue>,
    open: Vec<String>,
}

impl RunnerGates {
    /// Makes a lane wait unless the gate of `subject` is open. Returns whether it waits.
    pub(crate) fn block(&mut self, subject: &str, turn: QueuedLane) -> bool {
        let is_closed = !self.open.iter().any(|open| open == subject);
        if is_closed {
            self.parked.entry(subject.to_owned()).or_default().insert(turn);
        }
        is_closed
    }

    pub(crate) fn unblock(&mut self, subject: &str, turn: QueuedLane) {
        self.parked.entry(subject.to_owned()).or_default().remove(turn);
        self.parked.retain(|_, parked| !parked.is_empty());
    }

    /// Opens a gate for one start, and returns a lane of `party`, or else the lane whose turn it is.
    pub(crate) fn open(&mut self, subject: &str, party: Option<Party>, ranks: &mut RankCounter) -> Option<QueuedLane> {
        self.close(subject);
        self.open.push(subject.to_owned());
        let first = self.parked.get_mut(subject)?.pop_of(party, ranks);
        self.parked.retain(|_, parked| !parked.is_empty());
        first
    }

    pub(crate) fn close(&mut self, subject: &str) {
        self.open.retain(|open| open != subject);
    }

    pub(crate) fn is_parked(&self, subject: &str, turn: QueuedLane) -> bool {
        self.parked.get(subject).is_some_and(|parked| parked.iter().any(|queued| queued == turn))
    }
}
