//! The order in which many invocations are cancelled or killed. Start at [`Planner::order`].
//!
//! - Waiting invocations end before those that hold their key or their place. They would start otherwise. A holder
//!   can wait for a second key, so the chains of calls that hold the fewest keys go first.
//! - A caller ends before the callee that it awaits. It would otherwise take the callee's end for a failure, and react.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_partition_client::Stored;
use abide_partition_client::api::InvocationStatus;
use abide_partition_client::scan::ScanError;
use abide_types::{HandlerKind, InvocationId};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::member::TreeMember;
use super::obstacle::{DEPTH_MAX, Reason};
use super::page::{LeftOut, Page};
use super::planner::{CONCURRENCY, IsMatch, Planner};
use super::steps::Kind;

/// The most partitions whose journals are read at a time.
const PARTITIONS_MAX: usize = 4;
/// The ranks of one wave.
const RANKS: u64 = 1 + DEPTH_MAX as u64;
/// The wave of the invocations that neither wait nor have a callee that waits. No chain holds enough keys to reach it.
const LAST_WAVE: u64 = 4 * RANKS;

/// A cancelled handler need not pass its cancellation on, so its callees may never end.
const PASSED_ON_WITHIN: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Planner<'_> {
    /// Waits until the waiting callees of the waves before `rank` have ended. The end of a caller takes time to reach a
    /// callee in another partition.
    pub async fn let_callees_end(&self, rank: u64) {
        let mut waiting = self.waiting.lock().await;
        let later = waiting.split_off(&(rank / RANKS));
        let earlier = std::mem::replace(&mut *waiting, later);
        let ended = async {
            for id in earlier.into_values().flatten() {
                while self.read(id).await.ok().flatten().is_some_and(|stored| waits(&stored)) {
                    abide_clock::sleep(POLL_INTERVAL).await;
                }
            }
        };
        // The holders have to end in any case.
        let _ = abide_clock::timeout(PASSED_ON_WITHIN, ended).await;
    }

    /// Plans the cancellation of the `matches`. A second cancellation would change nothing, so it is left out.
    pub async fn cancellations(&self, matches: Vec<Stored>, is_match: IsMatch<'_>) -> Result<Page, ScanError> {
        let (cancelled, others): (Vec<_>, Vec<_>) =
            matches.into_iter().partition(|stored| stored.row.cancelled_directly);
        let is_wanted = |stored: &Stored| is_match(stored) && !stored.row.cancelled_directly;
        let mut page = Page { selected: self.order(others, &is_wanted).await?, ..Page::default() };
        for stored in &cancelled {
            let obstacle = self.terms.obstacle(Reason::Cancelled, stored, "was already cancelled");
            page.left_out.push(LeftOut::new(stored, vec![obstacle.without_doubt()]));
        }
        Ok(page)
    }

    /// Ranks the `matches`, and their callers that match too. A caller goes right before its most urgent callee.
    pub async fn order(
        &self,
        matches: Vec<Stored>,
        is_match: IsMatch<'_>,
    ) -> Result<BTreeMap<InvocationId, u64>, ScanError> {
        let mut by_partition = BTreeMap::<_, Vec<_>>::new();
        for stored in matches {
            by_partition.entry(stored.info.partition).or_default().push(stored);
        }
        let members = stream::iter(by_partition).map(|(partition, found)| self.members(partition, found));
        let members = members.buffered(PARTITIONS_MAX).map_ok(|members| stream::iter(members).map(Ok)).try_flatten();
        let mut chains = members.map_ok(|member| self.chain(member, is_match)).try_buffered(CONCURRENCY);
        let mut ranks = BTreeMap::new();
        while let Some((wave, chain)) = chains.try_next().await? {
            for (rank, id) in (wave * RANKS..).zip(chain.into_iter().rev()) {
                ranks.entry(id).and_modify(|known: &mut u64| *known = rank.min(*known)).or_insert(rank);
            }
        }
        Ok(ranks)
    }

    /// The most urgent wave among an invocation and its callees, which end with it even if they do not match.
    /// `keys` is the number of keys that it and its callers hold.
    async fn wave(&self, found: TreeMember, keys: u64, has_callers: bool) -> Result<u64, ScanError> {
        let mut wave = wave_of(&found.stored, keys, has_callers);
        let mut open = vec![(Arc::new(found), keys)];
        let mut reads = 0..DEPTH_MAX;
        while let Some((caller, keys)) = open.pop().filter(|_| wave > 1) {
            for step in caller.steps.unfinished.values() {
                if let Kind::Call(id) = step.kind
                    && step.failure.is_none()
                    && reads.next().is_some()
                    && let Some(callee) = self.read(id).await?
                {
                    let keys = keys + keys_of(&callee);
                    if waits(&callee) {
                        wave = wave.min(wave_of(&callee, keys, true));
                        self.waiting.lock().await.entry(wave).or_default().push(id);
                    }
                    open.push((self.member(callee).await?, keys));
                }
            }
        }
        Ok(wave)
    }

    /// The wave of an invocation, and its id followed by those of the matches that wait for it.
    async fn chain(&self, found: TreeMember, is_match: IsMatch<'_>) -> Result<(u64, Vec<InvocationId>), ScanError> {
        let mut callee = found.stored.clone();
        let mut chain = vec![callee.info.id];
        let mut keys = keys_of(&callee);
        for _ in 0..DEPTH_MAX {
            let Some(caller) = self.caller_of(&callee).await?.filter(|caller| caller.awaits(&callee)) else {
                break;
            };
            callee = caller.stored.clone();
            keys += keys_of(&callee);
            if is_match(&callee) && (self.terms.may_read)(&callee.info) {
                chain.push(callee.info.id);
            }
        }
        Ok((self.wave(found, keys, chain.len() > 1).await?, chain))
    }
}

fn waits(stored: &Stored) -> bool {
    matches!(stored.info.status, InvocationStatus::Scheduled | InvocationStatus::Pending | InvocationStatus::Ready)
}

/// 1 if the invocation holds the key of an object, and otherwise 0.
fn keys_of(stored: &Stored) -> u64 {
    let has_begun = !matches!(stored.info.status, InvocationStatus::Scheduled | InvocationStatus::Pending);
    u64::from(has_begun && stored.info.target.handler_kind == HandlerKind::Exclusive)
}

/// Callers can hold places under a limit too, so the waiting invocations without callers go first.
fn wave_of(stored: &Stored, keys: u64, has_callers: bool) -> u64 {
    if waits(stored) { 2 * keys + u64::from(has_callers) } else { LAST_WAVE }
}
