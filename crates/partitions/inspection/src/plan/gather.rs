//! Reads the facts from which the [rules](super::rules) plan a repair. Start at [`Planner::top`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use abide_partition_client::Stored;
use abide_partition_client::scan::ScanError;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::member::{TreeMember, failure};
use super::newer::outlasts_newer_calls;
use super::obstacle::{DEPTH_MAX, TREE_MAX};
use super::planner::{CONCURRENCY, IsMatch, Planner};
use super::replay::Replayer;
use super::rules::{Checks, Facts, can_restart};
use super::steps::Kind;

/// The outermost invocation of a tree, and what has started it.
pub(super) struct Top {
    pub(super) root: Stored,
    /// See [`Facts::callers`].
    callers: Vec<Arc<TreeMember>>,
}

impl Planner<'_> {
    /// Finds the outermost invocation that has waited for a failed one, and has failed too. A one-way call begins a
    /// tree of its own, and so does a call that a loop has passed over.
    pub(super) async fn top(&self, failed: &Stored) -> Result<Top, ScanError> {
        let mut top = Top { root: failed.clone(), callers: Vec::new() };
        for _ in 0..=DEPTH_MAX {
            let callee = top.callers.last().map_or(&top.root, |caller| &caller.stored);
            let Some(caller) = self.caller_of(callee).await? else {
                break;
            };
            let needs_result = caller.awaits(callee) && !caller.has_passed_over(callee);
            if top.callers.is_empty() && needs_result && is_open_failure(&caller.stored) {
                top.root = caller.stored.clone();
            } else {
                top.callers.push(caller);
            }
        }
        Ok(top)
    }

    /// Reads the journals of a tree. Also returns the failed invocations from which [`Self::top`] leads to it, which
    /// excludes callees that it shares with another tree.
    ///
    /// Stops at the first of those for which `is_planned` is true, so that a large tree is read for only one page.
    pub(super) async fn gather(
        &self,
        top: Top,
        is_planned: IsMatch<'_>,
    ) -> Result<Option<(Facts, Vec<Arc<TreeMember>>)>, ScanError> {
        if is_planned(&top.root) {
            return Ok(None);
        }
        let root = self.member(top.root).await?;
        let mut own = vec![Arc::clone(&root)];
        let mut open = vec![(Arc::clone(&root), true)];
        let mut facts = Facts {
            root,
            callers: top.callers,
            callees: BTreeMap::new(),
            checks: BTreeMap::new(),
            unconfirmed: BTreeMap::new(),
        };
        let mut failures = 1;
        while let Some((caller, is_own)) = open.pop() {
            let calls = caller.steps.unfinished.values().filter_map(|step| match step.kind {
                Kind::Call(id) if !facts.callees.contains_key(&id) => Some(id),
                _ => None,
            });
            for id in calls.collect::<BTreeSet<_>>() {
                let Some(callee) = self.latest(id).await? else {
                    continue;
                };
                let callee = self.member(callee).await?;
                facts.callees.insert(id, Arc::clone(&callee));
                if !is_open_failure(&callee.stored) {
                    continue;
                }
                let info = &callee.stored.info;
                let is_own = is_own
                    && info.id == id
                    && info.invoked_by == Some(caller.stored.info.id)
                    && !caller.has_passed_over(&callee.stored);
                if is_own && is_planned(&callee.stored) {
                    return Ok(None);
                } else if is_own {
                    own.push(Arc::clone(&callee));
                }
                failures += 1;
                if failures > TREE_MAX {
                    return Ok(Some((facts, own)));
                }
                open.push((callee, is_own));
            }
        }
        Ok(Some((facts, own)))
    }

    /// Compares the failed invocations of a tree with the present: their reads, and with a `replayer` their code.
    pub(super) async fn check(&self, facts: &mut Facts, replayer: Option<&dyn Replayer>) -> Result<(), ScanError> {
        if facts.is_too_large() {
            return Ok(());
        }
        let members: Vec<_> =
            facts.members().filter(|member| can_restart(member, &self.terms).is_ok()).cloned().collect();
        let senders = members.iter().chain(&facts.callers).filter(|sender| sender.steps.reaction.is_some());
        let unconfirmed = stream::iter(Vec::from_iter(senders.cloned())).map(|sender| async move {
            Ok::<_, ScanError>((sender.stored.info.id, self.unconfirmed_calls(&sender.steps).await?))
        });
        facts.unconfirmed = unconfirmed.buffered(CONCURRENCY).try_collect().await?;
        let checks = stream::iter(members).map(|member| async move {
            Ok::<_, ScanError>((member.stored.info.id, self.check_one(&member, replayer).await?))
        });
        facts.checks = checks.buffered(CONCURRENCY).try_collect().await?;
        Ok(())
    }

    async fn check_one(&self, member: &TreeMember, replayer: Option<&dyn Replayer>) -> Result<Checks, ScanError> {
        let TreeMember { stored, steps, .. } = member;
        let mut checks = Checks::default();
        if let Some(replayer) = replayer.filter(|_| steps.last_copied() > 0 || member.has_failed_itself()) {
            (checks.replay, checks.under_new_id) = self.replay_for_restart(replayer, stored).await;
            checks.ignores_failures = steps.reaction.is_some() && self.ignores_failures(replayer, stored).await;
        }
        if steps.has_peeked || steps.has_read_state {
            checks.changes = self.changes(stored).await?;
        }
        checks.newer_call = self.newer_call(stored).await?;
        checks.outlasts_newer_calls = outlasts_newer_calls(stored);
        Ok(checks)
    }
}

fn is_open_failure(stored: &Stored) -> bool {
    failure(stored).is_some() && !stored.row.is_restarted
}
