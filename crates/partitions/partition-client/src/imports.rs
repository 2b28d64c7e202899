//! Stores the results and promises that another server has retained. Both need `Feature::Imports`.

use std::time::Duration;

use abide_state_machine::proto::command::Kind;
use abide_state_machine::{outcome_to_stored, proto as state};
use abide_types::{ConcurrencyScope, InvocationId, InvocationTarget, Timestamp};
use bytes::Bytes;

use crate::api::{Outcome, RouteError};
use crate::{ObjectId, PartitionClient};

/// A completed invocation without its journal.
#[derive(Debug, Clone)]
pub struct RetainedResult {
    /// The ID that a request with its key gets in this cluster.
    pub id: InvocationId,
    /// The handler.
    pub target: InvocationTarget,
    /// The scope in which it has run.
    pub concurrency_scope: Option<ConcurrencyScope>,
    /// `None` for the run of a workflow.
    pub idempotency_key: Option<String>,
    /// How it ended.
    pub outcome: Outcome,
    /// When it was created.
    pub created_at: Timestamp,
    /// When it ended.
    pub completed_at: Timestamp,
    /// Counted from its end.
    pub retention: Duration,
}

impl PartitionClient {
    /// Stores a result, unless an invocation has its ID.
    pub async fn import_result(&self, result: RetainedResult) -> Result<(), RouteError> {
        let stored = state::ImportedResult {
            id: Bytes::from(result.id),
            target: Some(state::Target::from(&result.target)),
            concurrency_scope: result.concurrency_scope.map(Into::into),
            idempotency_key: result.idempotency_key,
            outcome: Some(outcome_to_stored(result.outcome)),
            created_at: result.created_at.0,
            completed_at: result.completed_at.0,
            retention_ms: u64::try_from(result.retention.as_millis()).unwrap_or(u64::MAX),
        };
        self.import(&result.id, state::import::Kind::Result(Box::new(stored))).await
    }

    /// Completes a promise of a workflow, unless it has a result.
    pub async fn import_promise(&self, workflow: ObjectId, name: String, outcome: Outcome) -> Result<(), RouteError> {
        let service = workflow.stored_service().into_owned();
        let run = abide_state_machine::run_id(&service, &workflow.key);
        let outcome = Some(outcome_to_stored(outcome));
        let stored = state::ImportedPromise { run: Bytes::from(run), service, key: workflow.key, name, outcome };
        self.import(&run, state::import::Kind::Promise(Box::new(stored))).await
    }

    async fn import(&self, id: &InvocationId, kind: state::import::Kind) -> Result<(), RouteError> {
        self.propose(self.partition_of(id), Kind::Import(state::Import { kind: Some(kind) })).await
    }
}
