//! The order in which many invocations are cancelled or killed. Start at [`Planner::order`].
//!
//! - Waiting invocations end before those that hold their key or their place. They would start otherwise.
//! - A caller ends before the callee that it awaits. It would otherwise take the callee's end for a failure, and react.

use std::collections::BTreeMap;

use abide_partition_client::Stored;
use abide_partition_client::api::InvocationStatus;
use abide_partition_client::scan::ScanError;
use abide_types::InvocationId;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::{CONCURRENCY, DEPTH_MAX, IsMatch, Planner};

impl Planner<'_> {
    /// Ranks the `matches`, and their callers that match too. A caller goes right before its most urgent callee.
    pub async fn order(
        &self,
        matches: Vec<Stored>,
        is_match: IsMatch<'_>,
    ) -> Result<BTreeMap<InvocationId, u32>, ScanError> {
        let mut chains = stream::iter(matches).map(|it| self.chain(it, is_match)).buffered(CONCURRENCY);
        let mut ranks = BTreeMap::new();
        while let Some((status, chain)) = chains.try_next().await? {
            // Callers can hold keys too, so the waiting invocations without any go first.
            let has_callers = u32::from(1 < chain.len());
            let wave = match status {
                InvocationStatus::Scheduled | InvocationStatus::Pending => has_callers,
                InvocationStatus::Ready => 2 + has_callers,
                _ => 4,
            };
            for (rank, id) in (wave * (1 + DEPTH_MAX as u32)..).zip(chain.into_iter().rev()) {
                ranks.entry(id).and_modify(|known: &mut u32| *known = rank.min(*known)).or_insert(rank);
            }
        }
        Ok(ranks)
    }

    /// The status of an invocation, and its id followed by those of the matches that wait for it.
    async fn chain(
        &self,
        mut callee: Stored,
        is_match: IsMatch<'_>,
    ) -> Result<(InvocationStatus, Vec<InvocationId>), ScanError> {
        let (status, mut chain) = (callee.info.status, vec![callee.info.id]);
        for _ in 0..DEPTH_MAX {
            let Some(caller) = self.caller_of(&callee).await?.filter(|it| it.awaits(&callee)) else {
                break;
            };
            callee = caller.stored.clone();
            if is_match(&callee) && (self.may_read)(&callee.info) {
                chain.push(callee.info.id);
            }
        }
        Ok((status, chain))
    }
}
