//! Finds out what an invocation waits for.
//!
//! Searches from the invocation to the holder of its key, to each invocation whose result it awaits, and so on. Start
//! at [`explain`].

use std::collections::BTreeSet;
use std::sync::Arc;

use abide_partition_client::api::InvocationStatus;
use abide_partition_client::rows::page_of;
use abide_partition_client::scan::{ScanError, ScanRequest};
use abide_partition_client::{Blocked, PartitionClient, Stored};
use abide_state_machine::{keys, proto as state};
use abide_types::{InvocationId, Timestamp};

use crate::inspect::{Detail, Inspected, inspect};
use crate::outline::OpenStep;

/// The longest chain that is returned, unless it is a deadlock.
const LINKS_MAX: usize = 10;
/// The most invocations that a search reads.
const READS_MAX: usize = 500;
/// The most invocations in a queue that are counted.
const QUEUE_MAX: usize = 100;

/// Invocations that wait for each other.
#[derive(Debug)]
pub struct Chain {
    /// Empty if the first invocation does not exist.
    pub links: Vec<(Arc<Inspected>, Cause)>,
    /// Why it ends.
    pub end: ChainEnd,
    /// False if it awaits more invocations than were read, so that a deadlock can be among the others.
    pub is_complete: bool,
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
    /// A limit of the rule with this pattern, or what else the scheduler names in
    /// [`AttemptInfo::blocked`](crate::scan::AttemptInfo).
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
    /// Nothing that lasts.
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

    fn needs_repair(&self) -> bool {
        matches!(self, Self::Paused | Self::Retry { .. })
    }
}

/// Follows what an invocation waits for. Of several chains, it returns a deadlock, or else one that ends at a failing
/// or paused invocation, or else the first.
pub async fn explain(client: &PartitionClient, id: InvocationId) -> Result<Chain, ScanError> {
    // A depth-first search. Each pending link has the length of the path to it.
    let mut pending = links_of(client, id, 0).await?;
    let mut read = BTreeSet::from([id]);
    let (mut path, mut best) = (Vec::new(), Vec::<(_, Cause)>::new());
    let mut is_complete = true;
    while let Some((depth, inspected, cause)) = pending.pop() {
        let (next, needs_repair) = (cause.next(), cause.needs_repair());
        path.truncate(depth);
        path.push((inspected, cause));
        if path.iter().any(|(it, _)| Some(it.stored.info.id) == next) {
            return Ok(Chain { links: path, end: ChainEnd::Deadlock, is_complete: true });
        }
        let mut further = Vec::new();
        if let Some(next) = next.filter(|next| read.insert(*next)) {
            is_complete = read.len() <= READS_MAX;
            if is_complete {
                further = links_of(client, next, path.len()).await?;
            }
        }
        let is_better = best.last().is_none_or(|(_, cause)| needs_repair && !cause.needs_repair());
        if further.is_empty() && is_better {
            best.clone_from(&path);
        }
        pending.extend(further);
    }
    let end = if LINKS_MAX < best.len() { ChainEnd::Cut } else { ChainEnd::Cause };
    best.truncate(LINKS_MAX);
    Ok(Chain { links: best, end, is_complete })
}

/// A link for each cause of an invocation, the most likely one last. None if the invocation does not exist.
async fn links_of(
    client: &PartitionClient,
    id: InvocationId,
    depth: usize,
) -> Result<Vec<(usize, Arc<Inspected>, Cause)>, ScanError> {
    let Some(inspected) = inspect(client, id, Detail::Waits).await?.map(Arc::new) else {
        return Ok(Vec::new());
    };
    let mut causes = match inspected.stored.info.status {
        // A handler that waits stays connected until its inactivity timeout.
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
        // A retry that is due but has to wait for an operator.
        Status::BackingOff
            if matches!(attempt.blocked, Some(Blocked::ClusterPaused | Blocked::QueuePaused | Blocked::Rule)) =>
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
    let (info, target) = (&stored.info, &stored.info.target);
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

/// What a handler awaits, beginning with what most likely holds it up. Calls of keys precede others, because a deadlock
/// needs a key. A sleep beside something else is its timeout.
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
