//! One invocation of a tree, and the id of its repair.

use abide_partition_client::Stored;
use abide_state_machine::is_interruption;
use abide_state_machine::proto::{Failure, Status, outcome::Outcome};
use abide_types::{HandlerKind, InvocationId};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::shape::Shape;
use super::steps::{Call, Kind, Steps};

/// An invocation with the summary of its journal.
#[derive(Debug)]
pub(super) struct TreeMember {
    pub(super) stored: Stored,
    pub(super) steps: Steps,
    /// False if the journal has expired, also in part.
    pub(super) has_journal: bool,
}

impl TreeMember {
    /// Its handler, how it has ended, and its steps. Its callees are not part of this.
    pub(super) fn shape(&self) -> Shape {
        outline_of(&self.stored).and_shape(self.steps.shape())
    }

    /// The number of runs that have begun and have no result.
    pub(super) fn open_runs(&self) -> usize {
        self.steps.unfinished.values().filter(|step| step.kind == Kind::Run && step.failure.is_none()).count()
    }

    /// Whether the handler has failed in its own code. The journal then does not show when: its last steps may be a
    /// compensation.
    pub(super) fn has_failed_itself(&self) -> bool {
        failure(&self.stored).is_some() && self.steps.output.is_some() && self.steps.last_failure.is_none()
    }

    /// Whether this invocation has received the failure of `callee` or waits for it. Without its journal, only a
    /// one-way call is known to have no receiver.
    pub(super) fn awaits(&self, callee: &Stored) -> bool {
        let completion = self.call_of(callee).and_then(|call| call.completion);
        completion.is_some_and(|id| self.steps.unfinished.contains_key(&id)) || !self.has_journal && !callee.row.is_sent
    }

    /// Whether a loop in this handler has passed over the failure of `callee`, which can then continue only alone.
    pub(super) fn has_passed_over(&self, callee: &Stored) -> bool {
        let Some(reaction) = self.steps.reaction.as_ref().filter(|reaction| reaction.repeats_cause()) else {
            return false;
        };
        let step = self.call_of(callee).and_then(|call| self.steps.unfinished.get(&call.completion?));
        step.and_then(|step| step.failure).is_some_and(|failure| failure.index < reaction.index)
    }

    /// The index of the step that has called or sent `callee`. After several restarts, only its partition key is left
    /// of its first id, so this is the first call with that key.
    pub(super) fn called_at(&self, callee: &Stored) -> Option<u32> {
        let exact = self.call_of(callee).map(|call| call.index);
        if exact.is_some() || callee.row.restarted_from.is_empty() {
            return exact;
        }
        let [first, last] = [0, u8::MAX].map(|byte| InvocationId::new(callee.info.id.partition_key(), [byte; 16]));
        self.steps.callees.range(first..=last).map(|(_, call)| call.index).min()
    }

    /// The step that has called or sent `callee`, or its original.
    pub(super) fn call_of(&self, callee: &Stored) -> Option<Call> {
        let original = InvocationId::from_bytes(&callee.row.restarted_from);
        self.steps.callees.get(&callee.info.id).or_else(|| self.steps.callees.get(&original?)).copied()
    }
}

/// `Service/handler`.
pub(super) fn handler_of(Stored { info, .. }: &Stored) -> String {
    format!("{}/{}", info.target.service, info.target.handler)
}

/// The handler of an invocation, and whether it runs, has succeeded or has failed.
pub(super) fn outline_of(stored: &Stored) -> Shape {
    let has_ended = stored.row.status() == Status::Completed;
    Shape::default().and(&handler_of(stored)).and_number(has_ended).and_number(failure(stored).is_some())
}

/// The failure with which an invocation has completed.
pub(super) fn failure(stored: &Stored) -> Option<&Failure> {
    match stored.row.outcome.as_ref()?.outcome.as_ref()? {
        Outcome::Failure(failure) if stored.row.status() == Status::Completed => Some(failure),
        _ => None,
    }
}

/// Whether an invocation was cancelled or killed, whatever its handler has made of that.
pub(super) fn is_cancelled(stored: &Stored) -> bool {
    stored.row.cancelled || failure(stored).is_some_and(|failure| is_interruption(&stored.row, failure))
}

/// The `new_id` of an invocation's repair. It is derived, so that all who repair a tree create the same invocations,
/// and so that a later plan finds them.
pub(super) fn repair_id(stored: &Stored) -> InvocationId {
    let id = stored.info.id;
    InvocationId::new(id.partition_key(), xxh3_128_with_seed(&id.to_bytes(), stored.row.incarnation).to_be_bytes())
}

/// The id under which an invocation continues after its repair.
pub(super) fn successor(stored: &Stored) -> InvocationId {
    if stored.info.target.handler_kind == HandlerKind::Workflow { stored.info.id } else { repair_id(stored) }
}
