//! Finds out what an invocation waits for. Start at [`explain`].
//!
//! The search goes from the invocation to the holder of its key, or to each invocation whose result it awaits, and so
//! on. The result is a *chain*, in which each *link* is an invocation with the cause of its wait.

use std::collections::BTreeSet;
use std::sync::Arc;

use abide_partition_client::api::InvocationStatus;
use abide_partition_client::rows::page_of;
use abide_partition_client::scan::{ScanError, ScanRequest};
use abide_partition_client::{Blocked, PartitionClient, Stored};
use abide_state_machine::{keys, proto as state};
use abide_types::{InvocationId, Timestamp};

use crate::inspect::{Detail, Inspected, inspect};
use crate::lost_calls::{Prospect, prospect};
use crate::outline::OpenStep;

/// The longest chain that is returned, unless it is a deadlock.
const LINKS_MAX: usize = 10;
/// The most invocations that a search reads.
const READS_MAX: usize = 500;
/// The most invocations in a queue that are counted.
const QUEUE_MAX: usize = 100;

/// A sequence of invocations, each of which waits for the next one.
#[derive(Debug)]
pub struct Chain {
    /// Each invocation with what it waits for. Empty if the first invocation does not exist.
    pub links: Vec<(Arc<Inspected>, Cause)>,
    /// Why the chain ends.
    pub end: ChainEnd,
    /// False if the search stopped reading at its limit, so that a deadlock can be among the invocations that it has
    /// not read.
    pub is_complete: bool,
}

/// Why a chain ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChainEnd {
    /// The last invocation waits for no other one.
    Cause,
    /// The last invocation waits for an earlier one.
    Deadlock,
    /// The chain continues, but was cut to its maximum length.
    Cut,
}

/// What an invocation waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    /// The lock of its key, which this other invocation holds.
    Holder(InvocationId),
    /// The invocation's turn for its key. This many other invocations wait for the same key before it.
    Queue(usize),
    /// A limit of the rule with this pattern. With `None`, the cause is the one that the scheduler names in
    /// [`AttemptInfo::blocked`](abide_partition_client::scan::AttemptInfo).
    Limit(Option<String>),
    /// The result of this other invocation.
    Callee(InvocationId),
    /// The result of this other invocation, which a recovery has lost.
    LostCallee(InvocationId),
    /// The end of a sleep.
    Sleep(Timestamp),
    /// The time for which its start is scheduled.
    Scheduled,
    /// This promise of a workflow.
    Promise(String),
    /// An awakeable or a signal.
    Signal,
    /// The result of a command of another kind, with this name.
    Step(String),
    /// The end of the step with this name, whose code is running.
    Working(String),
    /// The next attempt after a failure.
    Retry {
        /// Whether the retry can be delayed, because many invocations of the handler fail.
        is_limited: bool,
    },
    /// An operator, who has to resume the paused invocation.
    Paused,
    /// The invocation's own handler, which computes or waits for something unknown.
    Running,
    /// Nothing that takes long: the invocation is about to start.
    Ready,
    /// Nothing, because the invocation has completed.
    Completed,
}

impl Cause {
    /// The next invocation of the chain, which has to end first. `None` if the cause is not another invocation.
    pub fn next(&self) -> Option<InvocationId> {
        match self {
            Self::Holder(next) | Self::Callee(next) => Some(*next),
            _ => None,
        }
    }

    /// Whether the invocation with this cause is paused, waits for a retry or a lost result, or is repeating a failed
    /// attempt.
    pub fn needs_repair(&self, inspected: &Inspected) -> bool {
        match self {
            Self::Paused | Self::Retry { .. } | Self::LostCallee(_) => true,
            Self::Working(_) | Self::Running => inspected.stored.attempt.is_retried,
            _ => false,
        }
    }
}

/// Returns the chain of what an invocation waits for. An invocation that awaits several things has several chains. A
/// deadlock is then preferred, next a chain that ends at a failing or paused invocation, and otherwise the first chain.
pub async fn explain(client: &PartitionClient, id: InvocationId) -> Result<Chain, ScanError> {
    // This is a depth-first search. Each pending link has its depth, which is the length of the path that leads to it.
    let mut pending = links_of(client, id, 0).await?;
    let mut read = BTreeSet::from([id]);
    let mut path = Vec::new();
    let mut best = Vec::<(Arc<Inspected>, Cause)>::new();
    let mut is_complete = true;
    while let Some((depth, inspected, mut cause)) = pending.pop() {
        if let Cause::Callee(callee) = cause
            && is_complete
            && prospect(client, &inspected, callee).await? == Prospect::Lost
        {
            cause = Cause::LostCallee(callee);
        }
        let next = cause.next();
        let needs_repair = cause.needs_repair(&inspected);
        path.truncate(depth);
        path.push((inspected, cause));
        if path.iter().any(|(inspected, _)| Some(inspected.stored.info.id) == next) {
            return Ok(Chain { links: path, end: ChainEnd::Deadlock, is_complete: true });
        }
        let mut further = Vec::new();
        if let Some(next) = next.filter(|next| read.insert(*next)) {
            is_complete = read.len() <= READS_MAX;
            if is_complete {
                further = links_of(client, next, path.len()).await?;
            }
        }
        let is_better = best.last().is_none_or(|(inspected, cause)| needs_repair && !cause.needs_repair(inspected));
        if further.is_empty() && is_better {
            best.clone_from(&path);
        }
        pending.extend(further);
    }
    let end = if best.len() > LINKS_MAX { ChainEnd::Cut } else { ChainEnd::Cause };
    best.truncate(LINKS_MAX);
    Ok(Chain { links: best, end, is_complete })
}

