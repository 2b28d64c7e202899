//! Describes invoked invocations, whether they are in memory or in the backlog.

use abide_clock::Instant;
use abide_figures::{SeriesKey, Usage};
use abide_partition_client::millis;
use abide_partition_client::scan::AttemptInfo;
use abide_partition_client::summary::Listed;
use abide_partition_client::troubles::{Part, TroubleSum};
use abide_scheduler::Waiting;
use abide_state_machine::proto as state;
use abide_types::{DeploymentId, InvocationId, Timestamp};

use super::Attempts;
use crate::leader::attempts::active::{ActiveInvocation, Phase};
use crate::leader::attempts::runners::deployment_in;
use crate::leader::partition::Partition;

/// Where an invocation waits for its first attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Waits {
    InScope,
    /// In the queue of a rule, without a scope.
    ForRule,
}

/// An invocation whose last attempt has failed, and which has stored no entry since.
pub(crate) struct Retried<'a> {
    pub(crate) id: InvocationId,
    pub(crate) failure: &'a state::AttemptFailure,
    pub(crate) deployment: Option<DeploymentId>,
}

impl Attempts {
    /// Whether an invocation waits for its first attempt in its concurrency scope.
    pub(crate) fn waits_in_scope(&self, partition: &Partition<'_>, id: &InvocationId) -> bool {
        self.waits(id, partition.deferred(id).as_deref()) == Some(Waits::InScope)
    }

    /// Whether an invocation waits for its first attempt in its scope or under any rule.
    pub(crate) fn waits_to_start(&self, partition: &Partition<'_>, id: &InvocationId) -> bool {
        self.waits(id, partition.deferred(id).as_deref()).is_some()
    }

    /// Describes the attempts of an invocation, or returns `None` if it is neither in memory nor in the backlog.
    /// `deferred` is from its row, and `time` is the time of day.
    pub(crate) fn describe(
        &self,
        id: &InvocationId,
        deferred: Option<&state::Deferred>,
        time: Timestamp,
    ) -> Option<AttemptInfo> {
        match self.active.get(id) {
            Some(active) => Some(self.describe_active(id, active, time)),
            None => self.describe_deferred(deferred?, time),
        }
    }

    fn describe_active(&self, id: &InvocationId, active: &ActiveInvocation, time: Timestamp) -> AttemptInfo {
        let wait = |at: Instant| time.plus(at.saturating_duration_since(abide_clock::now()));
        let is_running = matches!(active.phase, Phase::Running { .. });
        AttemptInfo {
            in_flight: !matches!(active.phase, Phase::Waiting),
            started: active.started,
            failures: active.failures,
            last_start_at: active.last_start_at,
            next_retry_at: self.scheduler.retry_at(id).map(wait),
            deployment: active.deployment,
            failure: active.last_failure.as_deref().cloned(),
            awaiting: active.awaiting.clone(),
            is_retried: active.is_stuck(time),
            is_held: active.is_held && is_running,
            awaits_connection: active.awaits_connection && is_running,
            ..self.scheduler.why(id).map(reason).unwrap_or_default()
        }
    }

    fn describe_deferred(&self, deferred: &state::Deferred, time: Timestamp) -> Option<AttemptInfo> {
        let past = deferred.attempts.as_ref();
        let due = Timestamp(deferred.order);
        let waiting = self.scheduler.why_in(deferred.lane_id(), due <= time)?;
        Some(AttemptInfo {
            started: past.map_or(0, |past| past.started),
            failures: past.map_or(0, |past| past.failures),
            last_start_at: past.map(|past| Timestamp(past.last_start_at)),
            next_retry_at: waiting.lane.retries.then(|| time.max(due)),
            deployment: past.and_then(|past| DeploymentId::from_bytes(&past.deployment)),
            failure: past.and_then(|past| past.last_failure.clone()),
            is_retried: past.is_some_and(|past| past.streak > 0),
            ..reason(waiting)
        })
    }

    /// Returns where an invocation waits for its first attempt. `None` if it has had an attempt, or waits neither in a
    /// scope nor under a rule. `deferred` is from its row.
    ///
    /// An invocation that a former leader attempted can look as if it had no attempt, until its journal has an entry.
    fn waits(&self, id: &InvocationId, deferred: Option<&state::Deferred>) -> Option<Waits> {
        let waiting = match self.active.get(id) {
            Some(active) => self.scheduler.why(id).filter(|_| active.started == 0),
            None => {
                let deferred = deferred.filter(|deferred| deferred.attempts.is_none())?;
                self.scheduler.why_in(deferred.lane_id(), true)
            }
        };
        let lane = waiting?.lane;
        (lane.has_queue() && !lane.retries).then_some(match lane.concurrency_scope {
            Some(_) => Waits::InScope,
            None => Waits::ForRule,
        })
    }

    /// The invocations in memory that back off, with their services.
    pub(crate) fn failing(&self) -> impl Iterator<Item = (&str, Listed)> {
        let active = self.active.iter().filter(|(id, _)| self.scheduler.retry_at(id).is_some());
        active.map(|(id, active)| {
            let created_at = active.created_at;
            let id = *id;
            let (service, _) = self.scheduler.names(active.handler);
            (service, Listed { created_at, id })
        })
    }

    /// Returns the invocations in memory that are stuck in retries, with their last failures.
    pub(crate) fn retried(&self, time: Timestamp) -> impl Iterator<Item = Retried<'_>> {
        self.active.iter().filter_map(move |(id, active)| {
            Some(Retried {
                id: *id,
                failure: active.last_failure.as_deref().filter(|_| active.is_stuck(time))?,
                deployment: active.deployment,
            })
        })
    }

    /// Counts the invocations that wait for a runner. A part can occur several times.
    pub(crate) fn waiting_for_runners(&self, time: Timestamp) -> impl Iterator<Item = (Part, TroubleSum)> {
        self.scheduler.waiting_for_runners().filter_map(move |waiting| {
            let first = self.active.get(&waiting.first)?;
            let (service, handler) = self.scheduler.names(first.handler);
            let since = Timestamp(time.0.saturating_sub(millis(abide_clock::now() - first.last_entry)));
            let part = Part::waiting_for_runner(service, handler, deployment_in(waiting.subject)?);
            Some((part, TroubleSum { count: waiting.count, since, latest: since, message: None, example: None }))
        })
    }

    /// Returns the usage of an invocation's attempts that is not yet in the figures of the node, or `None` if there is
    /// none.
    pub(crate) fn usage(&self, id: &InvocationId) -> Option<(SeriesKey<'_>, Usage)> {
        let active = self.active.get(id)?;
        let (service, handler) = self.scheduler.names(active.handler);
        let subject = SeriesKey { service, handler, deployment: active.deployment };
        (active.usage != Usage::default()).then_some((subject, active.usage))
    }

    /// The number of invocations with the status `Invoked`, in memory and in the backlog.
    pub(crate) fn len(&self) -> usize {
        self.active.len() + self.scheduler.on_disk() as usize
    }
}

/// Returns a description in which only the scheduler's reason for the wait is filled in.
fn reason(waiting: Waiting<'_>) -> AttemptInfo {
    AttemptInfo {
        blocked: Some(waiting.blocked),
        waits_for_rule: waiting.rule,
        retries_limited: waiting.is_retry_late,
        ..AttemptInfo::default()
    }
}
