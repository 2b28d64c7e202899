//! The state of each handler in a partition, and the three gates at which its lanes can wait.
//!
//! - [`Gate::Service`] limits the attempts that a slow service has not begun to answer.
//! - [`Gate::Retries`] limits the rate of retries while many invocations fail. Its token bucket is the *retry budget*.
//! - [`Gate::Sends`] makes sends yield to calls while clients give up (see `desertions`).
//!
//! Start at [`Handler::opens_at`].

use std::ops::{Index, IndexMut};
use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_pacing::{RefillRate, TokenBucket};
use abide_state_machine::LaneId;
use abide_state_machine::proto as state;
use abide_types::DeploymentId;

use crate::fair_queue::FairQueue;
use crate::limits::Limits;
use crate::pressure::{Policy, Pressure};
use crate::shared::{HandlerLoad, NodeLoad, Part};

/// How [`Gate::Service`] judges the time until a service begins its response.
const ANSWERS: Policy = Policy {
    target: Duration::from_millis(250),
    step: Duration::from_millis(100),
    // Some SDKs respond only with the first action of a handler, which can take any time.
    adopts_delays: true,
};
/// How often to check a closed gate that can open without waking the leader, for example when a service responds.
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(20);
/// A retry that makes progress adds this many retries to the budget. The number is above one, so that the rate of
/// retries grows exponentially after a recovery.
const RETRIES_A_SUCCESS: u32 = 5;

/// Identifies a handler in one scheduler.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct HandlerId(usize);

/// A gate of a handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Gate {
    /// Closed while too many attempts wait for the service to begin its response.
    Service,
    /// Lets the retries of a failing handler pass at a low rate.
    Retries,
    /// Lets only a few sends pass while clients give up on the calls of the same handler, scope and limit key.
    Sends,
}

impl Gate {
    pub(crate) const ALL: [Self; 3] = [Self::Retries, Self::Sends, Self::Service];
}

/// One handler in one partition.
#[derive(Debug)]
pub(crate) struct Handler {
    pub(crate) service: String,
    pub(crate) name: String,
    /// The id of the handler's lane without a scope or a rule. It is cached, because nearly every invocation needs it.
    pub(crate) plain_lane: LaneId,
    /// This partition's contributions to the two counts of running attempts in [`HandlerLoad`].
    pub(crate) running_for_holders: Part,
    pub(crate) running_alone: Part,
    /// The deployment of the handler's last attempt in this partition.
    deployment: Option<DeploymentId>,
    /// The number of the handler's invocations in memory that are in lanes of retries.
    pub(crate) retrying: usize,
    /// The number of retries that are due, and wait in the head of a lane of retries.
    pub(crate) due: usize,
    /// The number of attempts that the service has not begun to answer.
    pub(crate) unanswered: usize,
    pub(crate) answers: Pressure,
    budget: TokenBucket,
    /// This leader's share of the node's retry budget: 1 while it has due retries, and otherwise 0.
    pub(crate) budget_share: Part,
    /// The number of leaders among which the node's rate was divided when `budget` was last adjusted.
    shares: usize,
    pub(crate) load: Arc<HandlerLoad>,
    /// The lanes that wait at each gate.
    pub(crate) parked: [FairQueue; Gate::ALL.len()],
}

impl Handler {
    /// The time at which to check a closed gate again. `None` if the gate is open.
    pub(crate) fn opens_at(&mut self, gate: Gate, now: Instant) -> Option<Instant> {
        match gate {
            Gate::Service => {
                self.answers.adjust(self.unanswered, now);
                (self.answers.limit() <= self.unanswered).then(|| now + LOOK_AGAIN_AFTER)
            }
            Gate::Retries => Some(self.budget.opens_at()).filter(|at| now < *at),
            Gate::Sends => {
                // `Desertions` needs the stored id, which for a lane without clients equals its id in memory.
                let first = self.parked[gate as usize].iter().next()?;
                self.load.desertions.holds_sends(first.lane, now).then(|| now + LOOK_AGAIN_AFTER)
            }
        }
    }

    pub(crate) fn runs_at(&mut self, deployment: Option<DeploymentId>) {
        if std::mem::replace(&mut self.deployment, deployment) != deployment {
            *self.load.deployment.lock() = deployment;
        }
    }

    pub(crate) fn take_retry(&mut self, limits: &Limits, now: Instant) {
        let shares = self.budget_share.total.get().max(1);
        if std::mem::replace(&mut self.shares, shares) != shares {
            self.budget = self.budget.adjusted(retry_refill(limits, shares), now);
        }
        self.budget.take(now);
    }

    pub(crate) fn on_retry_succeeded(&mut self) {
        (0..RETRIES_A_SUCCESS).for_each(|_| self.budget.give_back());
    }
}

/// The rate of retries for one of the `shares` leaders that divide the node's rate equally.
fn retry_refill(limits: &Limits, shares: usize) -> RefillRate {
    let interval = Duration::from_secs(shares as u64) / limits.failing_retries_rate.get();
    RefillRate::with_starts(interval, limits.failing_retries_burst)
}

/// The handlers that have had invocations in this term.
#[derive(Debug)]
pub(crate) struct Handlers {
    all: Vec<Handler>,
    /// The ids by the name `service/handler`.
    ids: HashMap<String, HandlerId>,
    limits: Limits,
    partitions: usize,
    pub(crate) node: Arc<NodeLoad>,
    begun: Instant,
}

impl Handlers {
    pub(crate) fn new(limits: Limits, partitions: usize, node: Arc<NodeLoad>, now: Instant) -> Self {
        Self { all: Vec::new(), ids: HashMap::default(), limits, partitions, node, begun: now }
    }

    /// Returns the id of the handler with the name `service/handler`, and adds the handler if it is new.
    pub(crate) fn id(&mut self, name: &str) -> HandlerId {
        if let Some(id) = self.ids.get(name) {
            return *id;
        }
        let id = HandlerId(self.all.len());
        let load = self.node.of(name);
        let (service, handler) = name.split_once('/').unwrap_or((name, ""));
        let plain = state::Lane { service: service.to_owned(), handler: handler.to_owned(), ..Default::default() };
        let unanswered = self.limits.unanswered_min;
        let unanswered_min = unanswered.div_ceil(self.partitions);
        self.all.push(Handler {
            plain_lane: plain.id(),
            service: plain.service,
            name: plain.handler,
            running_for_holders: load.running_for_holders.part(),
            running_alone: load.running_alone.part(),
            deployment: None,
            retrying: 0,
            due: 0,
            unanswered: 0,
            answers: Pressure::new(ANSWERS, unanswered, unanswered_min, self.begun),
            // The budget begins empty: the former leader may have used the burst, and a new one has more urgent work.
            budget: TokenBucket::empty(retry_refill(&self.limits, 1), self.begun),
            budget_share: load.retrying.part(),
            shares: 1,
            load,
            parked: Default::default(),
        });
        self.ids.insert(name.to_owned(), id);
        id
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (HandlerId, &Handler)> {
        self.all.iter().enumerate().map(|(index, handler)| (HandlerId(index), handler))
    }
}

impl Index<HandlerId> for Handlers {
    type Output = Handler;

    fn index(&self, id: HandlerId) -> &Handler {
        &self.all[id.0]
    }
}

impl IndexMut<HandlerId> for Handlers {
    fn index_mut(&mut self, id: HandlerId) -> &mut Handler {
        &mut self.all[id.0]
    }
}
