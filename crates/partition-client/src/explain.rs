//! Finds out what an invocation waits for.
//!
//! Follows the chain from the invocation to the holder of its key, the invocation that it has called, and so on. Start at
//! [`PartitionClient::explain`].

use std::collections::BTreeMap;

use abide_service_protocol::{Command, NotificationId, NotificationResult};
use abide_state_machine::{VERSION, attach_target_id, keys};
use abide_types::{InvocationId, Timestamp};

use crate::api::InvocationStatus;
use crate::inspect::{Inspected, OpenStep};
use crate::rows::page_of;
use crate::scan::{ScanError, ScanRequest};
use crate::{PartitionClient, Stored};

/// The longest chain that is followed.
const LINKS_MAX: usize = 10;
/// The entries that are searched for open steps. These are among the last ones, as a rule.
pub const ENTRIES_MAX: u32 = 1000;
/// The most invocations in a queue that are counted.
const QUEUE_MAX: usize = 100;

/// Invocations that wait for each other.
#[derive(Debug)]
pub struct Chain {
    /// Empty if the first invocation does not exist.
    pub links: Vec<(Inspected, Cause)>,
    /// Why it ends.
    pub end: ChainEnd,
}

/// Why a chain ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChainEnd {
    /// The last invocation waits for no other one.
    Cause,
    /// The last invocation waits for an earlier one.
    Deadlock,
    /// The chain is longer.
    Cut,
}

/// What an invocation waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    /// This invocation holds its key.
    Holder(InvocationId),
    /// So many others wait for the same key before it.
    Queue(usize),
    /// A limit of the rule with this pattern, or a free slot in its scope.
    Limit(Option<String>),
    /// The result of this invocation.
    Callee(InvocationId),
    /// The end of a sleep.
    Sleep(Timestamp),
    /// Its start.
    Scheduled,
    /// This promise of a workflow.
    Promise(String),
    /// An awakeable or a signal.
    Signal,
    /// The result of this other command.
    Step(String),
    /// The end of the code in the run with this name.
    Working(String),
    /// The next attempt after a failure.
    Retry {
        /// Whether it can be late, because many invocations of the handler fail.
        is_limited: bool,
    },
    /// An operator.
    Paused,
    /// Its handler, which computes or waits for something unknown.
    Running,
    /// A free slot.
    Ready,
    /// Nothing.
    Completed,
}

impl Cause {
    /// The invocation that has to end first.
    pub fn next(&self) -> Option<InvocationId> {
        match self {
            Self::Holder(next) | Self::Callee(next) => Some(*next),
            _ => None,
        }
    }
}

impl PartitionClient {
    /// Follows what an invocation waits for.
    pub async fn explain(&self, mut id: InvocationId) -> Result<Chain, ScanError> {
        let mut links: Vec<(Inspected, Cause)> = Vec::new();
        let end = loop {
            // A later one has ended since the last request.
            let Some(inspected) = self.inspect(id, ENTRIES_MAX).await? else {
                break ChainEnd::Cause;
            };
            let cause = self.cause(&inspected).await?;
            let next = cause.next();
            links.push((inspected, cause));
            match next {
                None => break ChainEnd::Cause,
                Some(next) if links.iter().any(|(it, _)| it.stored.info.id == next) => {
                    break ChainEnd::Deadlock;
                }
                Some(_) if links.len() == LINKS_MAX => break ChainEnd::Cut,
                Some(next) => id = next,
            }
        };
        Ok(Chain { links, end })
    }

    async fn cause(&self, inspected: &Inspected) -> Result<Cause, ScanError> {
        use InvocationStatus as Status;
        let Stored { info, row, attempt } = &inspected.stored;
        Ok(match info.status {
            Status::Pending | Status::Ready if attempt.waits_for_rule.is_some() => {
                Cause::Limit(attempt.waits_for_rule.clone())
            }
            Status::Pending if row.flow.is_some() => Cause::Limit(None),
            Status::Pending => self.queued(&inspected.stored).await?,
            Status::Scheduled => Cause::Scheduled,
            Status::Ready => Cause::Ready,
            Status::BackingOff => Cause::Retry {
                is_limited: attempt.retries_limited,
            },
            Status::Paused => Cause::Paused,
            Status::Completed => Cause::Completed,
            Status::Suspended => waiting(inspected).unwrap_or(Cause::Signal),
            // A handler that waits stays connected until its inactivity timeout.
            Status::Running => waiting(inspected).unwrap_or(Cause::Running),
        })
    }

    async fn queued(&self, stored: &Stored) -> Result<Cause, ScanError> {
        let (info, target) = (&stored.info, &stored.info.target);
        let key = target.key.as_deref().unwrap_or_default();
        let lock = self
            .row(info.partition, keys::lock(&target.service, key))
            .await?;
        let holder =
            lock.and_then(|lock| InvocationId::from_bytes(lock.get(..InvocationId::LENGTH)?));
        if let Some(holder) = holder.filter(|holder| *holder != info.id) {
            return Ok(Cause::Holder(holder));
        }
        let inbox = keys::inbox_of(&target.service, key);
        let request = ScanRequest {
            rows_max: QUEUE_MAX,
            ..page_of(vec![inbox.clone()..keys::prefix_end(&inbox)])
        };
        let rows = self.scan(info.partition, request).await?.rows;
        let ahead = rows
            .iter()
            .position(|row| row.value[..] == info.id.to_bytes());
        Ok(Cause::Queue(ahead.unwrap_or(rows.len())))
    }
}

/// The step that most likely holds up the handler. A sleep beside something else is its timeout.
fn waiting(inspected: &Inspected) -> Option<Cause> {
    let (steps, results) = (inspected.open_steps(), inspected.results());
    let causes = steps.into_iter().map(|step| of_step(&results, step));
    let signal = (!inspected.awakeables().is_empty()).then_some(Cause::Signal);
    causes.chain(signal).min_by_key(|cause| match cause {
        Cause::Working(_) | Cause::Running => (0, Timestamp(0)),
        Cause::Sleep(until) => (2, *until),
        _ => (1, Timestamp(0)),
    })
}

fn of_step(results: &BTreeMap<NotificationId, NotificationResult>, step: OpenStep) -> Cause {
    match step.command {
        Command::Run { .. } => step.name.map_or(Cause::Running, Cause::Working),
        Command::Sleep { wake_up_at, .. } => Cause::Sleep(wake_up_at),
        Command::GetPromise { key, .. } => Cause::Promise(key),
        Command::AttachInvocation { target, .. } => {
            Cause::Callee(attach_target_id(&target, VERSION))
        }
        Command::Call(call) => {
            let id = NotificationId::Completion(call.invocation_id_completion);
            let callee = match results.get(&id) {
                Some(NotificationResult::InvocationId(id)) => id.parse().ok(),
                _ => None,
            };
            callee.map_or_else(
                || Cause::Step(format!("{}/{}", call.service, call.handler)),
                Cause::Callee,
            )
        }
        _ => Cause::Step(step.name.unwrap_or_else(|| step.kind.to_owned())),
    }
}
