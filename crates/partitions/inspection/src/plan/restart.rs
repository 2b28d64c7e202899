//! Plans the restarts for which the user has chosen what to repeat. Start at [`Planner::restarts`].

use std::sync::Arc;

use abide_partition_client::Stored;
use abide_partition_client::scan::ScanError;
use abide_state_machine::proto::{Continuation, ReopenedStep, Status};
use abide_types::ServiceKind;
use bytes::Bytes;
use futures::{StreamExt as _, stream};

use super::member::{TreeMember, failure, is_cancelled};
use super::obstacle::{DEPTH_MAX, NoPlan, Obstacle, Reason, TREE_MAX};
use super::page::{LeftOut, Page};
use super::planner::{CONCURRENCY, IsMatch, Planner};
use super::steps::Kind;

impl Planner<'_> {
    /// Plans restarts from the beginning. A caller makes its calls again, so each tree gets only one.
    pub async fn restarts(&self, matches: Vec<Stored>, is_match: IsMatch<'_>) -> Result<Page, ScanError> {
        let planned = stream::iter(matches).map(|stored| async { (self.repeated(&stored, is_match).await, stored) });
        let mut page = Page::default();
        let mut planned = planned.buffered(CONCURRENCY);
        while let Some((repeated, found)) = planned.next().await {
            let members = match repeated {
                Ok(members) => members,
                Err(NoPlan::Scan(error)) => return Err(error),
                Err(NoPlan::Obstacle(obstacle)) => {
                    page.left_out.push(LeftOut::new(&found, vec![obstacle]));
                    continue;
                }
            };
            page.select(&found, found.row.completed_at);
            page.restarts += 1;
            page.keeps_state |= found.info.target.service_kind != ServiceKind::Service;
            for TreeMember { stored, steps, .. } in
                members.iter().map(Arc::as_ref).filter(|member| (self.terms.may_read)(&member.stored.info))
            {
                steps.finished.outside(..).iter().for_each(|step| page.add_step(stored, &step.name, true, step.count));
                let unfinished = steps.unfinished.values().filter(|step| step.has_effect());
                unfinished.for_each(|step| page.add_step(stored, &step.name, false, 1));
            }
        }
        Ok(page)
    }

    /// The invocation, and the callees that had not returned a value to it. A restart repeats their steps.
    async fn repeated(&self, found: &Stored, is_match: IsMatch<'_>) -> Result<Vec<Arc<TreeMember>>, NoPlan> {
        self.check_wanted(found, [Reason::Cancelled, Reason::Restarted])?;
        self.check_callers(found, is_match).await?;
        if found.info.target.service_kind == ServiceKind::Workflow {
            let text = "belongs to a workflow, which continues only after a failure, in a repair or from a step";
            return Err(self.terms.obstacle(Reason::Workflow, found, text).into());
        }
        if failure(found).is_some()
            && let Some(doubt) = self.abandonment(found).await?
            && !self.terms.accepts(&doubt)
        {
            return Err(doubt.into());
        }
        let mut members = Vec::new();
        let mut open = vec![found.clone()];
        while let Some(stored) = open.pop() {
            if stored.info.id != found.info.id {
                self.check_wanted(&stored, [Reason::PartCancelled, Reason::PartRestarted])?;
            }
            let member = self.member(stored).await?;
            for step in member.steps.unfinished.values() {
                if let Kind::Call(id) = step.kind {
                    open.extend(self.read(id).await?);
                }
                if members.len() + open.len() > TREE_MAX {
                    return Err(self.terms.too_large(found).into());
                }
            }
            members.push(member);
        }
        Ok(members)
    }

    pub(super) fn check_wanted(&self, stored: &Stored, reasons: [Reason; 2]) -> Result<(), Obstacle> {
        self.terms.unwanted(stored, reasons).filter(|obstacle| !self.terms.accepts(obstacle)).map_or(Ok(()), Err)
    }

    async fn check_callers(&self, found: &Stored, is_match: IsMatch<'_>) -> Result<(), NoPlan> {
        let mut callee = found.clone();
        for _ in 0..DEPTH_MAX {
            // The caller of a refund is cancelled, and the refund is wanted all the same.
            let is_refund = !callee.row.compensating_caller.is_empty();
            let caller = self.caller_of(&callee).await?;
            let Some(caller) = caller.filter(|caller| !(is_refund && is_cancelled(&caller.stored))) else {
                break;
            };
            callee = caller.stored.clone();
            self.check_wanted(&callee, [Reason::PartCancelled, Reason::PartRestarted])?;
            let can_restart = caller.has_journal && callee.info.target.service_kind != ServiceKind::Workflow;
            if can_restart && is_match(&callee) {
                return Err(self
                    .terms
                    .obstacle(Reason::CallerRestarts, &callee, "is restarted, and calls it again")
                    .into());
            }
        }
        Ok(())
    }

    /// What the restart of one invocation needs in order to keep its entries up to `from`. `None` if it needs nothing,
    /// or if the partition is going to refuse it.
    pub async fn continuation(&self, stored: Stored, from: u32) -> Result<Option<Box<Continuation>>, NoPlan> {
        let is_workflow = stored.info.target.service_kind == ServiceKind::Workflow;
        if stored.row.status() != Status::Completed || is_workflow && failure(&stored).is_none() {
            return Ok(None);
        }
        if from > 0 {
            self.terms.check_replay(&stored)?;
        }
        let member = self.member(stored).await?;
        let mut reopened = Vec::new();
        for (completion, step) in &member.steps.unfinished {
            let callee = match step.kind {
                _ if from < step.index || step.failure.is_some() => continue,
                Kind::Call(id) => {
                    self.latest(id).await?.ok_or_else(|| self.terms.callee_gone(&member.stored, step))?.info.id.into()
                }
                _ if is_workflow => Bytes::new(),
                // Restate refuses this restart, and its clients expect that.
                _ => continue,
            };
            reopened.push(ReopenedStep { completion: *completion, callee });
        }
        if reopened.is_empty() && !is_workflow {
            return Ok(None);
        }
        let continuation =
            Continuation { incarnation: member.stored.row.incarnation, reopened, ..Continuation::default() };
        Ok(Some(Box::new(continuation)))
    }
}
