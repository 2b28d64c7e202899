//! Describes invoked invocations, whether they are in memory or in the backlog.

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_partition_client::concurrency::ConcurrencyState;
use abide_partition_client::scan::AttemptInfo;
use abide_partition_client::summary::Listed;
use abide_state_machine::proto as state;
use abide_types::{DeploymentId, InvocationId, PartitionId, Timestamp};

use super::Attempts;
use crate::figures::{Subject, Usage};
use crate::leader::attempts::running::{Phase, Running};

/// Where an invocation waits for its first attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Waits {
    InScope,
    /// Under another rule.
    ForRule,
}

/// An invocation whose last attempt has failed, and which has stored no entry since.
pub(crate) struct Retried<'a> {
    pub(crate) id: InvocationId,
    pub(crate) failure: &'a state::AttemptFailure,
    pub(crate) deployment: Option<DeploymentId>,
}

impl Attempts {
    /// Describes the attempts of an invocation. `deferred` is from its row, and `time` is the time of day.
    pub(crate) fn describe(
        &self,
        id: &InvocationId,
        deferred: Option<&state::Deferred>,
        time: Timestamp,
    ) -> Option<AttemptInfo> {
        match self.running.get(id) {
            Some(running) => Some(self.describe_running(running, time)),
            None => self.describe_deferred(deferred?, time),
        }
    }

    fn describe_running(&self, running: &Running, time: Timestamp) -> AttemptInfo {
        let next_retry_at = match running.phase {
            Phase::BackingOff(at) | Phase::Deferring { due: Some(at), .. } => {
                Some(time.plus(at.saturating_duration_since(abide_clock::now())))
            }
            Phase::Limited => Some(time),
            _ => None,
        };
        let waits = matches!(
            running.phase,
            Phase::Ready | Phase::Deferring { due: None, .. }
        );
        let queue = running.queue.as_ref().filter(|_| waits);
        AttemptInfo {
            in_flight: matches!(running.phase, Phase::Running { .. } | Phase::Ending),
            started: running.started,
            failures: running.failures,
            last_start_at: running.last_start_at,
            next_retry_at,
            deployment: running.deployment,
            failure: running.last_failure.as_deref().cloned(),
            waits_for_rule: queue.and_then(|queue| self.queues.blocking_rule(queue)),
            retries_limited: running.backs_off()
                && !self.handlers[running.handler].limited.is_empty(),
            awaiting: running.awaiting.clone(),
            is_retried: running.is_stuck(time),
        }
    }

    fn describe_deferred(
        &self,
        deferred: &state::Deferred,
        time: Timestamp,
    ) -> Option<AttemptInfo> {
        let lane = self.backlog.get(deferred.lane_id())?;
        let (past, retries) = (deferred.attempts.as_ref(), lane.description.retries);
        Some(AttemptInfo {
            started: past.map_or(0, |past| past.started),
            failures: past.map_or(0, |past| past.failures),
            last_start_at: past.map(|past| Timestamp(past.last_start_at)),
            next_retry_at: retries.then(|| time.max(Timestamp(deferred.order))),
            deployment: past.and_then(|past| DeploymentId::from_bytes(&past.deployment)),
            failure: past.and_then(|past| past.last_failure.clone()),
            waits_for_rule: (lane.queue.as_ref()).and_then(|it| self.queues.blocking_rule(it)),
            retries_limited: retries && !self.handlers[lane.handler].limited.is_empty(),
            is_retried: past.is_some_and(|past| 0 < past.streak),
            ..AttemptInfo::default()
        })
    }

    /// Where an invocation waits that has had no attempt. An invocation that a former leader attempted can look the same
    /// until its journal has an entry. `deferred` is from its row.
    pub(crate) fn waits(
        &self,
        id: &InvocationId,
        deferred: Option<&state::Deferred>,
    ) -> Option<Waits> {
        let queue = match self.running.get(id) {
            Some(running) => running.queue.as_ref().filter(|_| running.waits_to_start()),
            None => {
                let deferred = deferred.filter(|deferred| deferred.attempts.is_none())?;
                self.backlog.get(deferred.lane_id())?.queue.as_ref()
            }
        };
        Some(match queue?.flow {
            Some(_) => Waits::InScope,
            None => Waits::ForRule,
        })
    }

    /// Describes the queues and levels of the rules.
    pub(crate) fn describe_queues(&self, partition: PartitionId, now: Instant) -> ConcurrencyState {
        let mut on_disk = HashMap::default();
        for (_, lane) in self.backlog.iter() {
            if let Some(queue) = &lane.queue {
                *on_disk.entry(&**queue).or_default() += lane.on_disk();
            }
        }
        let on_disk = |queue: &_| on_disk.get(queue).copied().unwrap_or(0);
        self.queues.describe(partition, &on_disk, now)
    }

    /// The invocations in memory that back off, with their services.
    pub(crate) fn failing(&self) -> impl Iterator<Item = (&str, Listed)> {
        let running = self.running.iter().filter(|(_, it)| it.backs_off());
        running.map(|(id, running)| {
            let (created_at, id) = (running.created_at, *id);
            let service = &self.handlers[running.handler].service;
            (service.as_str(), Listed { created_at, id })
        })
    }

    /// The invocations in memory whose last attempts have failed.
    pub(crate) fn retried(&self, time: Timestamp) -> impl Iterator<Item = Retried<'_>> {
        self.running.iter().filter_map(move |(id, running)| {
            Some(Retried {
                id: *id,
                failure: (running.last_failure.as_deref()).filter(|_| running.is_stuck(time))?,
                deployment: running.deployment,
            })
        })
    }

    /// What the attempts of an invocation have used that is not yet in the figures of the node.
    pub(crate) fn usage(&self, id: &InvocationId) -> Option<(Subject<'_>, Usage)> {
        let running = self.running.get(id)?;
        let handler = &self.handlers[running.handler];
        let subject = Subject {
            service: &handler.service,
            handler: &handler.name,
            deployment: running.deployment,
        };
        (running.usage != Usage::default()).then_some((subject, running.usage))
    }

    /// The number of further invocations of a service that back off.
    pub(crate) fn failing_on_disk(&self) -> impl Iterator<Item = (&str, u64)> {
        let lanes = self.backlog.iter().filter(|(_, it)| it.description.retries);
        lanes.map(|(_, lane)| (lane.description.service.as_str(), lane.on_disk()))
    }

    /// Number of invocations that back off.
    pub(crate) fn backing_off(&self) -> usize {
        self.retrying + self.backlog.retries() as usize
    }

    /// Number of invoked invocations that are only on disk.
    pub(crate) fn on_disk(&self) -> usize {
        self.backlog.len() as usize
    }

    /// Number of invoked invocations.
    pub(crate) fn len(&self) -> usize {
        self.running.len() + self.on_disk()
    }
}
