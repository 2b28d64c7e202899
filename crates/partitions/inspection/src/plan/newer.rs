//! Finds the call of an object that has succeeded after a failed one. Start at [`Planner::newer_call`].
//!
//! A repair runs after all calls of its key. For example, a repaired `suspend` would override the `activate` that has
//! followed it, even if neither reads any state. Only retained invocations can be found.

use std::ops::ControlFlow;
use std::sync::Arc;

use abide_partition_client::Stored;
use abide_partition_client::scan::ScanError;
use abide_types::{HandlerKind, InvocationId};

use super::planner::Planner;
use crate::search::{Search, StatusFilter, visit_matches};

/// The scope, the service and the key of an object.
pub(super) type Object = (Option<String>, String, Option<String>);

/// Orders the exclusive calls of one object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Turn {
    completed_at: u64,
    incarnation: u64,
}

/// The last exclusive call of an object that has succeeded.
pub(super) type LastSuccess = Option<(Turn, InvocationId)>;

impl Planner<'_> {
    /// The last exclusive call of the same object, if it has succeeded after the failure of `failed`.
    pub(super) async fn newer_call(&self, failed: &Stored) -> Result<Option<Stored>, ScanError> {
        if failed.info.target.handler_kind != HandlerKind::Exclusive {
            return Ok(None);
        }
        let shared = Arc::clone(self.successes.lock().await.entry(object_of(failed)).or_default());
        let mut known = shared.lock().await;
        if known.is_none() {
            *known = Some(self.last_success(failed).await?);
        }
        let Some((turn, id)) = known.flatten() else {
            return Ok(None);
        };
        drop(known);
        let own = self.first_turn(Turn::of(failed), original_of(failed)).await?;
        if turn > own { self.read(id).await } else { Ok(None) }
    }

    async fn last_success(&self, Stored { info, .. }: &Stored) -> Result<LastSuccess, ScanError> {
        let search = Search {
            scope: info.scope.clone(),
            service: Some(info.target.service.clone()),
            key: info.target.key.clone(),
            status: Some(StatusFilter::Succeeded),
            ..Search::default()
        };
        let mut last = None;
        let mut restarts = Vec::new();
        let visit = |call: Stored| {
            // A search without a scope finds the objects of all scopes.
            if call.info.scope == info.scope && call.info.target.handler_kind == HandlerKind::Exclusive {
                match original_of(&call) {
                    Some(original) => restarts.push((Turn::of(&call), original, call.info.id)),
                    None => last = last.max(Some((Turn::of(&call), call.info.id))),
                }
            }
            ControlFlow::Continue(())
        };
        visit_matches(self.client, &search, info.partition, None, visit).await?;
        for (turn, original, id) in restarts {
            let turn = self.first_turn(turn, Some(original)).await?;
            last = last.max(Some((turn, id)));
        }
        Ok(last)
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

impl Turn {
    fn of(Stored { row, .. }: &Stored) -> Self {
        Self { completed_at: row.completed_at, incarnation: row.incarnation }
    }
}

pub(super) fn object_of(Stored { info, .. }: &Stored) -> Object {
    (info.scope.clone(), info.target.service.clone(), info.target.key.clone())
}

fn original_of(stored: &Stored) -> Option<InvocationId> {
    InvocationId::from_bytes(&stored.row.restarted_from)
}
