//! Changes and reads schedules, and resolves the invocation of a run.
//!
//! A schedule belongs to the partition of its name. Reads do not need the leader's task.

use std::ops::ControlFlow;
use std::time::Duration;

use abide_schema::{ResolveError, ResolvedHandler, Retention, Schema};
use abide_state_machine::keys::{self, Table};
pub use abide_state_machine::proto::change_schedule::Change;
pub use abide_state_machine::proto::{
    Backfill, Empty, Overlap, Pair, Schedule, ScheduleDefinition, ScheduleRun, ScheduleTimes, SkipReason,
};
use abide_state_machine::{proto as state, schedule_id};
use abide_types::{HandlerKind, InvocationId, InvocationTarget, PartitionId, ServiceKeys};
use bytes::Bytes;
use futures::future::try_join_all;
use prost::Message as _;

use crate::PartitionClient;
use crate::api::{InvocationStatus, RouteError, ScheduleOutcome};
use crate::client::{request_id, unexpected};
use crate::protocol::{Request, Response};
use crate::rows::page_of;
use crate::scan::ScanError;

/// The most times that one backfill can have. They run one after the other.
pub const BACKFILL_MAX: usize = 1_000;

/// The time that the partition of a run has to describe it.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The problem of a schedule whose last run has the reason [`SkipReason::Taken`].
const TAKEN: &str = "another schedule has taken its last run; give each schedule of the workflow its own `key`";

/// Why a handler cannot run on a schedule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RunError {
    /// The service or the handler is not registered.
    #[error(transparent)]
    Unknown(#[from] ResolveError),
    /// The deployment of its service is too old.
    #[error("the deployment of service '{0}' does not support a protocol version of this server")]
    Unsupported(String),
    /// The service has keys, but the schedule names none.
    #[error("service '{0}' needs a `key`")]
    WithoutKey(String),
    /// The service has no keys, but the schedule names one.
    #[error("service '{0}' has no keys: remove `key`")]
    WithKey(String),
}

/// The invocation of one run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    /// The id of the invocation. It is derived from the schedule and the time, so that a run cannot be created twice.
    pub id: InvocationId,
    /// The handler.
    pub target: InvocationTarget,
    /// The idempotency key. `None` for a workflow, whose key already identifies the run.
    pub idempotency_key: Option<String>,
    /// How long the result and the journal are retained.
    pub retention: Retention,
}

impl Run {
    /// Resolves the handler with the current schema. `time` distinguishes the runs of a schedule.
    pub fn new(
        schema: &Schema,
        keys: ServiceKeys,
        name: &str,
        definition: &state::ScheduleDefinition,
        time: &str,
    ) -> Result<Self, RunError> {
        let handler = retained_handler_of(schema, definition)?;
        let key = definition.key.clone();
        let (key, idempotency_key) = match (handler.handler_kind, key) {
            (HandlerKind::Workflow, key) => {
                // A workflow runs once for each key.
                let key = key.as_deref().unwrap_or(name);
                (Some(format!("{key}@{time}")), None)
            }
            (_, key) => (key, Some(format!("{name}@{time}"))),
        };
        let target = handler.target(key);
        Ok(Self {
            id: target.id(keys, None, idempotency_key.as_deref(), 0),
            target,
            retention: handler.retention(true),
            idempotency_key,
        })
    }
}

/// Why the next run of a schedule cannot start with this schema. `None` also if it is paused or has ended.
pub fn obstacle_of(schema: &Schema, schedule: &state::Schedule) -> Option<RunError> {
    let definition = schedule.definition.as_ref().filter(|_| schedule.due > 0)?;
    retained_handler_of(schema, definition).err()
}

/// The handler that a new or changed schedule invokes. A current deployment must have it.
pub fn handler_of<'a>(
    schema: &'a Schema,
    definition: &state::ScheduleDefinition,
) -> Result<&'a ResolvedHandler, RunError> {
    schema.resolve(&definition.service, &definition.handler)?;
    retained_handler_of(schema, definition)
}

fn retained_handler_of<'a>(
    schema: &'a Schema,
    definition: &state::ScheduleDefinition,
) -> Result<&'a ResolvedHandler, RunError> {
    let service = schema.service(&definition.service)?;
    let handler = schema.resolve_retained(&service.name, &definition.handler)?;
    if !service.supported {
        return Err(RunError::Unsupported(service.name.clone()));
    }
    match (handler.service_kind.is_keyed(), &definition.key) {
        (true, None) if handler.handler_kind != HandlerKind::Workflow => {
            Err(RunError::WithoutKey(service.name.clone()))
        }
        (false, Some(_)) => Err(RunError::WithKey(service.name.clone())),
        _ => Ok(handler),
    }
}

