//! Says what a repair would do to one page of matches. Start at [`Planner::repairs`].

use std::collections::{BTreeMap, BTreeSet};

use abide_partition_client::Stored;
use abide_partition_client::scan::ScanError;
use abide_state_machine::journal_expires_at;
use abide_types::{HandlerKind, InvocationId, ServiceKind};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::choices::{after_repair, subtree};
use super::member::{TreeMember, failure};
use super::obstacle::{Obstacle, Reason};
use super::page::{LeftOut, Page};
use super::planner::{CONCURRENCY, IsMatch, Planner};
use super::question::ask;
use super::replay::Replayer;
use super::rules::{Facts, Plan, plan};
use crate::incidents::incident_of;

impl Planner<'_> {
    /// Plans the repair of the trees to which the `matches` belong. A tree with matches on several pages appears only
    /// on the first of them. Without a `replayer`, the plan calls no service, and lacks the doubts that replays find.
    pub async fn repairs(
        &self,
        matches: Vec<Stored>,
        is_match: IsMatch<'_>,
        replayer: Option<&dyn Replayer>,
    ) -> Result<Page, ScanError> {
        let kept = matches.iter().filter(|stored| failure(stored).is_some() && stored.row.journal_length > 0);
        let mut page = Page { expires_at: kept.map(|stored| journal_expires_at(&stored.row)).min(), ..Page::default() };
        let first = matches.first().map(|stored| stored.info.id);
        let is_wanted =
            |stored: &Stored| is_match(stored) && (self.terms.may_read)(&stored.info) && self.settled(stored).is_none();
        let is_planned = &|stored: &Stored| Some(stored.info.id) < first && is_wanted(stored);

        let mut trees = BTreeMap::new();
        let mut tops =
            stream::iter(matches).map(|stored| async { (self.top(&stored).await, stored) }).buffered(CONCURRENCY);
        while let Some((top, found)) = tops.next().await {
            if let Some(obstacle) = self.settled(&found) {
                page.left_out.push(LeftOut::new(&found, vec![obstacle]));
            } else {
                let top = top?;
                let (_, matches) = trees.entry(top.root.info.id).or_insert((top, BTreeMap::new()));
                matches.insert(found.info.id, found);
            }
        }

        let gathered = stream::iter(trees.into_values()).map(|(top, found)| async move {
            let mut gathered = self.gather(top, is_planned).await?;
            if let Some((facts, _)) = &mut gathered {
                self.check(facts, replayer).await?;
            }
            Ok::<_, ScanError>((gathered, found))
        });
        let mut gathered = gathered.buffered(CONCURRENCY);
        while let Some((tree, mut found)) = gathered.try_next().await? {
            let Some((facts, own)) = tree else {
                continue;
            };
            let plan = plan(&facts, &self.terms);
            if plan.obstacles.is_empty() {
                add_tree(&mut page, &facts.root.stored, &plan);
                continue;
            }
            for member in own.iter().filter(|member| is_wanted(&member.stored)) {
                found.insert(member.stored.info.id, member.stored.clone());
            }
            self.leave_out(&mut page, &facts, &plan, &found);
        }
        Ok(page)
    }

    /// Adds the `matches` of a tree that has obstacles, and the question about it.
    fn leave_out(&self, page: &mut Page, facts: &Facts, plan: &Plan, matches: &BTreeMap<InvocationId, Stored>) {
        let root = &facts.root.stored;
        let choices = after_repair(root.info.id, plan);
        let has_compensated = |member: &TreeMember| member.stored.row.cancelled && member.steps.reaction.is_some();
        let cancelled = plan.restarts.iter().filter(|(_, restart)| has_compensated(&restart.member));
        let below_reactions: BTreeSet<_> = plan
            .went_on
            .keys()
            .chain(cancelled.map(|(id, _)| id))
            .flat_map(|id| subtree(*id, plan).into_iter().skip(1))
            .map(|restart| restart.member.stored.info.id)
            .collect();
        let has_doubtful_caller = plan.obstacles.iter().any(|obstacle| {
            let is_caller = facts.callers.iter().any(|caller| caller.stored.info.id == obstacle.subject);
            is_caller && [Reason::WentOn, Reason::NotFailed].contains(&obstacle.reason)
        });
        for stored in matches.values() {
            page.left_out.push(LeftOut {
                shape: Some(plan.shape),
                has_caller_that_went_on: has_doubtful_caller || below_reactions.contains(&stored.info.id),
                ..LeftOut::new(stored, plan.obstacles.clone())
            });
        }
        let matched = matches.values().next().expect("a tree is found through a match");
        let question = page.questions.entry(plan.shape);
        let question = question.or_insert_with(|| ask(facts, plan, &choices, matched, &self.terms));
        question.trees.insert(matched.info.id, rank_of(root, plan));
    }

    /// Why a match needs no repair. A cancelled invocation needs one if its compensation has failed.
    fn settled(&self, stored: &Stored) -> Option<Obstacle> {
        let obstacle = self.terms.unwanted(stored, [Reason::Cancelled, Reason::Restarted])?;
        if stored.row.is_restarted {
            return Some(obstacle.without_doubt());
        }
        (incident_of(stored).is_none() && !self.terms.accepts(&obstacle)).then_some(obstacle)
    }
}

/// The calls of one key run again in the order in which they have failed, also if they are in different batches.
fn rank_of(root: &Stored, plan: &Plan) -> u64 {
    let keyed = plan
        .restarts
        .values()
        .filter(|restart| restart.member.stored.info.target.handler_kind == HandlerKind::Exclusive);
    keyed.map(|restart| restart.rank.0).min().unwrap_or(root.row.completed_at)
}

fn add_tree(page: &mut Page, root: &Stored, plan: &Plan) {
    page.select(root, rank_of(root, plan));
    for restart in plan.restarts.values() {
        let stored = &restart.member.stored;
        page.restarts += 1;
        page.keeps_state |= stored.info.target.service_kind != ServiceKind::Service;
        for name in &restart.retried {
            page.add_step(stored, name, false, 1);
        }
        let finished = &restart.member.steps.finished;
        for forgotten in finished.outside(restart.forgets_from.later()) {
            page.add_step(stored, &forgotten.name, true, forgotten.count);
        }
        for kept in finished.outside(restart.forgets_from.earlier()) {
            page.keep_step(stored, &kept.name, kept.count);
        }
        if let Some(incident) = incident_of(stored) {
            *page.incidents.entry(incident.to_string()).or_default() += 1;
        }
    }
}
