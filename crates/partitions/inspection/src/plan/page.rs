//! The results of planning.

use std::collections::BTreeMap;

use abide_partition_client::Stored;
use abide_types::{InvocationId, Timestamp, parse_generated_key};

use super::obstacle::Obstacle;

/// What an operation does to one page of matches.
#[derive(Debug, Default)]
pub struct Page {
    /// The invocations to change, with their ranks. Lower ranks go first.
    pub selected: BTreeMap<InvocationId, u64>,
    /// The number of invocations that are restarted.
    pub restarts: u64,
    /// How often each step runs again: by handler, name, and whether it had finished.
    pub steps: BTreeMap<(String, String, bool), u64>,
    /// Whether an object or a workflow is restarted.
    pub keeps_state: bool,
    /// The matches that are not changed, with their targets and at least one obstacle.
    pub left_out: Vec<(InvocationId, String, Vec<Obstacle>)>,
    /// How many selected invocations a client has started without an idempotency key. It may have tried again.
    pub without_key: u64,
    /// For a repair: when the next journal of a failed match expires.
    pub expires_at: Option<Timestamp>,
    /// The number of restarted invocations by the id of their incident.
    pub incidents: BTreeMap<String, u64>,
}

impl Page {
    pub(super) fn select(&mut self, Stored { info, .. }: &Stored, rank: u64) {
        self.selected.insert(info.id, rank);
        // The ingress generates a key for each call that has none.
        let is_generated = info.idempotency_key.as_deref().and_then(parse_generated_key).is_some();
        self.without_key += u64::from(is_generated);
    }

    pub(super) fn leave_out(&mut self, stored: &Stored, obstacles: Vec<Obstacle>) {
        debug_assert!(!obstacles.is_empty());
        self.left_out.push((stored.info.id, stored.info.target.to_string(), obstacles));
    }

    pub(super) fn add_step(&mut self, stored: &Stored, name: &str, is_finished: bool, count: u64) {
        let handler = format!("{}/{}", stored.info.target.service, stored.info.target.handler);
        *self.steps.entry((handler, name.to_owned(), is_finished)).or_default() += count;
    }
}