impl PartitionClient {
    /// Changes a schedule. With `expected_version`, the change applies only if the schedule has this version. Version 0
    /// means that the schedule must not exist.
    pub async fn change_schedule(
        &self,
        name: &str,
        expected_version: Option<u64>,
        change: Change,
    ) -> Result<ScheduleOutcome, RouteError> {
        let partition = self.partition_of_key(name);
        let change = state::ChangeSchedule {
            name: name.to_owned(),
            expected_version,
            // Stays the same when the request is retried.
            request_id: request_id(),
            change: Some(change),
        };
        let request = Request::Propose(state::command::Kind::ChangeSchedule(Box::new(change)));
        match self.ask(partition, request).await? {
            Response::ScheduleOutcome(outcome) => Ok(outcome),
            other => Err(unexpected(partition, &other)),
        }
    }

    /// Reads one schedule. `None` if it does not exist.
    pub async fn schedule(&self, name: &str) -> Result<Option<state::Schedule>, ScanError> {
        let partition = self.partition_of_key(name);
        let row = self.row(partition, keys::schedule(&schedule_id(name)));
        let mut found = row.await?.map(|row| decode(partition, row)).transpose()?;
        self.report_stuck_runs(found.as_mut_slice()).await;
        Ok(found)
    }

    /// All schedules without their payloads, ordered by name.
    pub async fn schedules(&self) -> Result<Vec<state::Schedule>, ScanError> {
        let partitions = (0..self.partition_count()).map(PartitionId);
        let found = try_join_all(partitions.map(|partition| self.schedules_of(partition))).await?;
        let mut found = found.concat();
        found.sort_by(|one, other| one.name.cmp(&other.name));
        self.report_stuck_runs(&mut found).await;
        Ok(found)
    }

    async fn schedules_of(&self, partition: PartitionId) -> Result<Vec<state::Schedule>, ScanError> {
        let table = keys::table_start(Table::Schedule)..keys::table_end(Table::Schedule);
        let mut found = Vec::new();
        let visited = self.for_each_row(partition, page_of(vec![table]), |row| {
            let mut schedule = decode(partition, row.value)?;
            if let Some(definition) = &mut schedule.definition {
                definition.payload = Bytes::new();
            }
            found.push(schedule);
            Ok(ControlFlow::Continue(()))
        });
        visited.await?;
        Ok(found)
    }

    /// Names a paused, failing or taken run as the problem of its schedule. The stored row knows only whether a run has
    /// ended.
    async fn report_stuck_runs(&self, schedules: &mut [state::Schedule]) {
        let ids: Vec<InvocationId> = schedules.iter().flat_map(unfinished_runs).collect();
        let known = self.describe(&ids, DESCRIBE_TIMEOUT).await;
        for schedule in schedules.iter_mut().filter(|schedule| schedule.problem.is_empty()) {
            let problem = unfinished_runs(schedule).into_iter().find_map(|id| {
                let trouble = match known.get(&id)?.as_ref()?.status {
                    InvocationStatus::Paused => "is paused",
                    InvocationStatus::BackingOff => "waits for a retry",
                    _ => return None,
                };
                Some(format!("the run {id} {trouble}; run `abide invocations why {id}`"))
            });
            let is_taken = schedule.history.last().is_some_and(|run| run.skip_reason() == SkipReason::Taken);
            schedule.problem = problem.or(is_taken.then(|| TAKEN.to_owned())).unwrap_or_default();
        }
    }
}

/// The runs in the history that have not ended, the latest first.
fn unfinished_runs(schedule: &state::Schedule) -> Vec<InvocationId> {
    let runs = schedule.history.iter().rev().filter(|run| run.running);
    runs.filter_map(|run| InvocationId::from_bytes(&run.invocation)).collect()
}

fn decode(partition: PartitionId, row: Bytes) -> Result<state::Schedule, ScanError> {
    state::Schedule::decode(row)
        .map_err(|error| ScanError::Unreadable { partition, reason: format!("a schedule is damaged: {error}") })
}