/// Returns a link for each cause of an invocation's wait. The most likely cause is last, so that the search takes it
/// first. The list is empty if the invocation does not exist.
async fn links_of(
    client: &PartitionClient,
    id: InvocationId,
    depth: usize,
) -> Result<Vec<(usize, Arc<Inspected>, Cause)>, ScanError> {
    let Some(inspected) = inspect(client, id, Detail::Waits).await?.map(Arc::new) else {
        return Ok(Vec::new());
    };
    let mut causes = match inspected.stored.info.status {
        _ if inspected.stored.attempt.awaits_connection => Vec::new(),
        // A running invocation can wait too, because its handler stays connected until its inactivity timeout.
        InvocationStatus::Suspended | InvocationStatus::Running => awaited(&inspected),
        _ => Vec::new(),
    };
    if causes.is_empty() {
        causes.push(cause_of_status(client, &inspected.stored).await?);
    }
    let link = |cause| (depth, Arc::clone(&inspected), cause);
    Ok(causes.into_iter().rev().map(link).collect())
}

async fn cause_of_status(client: &PartitionClient, stored: &Stored) -> Result<Cause, ScanError> {
    use InvocationStatus as Status;
    let Stored { info, row, attempt } = stored;
    Ok(match info.status {
        Status::Pending if row.status() == state::Status::Inboxed => queued(client, stored).await?,
        Status::Ready
            if attempt.waits_for_rule.is_none() && matches!(attempt.blocked, None | Some(Blocked::Commit)) =>
        {
            Cause::Ready
        }
        // A retry that is due but has to wait for an operator or a runner.
        Status::BackingOff
            if matches!(
                attempt.blocked,
                Some(Blocked::ClusterPaused | Blocked::QueuePaused | Blocked::Rule | Blocked::Runner)
            ) =>
        {
            Cause::Limit(attempt.waits_for_rule.clone())
        }
        Status::Pending | Status::Ready => Cause::Limit(attempt.waits_for_rule.clone()),
        Status::Scheduled => Cause::Scheduled,
        Status::BackingOff => Cause::Retry { is_limited: attempt.retries_limited },
        Status::Paused => Cause::Paused,
        Status::Completed => Cause::Completed,
        Status::Suspended => Cause::Signal,
        Status::Running => Cause::Running,
    })
}

async fn queued(client: &PartitionClient, stored: &Stored) -> Result<Cause, ScanError> {
    let info = &stored.info;
    let target = &stored.info.target;
    let key = target.key.as_deref().unwrap_or_default();
    let service = keys::service_in(stored.row.concurrency_scope.as_deref(), &target.service);
    let lock = client.row(info.partition, keys::lock(&service, key)).await?;
    let holder = lock.and_then(|lock| InvocationId::from_bytes(lock.get(..InvocationId::LENGTH)?));
    if let Some(holder) = holder.filter(|holder| *holder != info.id) {
        return Ok(Cause::Holder(holder));
    }
    let inbox = keys::inbox_of(&service, key);
    let request = ScanRequest { rows_max: QUEUE_MAX, ..page_of(vec![inbox.clone()..keys::prefix_end(&inbox)]) };
    let rows = client.scan(info.partition, request).await?.rows;
    let ahead = rows.iter().position(|row| row.value[..] == info.id.to_bytes());
    Ok(Cause::Queue(ahead.unwrap_or(rows.len())))
}

/// Returns what a handler awaits, beginning with what most likely holds it up. Running steps come first. Calls of
/// objects and workflows precede other waits, because a deadlock needs a key. Sleeps come last, because a sleep beside
/// another wait is usually its timeout.
fn awaited(inspected: &Inspected) -> Vec<Cause> {
    let steps = inspected.awaited_steps().filter_map(|(_, step)| {
        Some(match step.clone() {
            OpenStep::Run(name) if name.is_empty() => (0, Cause::Running),
            OpenStep::Run(name) => (0, Cause::Working(name)),
            OpenStep::Call { callee, is_keyed } => (if is_keyed { 1 } else { 2 }, Cause::Callee(callee?)),
            OpenStep::Promise(name) => (2, Cause::Promise(name)),
            OpenStep::Other(name) => (2, Cause::Step(name)),
            OpenStep::Sleep(until) => (until.0.max(3), Cause::Sleep(until)),
        })
    });
    let signal = inspected.awaits_signal().then_some((2, Cause::Signal));
    let mut causes: Vec<_> = steps.chain(signal).collect();
    causes.sort_by_key(|(rank, _)| *rank);
    causes.into_iter().map(|(_, cause)| cause).collect()
}
