//! The results of planning.

use std::collections::BTreeMap;

use abide_partition_client::Stored;
use abide_types::{InvocationId, Timestamp, parse_generated_key};

use super::member::handler_of;
use super::obstacle::Obstacle;
use super::question::Question;
use super::shape::Shape;

/// What an operation does to one page of matches.
#[derive(Debug, Default)]
pub struct Page {
    /// The invocations to change, with their ranks. Lower ranks go first.
    pub selected: BTreeMap<InvocationId, u64>,
    /// The number of invocations that are restarted.
    pub restarts: u64,
    /// How often each step runs again: by handler, name, and whether it had finished.
    pub steps: BTreeMap<(String, String, bool), u64>,
    /// How many finished steps a repair keeps: by handler and name.
    pub kept: BTreeMap<(String, String), u64>,
    /// Whether an object or a workflow is restarted.
    pub keeps_state: bool,
    /// The matches that are not changed.
    pub left_out: Vec<LeftOut>,
    /// For a repair: the questions about the trees that are left out.
    pub questions: BTreeMap<Shape, Question>,
    /// For a resume: the matches whose callers have stopped waiting, and such calls that wait behind a match.
    pub abandoned: Vec<LeftOut>,
    /// For a resume: how many matches have a caller that has awaited them.
    pub awaited: u64,
    /// How many selected invocations a client has started without an idempotency key. It may have tried again.
    pub without_key: u64,
    /// For a repair: when the next journal of a failed match expires.
    pub expires_at: Option<Timestamp>,
    /// The number of restarted invocations by the id of their incident.
    pub incidents: BTreeMap<String, u64>,
}

/// A match that is not changed.
#[derive(Debug)]
pub struct LeftOut {
    /// The invocation.
    pub id: InvocationId,
    /// Its handler and key.
    pub target: String,
    /// At least one.
    pub obstacles: Vec<Obstacle>,
    /// For a repair: the shape of its tree.
    pub shape: Option<Shape>,
    /// For a repair: whether a caller, at any level, may have compensated for it.
    pub has_caller_that_went_on: bool,
    /// For an abandoned call that waits for a key: the match whose end lets it start.
    pub behind: Option<InvocationId>,
}

impl LeftOut {
    /// A match that the client may see, but could change only with `grant`.
    pub fn not_permitted(stored: &Stored, grant: &str) -> Self {
        Self::new(stored, vec![Obstacle::not_permitted(stored, grant)])
    }

    pub(super) fn new(Stored { info, .. }: &Stored, obstacles: Vec<Obstacle>) -> Self {
        debug_assert!(!obstacles.is_empty());
        let target = info.target.to_string();
        Self { id: info.id, target, obstacles, shape: None, has_caller_that_went_on: false, behind: None }
    }
}

impl Page {
    pub(super) fn select(&mut self, Stored { info, .. }: &Stored, rank: u64) {
        self.selected.insert(info.id, rank);
        // The ingress generates a key for each call that has none.
        let is_generated = info.idempotency_key.as_deref().and_then(parse_generated_key).is_some();
        self.without_key += u64::from(is_generated);
    }

    pub(super) fn add_step(&mut self, stored: &Stored, name: &str, is_finished: bool, count: u64) {
        *self.steps.entry((handler_of(stored), name.to_owned(), is_finished)).or_default() += count;
    }

    pub(super) fn keep_step(&mut self, stored: &Stored, name: &str, count: u64) {
        *self.kept.entry((handler_of(stored), name.to_owned())).or_default() += count;
    }
}
