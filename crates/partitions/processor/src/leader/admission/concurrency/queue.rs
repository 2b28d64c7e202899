//! Identifies a queue of waiting invocations.

use std::hash::{Hash, Hasher};

use abide_types::{ConcurrencyScope, QueueId};

/// What the invocations of a queue share: the service, and all subjects whose rules apply to them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Queue {
    pub(crate) service: String,
    /// The scope and limit key, with the id of their queue.
    pub(crate) flow: Option<(QueueId, ConcurrencyScope)>,
    /// The service, handler, key, deployment and client, as far as rules apply to them.
    pub(crate) subjects: Vec<String>,
    /// Whether their handlers have to react to a cancellation. Then pauses do not apply, and they start before others.
    pub(crate) is_cancelled: bool,
    /// The names of everything that counts its invocations: the subjects, then the scope with its limit key, the deepest
    /// level first: `scope/level1/level2`, `scope/level1`, `scope`.
    pub(super) levels: Vec<String>,
}

impl Hash for Queue {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // Queues with a scope that differ in nothing else are few.
        match &self.flow {
            Some((id, _)) => id.hash(state),
            None => self.subjects.hash(state),
        }
    }
}

impl Queue {
    pub(crate) fn new(
        service: String,
        flow: Option<ConcurrencyScope>,
        subjects: Vec<String>,
    ) -> Self {
        let mut levels = Vec::with_capacity(subjects.len() + 3);
        levels.extend_from_slice(&subjects);
        if let Some(flow) = &flow {
            let (first, second) = flow.levels();
            if let (Some(first), Some(second)) = (first, second) {
                levels.push(format!("{}/{first}/{second}", flow.scope));
            }
            if let Some(first) = first {
                levels.push(format!("{}/{first}", flow.scope));
            }
            levels.push(flow.scope.clone());
        }
        Self {
            flow: flow.map(|flow| (flow.queue(&service), flow)),
            service,
            subjects,
            is_cancelled: false,
            levels,
        }
    }

    /// The same queue for invocations that are or are not cancelled.
    pub(crate) fn with_cancelled(self, is_cancelled: bool) -> Self {
        Self {
            is_cancelled,
            ..self
        }
    }

    pub(super) fn id(&self) -> Option<QueueId> {
        self.flow.as_ref().map(|(id, _)| *id)
    }
}
