//! Measures how long services need to begin their responses, without waking the leader.

use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_invoker::api::Guard;
use abide_scheduler::{HandlerId, Scheduler};
use parking_lot::Mutex;

/// The measured delays that are not yet reported to the scheduler. Attempts add them from their own tasks.
#[derive(Clone, Default)]
pub(super) struct Answers(Arc<Mutex<Vec<(HandlerId, Duration)>>>);

struct Unanswered {
    answers: Answers,
    handler: HandlerId,
    since: Instant,
}

impl Answers {
    /// Measures the time until the attempt drops the returned guard.
    pub(super) fn expect(&self, handler: HandlerId, since: Instant) -> Guard {
        Box::new(Unanswered { answers: self.clone(), handler, since })
    }

    pub(super) fn report(&self, scheduler: &mut Scheduler) {
        for (handler, delay) in self.0.lock().drain(..) {
            scheduler.answered(handler, delay);
        }
    }
}

impl Drop for Unanswered {
    fn drop(&mut self) {
        let delay = abide_clock::now().saturating_duration_since(self.since);
        self.answers.0.lock().push((self.handler, delay));
    }
}
