//! Finds the call of an object that has succeeded after a failed one. Start at [`Planner::newer_call`].
//!
//! A repair runs after all calls of its key. For example, a repaired `suspend` would override the `activate` that has
//! followed it, even if neither reads any state. Only retained invocations can be found.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use abide_partition_client::Stored;
use abide_partition_client::api::InvocationInfo;
use abide_partition_client::scan::ScanError;
use abide_state_machine::key_expires_at;
use abide_types::{HandlerKind, InvocationId};

use super::planner::{Planner, now};
use super::turns::{LastSuccess, Turn, object_of};
use crate::search::{Search, StatusFilter, visit_matches};

/// The most successful calls of an object whose journals are searched for an effect.
const EXAMINED_MAX: usize = 16;

/// An exclusive call that has succeeded after a failed one.
pub(super) struct NewerCall {
    pub(super) info: InvocationInfo,
    /// False if this call and all others since the failure have only read.
    pub(super) has_effect: bool,
}

impl Planner<'_> {
    /// A call of the same object that has succeeded since, preferably one with an effect.
    pub(super) async fn newer_call(&self, failed: &Stored) -> Result<Option<NewerCall>, ScanError> {
        if failed.info.target.handler_kind != HandlerKind::Exclusive {
            return Ok(None);
        }
        let shared = Arc::clone(self.successes.lock().await.entry(object_of(failed)).or_default());
        let mut known = shared.lock().await;
        let last = match *known {
            Some(last) => last,
            None => *known.insert(self.last_success(failed).await?),
        };
        drop(known);
        let own = self.first_turn(Turn::of(failed), original_of(failed)).await?;
        let Some(call) = [last.with_effect, last.any].into_iter().flatten().find(|(turn, _)| *turn > own) else {
            return Ok(None);
        };
        let has_effect = last.with_effect == Some(call);
        Ok(self.read(call.1).await?.map(|stored| NewerCall { info: stored.info, has_effect }))
    }

    async fn last_success(&self, failed: &Stored) -> Result<LastSuccess, ScanError> {
        let calls = self.latest_successes(failed).await?;
        let mut last = LastSuccess { any: calls.last().copied(), with_effect: None };
        for (examined, (turn, id)) in calls.into_iter().rev().enumerate() {
            if examined == EXAMINED_MAX || !self.has_only_read(id).await? {
                last.with_effect = Some((turn, id));
                break;
            }
        }
        Ok(last)
    }

    async fn has_only_read(&self, id: InvocationId) -> Result<bool, ScanError> {
        let Some(stored) = self.read(id).await? else {
            return Ok(false);
        };
        let member = self.member(stored).await?;
        Ok(member.has_journal && member.steps.last_effect == 0 && member.steps.unfinished.is_empty())
    }

    /// Returns one call more than is examined, which stands for all earlier ones.
    async fn latest_successes(
        &self,
        Stored { info, .. }: &Stored,
    ) -> Result<BTreeSet<(Turn, InvocationId)>, ScanError> {
        let search = Search {
            scope: info.scope.clone(),
            service: Some(info.target.service.clone()),
            key: info.target.key.clone(),
            status: Some(StatusFilter::Succeeded),
            ..Search::default()
        };
        let mut latest = BTreeSet::new();
        let mut add = |turn, id| {
            latest.insert((turn, id));
            if latest.len() > EXAMINED_MAX + 1 {
                latest.pop_first();
            }
        };
        let mut restarts = Vec::new();
        let visit = |call: Stored| {
            // A search without a scope finds the objects of all scopes.
            if call.info.scope == info.scope && call.info.target.handler_kind == HandlerKind::Exclusive {
                match original_of(&call) {
                    Some(original) => restarts.push((Turn::of(&call), original, call.info.id)),
                    None => add(Turn::of(&call), call.info.id),
                }
            }
            ControlFlow::Continue(())
        };
        visit_matches(self.client, &search, info.partition, None, visit).await?;
        for (turn, original, id) in restarts {
            let turn = self.first_turn(turn, Some(original)).await?;
            add(turn, id);
        }
        Ok(latest)
    }

    /// A restart has the turn of its original. Otherwise the repair of one call would put all later failures in doubt.
    async fn first_turn(&self, mut turn: Turn, mut original: Option<InvocationId>) -> Result<Turn, ScanError> {
        while let Some(id) = original
            && let Some(stored) = self.read(id).await?
            // A new call with the same idempotency key can have the id of an expired original.
            && stored.row.is_restarted
            && Turn::of(&stored) < turn
        {
            turn = Turn::of(&stored);
            original = original_of(&stored);
        }
        Ok(turn)
    }
}

/// Whether a failed call of an object has outlasted the retention of a success, so that a newer call can have expired.
pub(super) fn outlasts_newer_calls(Stored { info, row, .. }: &Stored) -> bool {
    info.target.handler_kind == HandlerKind::Exclusive && row.ordinary.is_some() && key_expires_at(row) <= now()
}

fn original_of(stored: &Stored) -> Option<InvocationId> {
    InvocationId::from_bytes(&stored.row.restarted_from)
}
