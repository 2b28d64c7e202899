//! Says what a repair would do to one page of matches. Start at [`Planner::repairs`].

use std::collections::BTreeMap;

use abide_partition_client::Stored;
use abide_partition_client::scan::ScanError;
use abide_state_machine::journal_expires_at;
use abide_types::{HandlerKind, ServiceKind};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::choices::{Choice, after_repair};
use super::member::failure;
use super::obstacle::{Obstacle, Reason};
use super::page::Page;
use super::planner::{CONCURRENCY, IsMatch, Planner};
use super::replay::Replayer;
use super::rules::{Plan, plan};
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
                let choices = Vec::from_iter(obstacle.is_doubt.then_some(Choice::Continue));
                page.leave_out(&found, vec![obstacle], choices);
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
            let choices = after_repair(facts.root.stored.info.id, &plan);
            for stored in found.values() {
                page.leave_out(stored, plan.obstacles.clone(), choices.clone());
            }
        }
        Ok(page)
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

fn add_tree(page: &mut Page, root: &Stored, plan: &Plan) {
    // The calls of one key run again in the order in which they have failed, also if they are in different batches.
    let keyed = plan
        .restarts
        .values()
        .filter(|restart| restart.member.stored.info.target.handler_kind == HandlerKind::Exclusive);
    page.select(root, keyed.map(|restart| restart.rank.0).min().unwrap_or(root.row.completed_at));
    for restart in plan.restarts.values() {
        let stored = &restart.member.stored;
        page.restarts += 1;
        page.keeps_state |= stored.info.target.service_kind != ServiceKind::Service;
        for name in &restart.retried {
            page.add_step(stored, name, false, 1);
        }
        for (name, count) in &restart.forgotten {
            page.add_step(stored, name, true, *count);
        }
        for (name, count) in &restart.member.steps.finished {
            let kept = count - restart.forgotten.get(name).unwrap_or(&0);
            if kept > 0 {
                page.keep_step(stored, name, kept);
            }
        }
        if let Some(incident) = incident_of(stored) {
            *page.incidents.entry(incident.to_string()).or_default() += 1;
        }
    }
}
