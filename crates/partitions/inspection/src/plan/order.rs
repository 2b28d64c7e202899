//! The order in which many invocations are cancelled or killed. Start at [`Planner::order`].
//!
//! - Waiting invocations end before those that hold their key or their place. They would start otherwise.
//! - A caller ends before the callee that it awaits. It would otherwise take the callee's end for a failure, and react.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_partition_client::Stored;
use abide_partition_client::api::InvocationStatus;
use abide_partition_client::scan::ScanError;
use abide_types::InvocationId;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::planner::{CONCURRENCY, DEPTH_MAX, IsMatch, Planner};
use super::steps::Kind;

/// The wave of the invocations that neither wait nor have a callee that waits.
const HOLDERS: u64 = 4;
/// The ranks of one wave.
const RANKS: u64 = 1 + DEPTH_MAX as u64;
/// The first rank of those invocations. [`Planner::let_callees_end`] comes before it.
pub const HOLDERS_RANK: u64 = HOLDERS * RANKS;

/// A cancelled handler need not pass its cancellation on, so its callees may never end.
const PASSED_ON_WITHIN: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Planner<'_> {
    /// Waits until the ends of their callers have reached the waiting callees, which can be in other partitions.
    pub async fn let_callees_end(&self) {
        let mut waiting = self.waiting.lock().await;
        let ended = async {
            // The iterator empties the list even if the time is up, so that only the first call waits.
            for id in waiting.drain(..) {
                while self.read(id).await.ok().flatten().is_some_and(|it| wave_of(&it, true) < HOLDERS) {
                    abide_clock::sleep(POLL_INTERVAL).await;
                }
            }
        };
        // The holders have to end in any case.
        let _ = abide_clock::timeout(PASSED_ON_WITHIN, ended).await;
    }

    /// Ranks the `matches`, and their callers that match too. A caller goes right before its most urgent callee.
    pub async fn order(
        &self,
        matches: Vec<Stored>,
        is_match: IsMatch<'_>,
    ) -> Result<BTreeMap<InvocationId, u64>, ScanError> {
        let mut chains = stream::iter(matches).map(|it| self.chain(it, is_match)).buffered(CONCURRENCY);
        let mut ranks = BTreeMap::new();
        while let Some((wave, chain)) = chains.try_next().await? {
            for (rank, id) in (wave * RANKS..).zip(chain.into_iter().rev()) {
                ranks.entry(id).and_modify(|known: &mut u64| *known = rank.min(*known)).or_insert(rank);
            }
        }
        Ok(ranks)
    }

    /// The most urgent wave among an invocation and its callees, which end with it even if they do not match.
    async fn wave(&self, found: &Stored, has_callers: bool) -> Result<u64, ScanError> {
        let (mut wave, mut open, mut reads) = (wave_of(found, has_callers), vec![found.clone()], 0..DEPTH_MAX);
        while let Some(caller) = open.pop().filter(|_| 1 < wave) {
            for step in self.member(caller).await?.steps.unfinished.values() {
                if let (Kind::Call(id), None) = (step.kind, &step.failure)
                    && reads.next().is_some()
                    && let Some(callee) = self.read(id).await?
                {
                    wave = wave.min(wave_of(&callee, true));
                    if wave_of(&callee, true) < HOLDERS {
                        self.waiting.lock().await.push(id);
                    }
                    open.push(callee);
                }
            }
        }
        Ok(wave)
    }

    /// The wave of an invocation, and its id followed by those of the matches that wait for it.
    async fn chain(&self, found: Stored, is_match: IsMatch<'_>) -> Result<(u64, Vec<InvocationId>), ScanError> {
        let (mut callee, mut chain) = (found.clone(), vec![found.info.id]);
        for _ in 0..DEPTH_MAX {
            let Some(caller) = self.caller_of(&callee).await?.filter(|it| it.awaits(&callee)) else {
                break;
            };
            callee = caller.stored.clone();
            if is_match(&callee) && (self.may_read)(&callee.info) {
                chain.push(callee.info.id);
            }
        }
        Ok((self.wave(&found, 1 < chain.len()).await?, chain))
    }
}

/// Callers can hold keys too, so the waiting invocations without any go first.
fn wave_of(stored: &Stored, has_callers: bool) -> u64 {
    match stored.info.status {
        InvocationStatus::Scheduled | InvocationStatus::Pending => u64::from(has_callers),
        InvocationStatus::Ready => 2 + u64::from(has_callers),
        _ => HOLDERS,
    }
}
