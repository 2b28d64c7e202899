//! Finds the calls that their callers no longer wait for. Start at [`Planner::abandonment`].
//!
//! For example, a sale has timed out on its paused printer, has refunded, and has ended. Resuming or restarting the
//! printer would deliver a ticket that is no longer paid for.

use abide_partition_client::Stored;
use abide_partition_client::rows::page_of;
use abide_partition_client::scan::{ScanError, ScanRequest};
use abide_service_protocol::NotificationId;
use abide_state_machine::keys;
use abide_state_machine::proto::Status;
use abide_types::{HandlerKind, InvocationId};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::member::TreeMember;
use super::obstacle::{DEPTH_MAX, Obstacle, Reason};
use super::page::{LeftOut, Page};
use super::planner::{CONCURRENCY, Planner};
use crate::inspect::await_tree;

/// The most calls in the queue of one key that are examined.
const QUEUED_MAX: usize = 1000;

impl Planner<'_> {
    /// Selects all `matches` for a resume, and also lists the abandoned calls that it would let run.
    pub async fn resumes(&self, matches: Vec<Stored>) -> Result<Page, ScanError> {
        let examined = stream::iter(matches)
            .map(|stored| async { Ok::<_, ScanError>((self.released_by(&stored).await?, stored)) });
        let mut examined = examined.buffered(CONCURRENCY);
        let mut page = Page::default();
        while let Some((abandoned, stored)) = examined.try_next().await? {
            page.selected.insert(stored.info.id, 0);
            page.awaited += u64::from(has_awaiting_caller(&stored) || !abandoned.is_empty());
            page.abandoned.extend(abandoned);
        }
        Ok(page)
    }

    /// The abandoned ones among an invocation and the calls that wait for a key that it or one of its callers holds.
    async fn released_by(&self, stored: &Stored) -> Result<Vec<LeftOut>, ScanError> {
        let own = self.abandonment(stored).await?;
        let mut found = Vec::from_iter(own.map(|doubt| LeftOut::new(stored, vec![doubt])));
        let mut holder = stored.clone();
        for _ in 0..DEPTH_MAX {
            for id in self.queue_behind(&holder).await? {
                if let Some(queued) = self.read(id).await?.filter(|queued| (self.terms.may_read)(&queued.info))
                    && let Some(doubt) = self.abandonment(&queued).await?
                {
                    found.push(LeftOut { behind: Some(stored.info.id), ..LeftOut::new(&queued, vec![doubt]) });
                }
            }
            if !has_awaiting_caller(&holder) {
                break;
            }
            let Some(caller) = self.caller_of(&holder).await? else {
                break;
            };
            holder = caller.stored.clone();
        }
        Ok(found)
    }

    /// The first invocations that wait for the key that `holder` holds.
    async fn queue_behind(&self, Stored { info, row, .. }: &Stored) -> Result<Vec<InvocationId>, ScanError> {
        let is_holding = ![Status::Completed, Status::Scheduled, Status::Inboxed].contains(&row.status());
        if info.target.handler_kind != HandlerKind::Exclusive || !is_holding {
            return Ok(Vec::new());
        }
        let service = keys::service_in(row.concurrency_scope.as_deref(), &info.target.service);
        let inbox = keys::inbox_of(&service, info.target.key.as_deref().unwrap_or_default());
        let request = ScanRequest { rows_max: QUEUED_MAX, ..page_of(vec![inbox.clone()..keys::prefix_end(&inbox)]) };
        let rows = self.client.scan(info.partition, request).await?.rows;
        Ok(rows.iter().filter_map(|row| InvocationId::from_bytes(&row.value)).collect())
    }

    /// The doubt `went-on`, if a caller at any level has awaited an invocation and has stopped waiting.
    pub async fn abandonment(&self, stored: &Stored) -> Result<Option<Obstacle>, ScanError> {
        let mut callee = stored.clone();
        for _ in 0..DEPTH_MAX {
            // A cancelled invocation has its compensation left to do, and the caller of a refund wants it in any case.
            if !has_awaiting_caller(&callee) || callee.row.cancelled || !callee.row.compensating_caller.is_empty() {
                break;
            }
            let Some(caller) = self.caller_of(&callee).await? else {
                let text = "has a caller that has awaited it and has ended, and that may have compensated";
                return Ok(Some(self.terms.obstacle(Reason::WentOn, &callee, text)));
            };
            if let Some(fate) = why_it_waits_no_more(&caller, &callee) {
                let text = format!("has awaited it and {fate}, and may have compensated");
                return Ok(Some(self.terms.obstacle(Reason::WentOn, &caller.stored, &text)));
            }
            callee = caller.stored.clone();
        }
        Ok(None)
    }
}

fn has_awaiting_caller(stored: &Stored) -> bool {
    stored.info.invoked_by.is_some() && !stored.row.is_sent
}

fn why_it_waits_no_more(caller: &TreeMember, callee: &Stored) -> Option<&'static str> {
    let Some(called_at) = caller.called_at(callee) else {
        return Some(if caller.has_journal { "has started again without it" } else { "has ended" });
    };
    if caller.stored.row.status() == Status::Completed {
        return Some("has ended");
    }
    // A caller that has only sent a notice of the delay awaits the call again.
    let result = caller.call_of(callee).and_then(|call| call.completion).map(NotificationId::Completion);
    let is_awaited = await_tree(&caller.stored).is_some_and(|wait| wait.leaves().any(|id| Some(id) == result.as_ref()));
    (!is_awaited && caller.steps.has_turned_since(called_at)).then_some("has continued without its result")
}
