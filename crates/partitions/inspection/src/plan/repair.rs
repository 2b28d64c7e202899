//! Plans how a tree of calls continues from its failed steps. Start at [`Planner::tree`].
//!
//! Each failed invocation keeps all its finished steps. A failed run is executed again, and a failed call waits for the
//! restart of its callee. If the journals leave a doubt that this is what the handlers want, the tree is left to a person.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_partition_client::Stored;
use abide_partition_client::api::{DeploymentChoice, RestartOptions};
use abide_partition_client::scan::ScanError;
use abide_state_machine::proto::{Continuation, ReopenedStep};
use abide_types::{InvocationId, ServiceKind};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};

use super::member::{Member, failure, is_cancelled, repair_id, successor};
use super::page::{NoPlan, Page, Reason};
use super::planner::{CONCURRENCY, DEPTH_MAX, IsMatch, Planner, TREE_MAX};
use super::steps::{Kind, Step, beginning};
use crate::incidents::incident_of;

/// The restarts that repair a tree, by the ids of their originals.
pub type Tree = BTreeMap<InvocationId, Restart>;

/// The restart of one invocation in a tree.
#[derive(Debug)]
pub struct Restart {
    /// Restarts of a lower level come first, because those of higher ones attach to them.
    pub level: usize,
    /// The id under which the invocation continues.
    pub new_id: InvocationId,
    /// The request, for the latest deployment.
    pub options: RestartOptions,
    member: Arc<Member>,
}

impl Restart {
    /// The invocation that is restarted.
    pub fn original(&self) -> &Stored {
        &self.member.stored
    }
}

impl Planner<'_> {
    /// Plans the repair of the trees to which the `matches` belong. A tree with matches on several pages is selected on
    /// each, and counted on the first.
    pub async fn repairs(&self, matches: Vec<Stored>, is_match: IsMatch<'_>) -> Result<Page, ScanError> {
        let (mut page, mut groups) = (Page::default(), BTreeMap::new());
        let first = matches.first().map(|it| it.info.id);
        let mut roots = stream::iter(matches).map(|it| async { (self.root(&it).await, it) }).buffered(CONCURRENCY);
        while let Some((root, found)) = roots.next().await {
            match root {
                Ok(root) => groups.entry(root.info.id).or_insert((root, Vec::new())).1.push(found),
                Err(no_plan) => page.leave_out(&[found], no_plan)?,
            }
        }
        let trees = stream::iter(groups).map(|(id, (root, found))| async move { (id, self.tree(root).await, found) });
        let mut trees = trees.buffered(CONCURRENCY);
        while let Some((root, tree, found)) = trees.next().await {
            match tree {
                Ok(tree) => {
                    // The calls of one key run again in the order in which they have failed.
                    page.selected.insert(root, tree[&root].original().row.completed_at);
                    if !tree.iter().any(|(id, it)| Some(*id) < first && is_match(&it.member.stored)) {
                        tree.values().for_each(|restart| count(&mut page, &restart.member));
                    }
                }
                Err(no_plan) => page.leave_out(&found, no_plan)?,
            }
        }
        Ok(page)
    }

    /// Finds the outermost invocation that has waited for a failed one.
    ///
    /// A one-way call begins a tree of its own. Its senders can still forbid the repair: the shipment that a cancelled
    /// order has sent must stay failed.
    pub async fn root(&self, failed: &Stored) -> Result<Stored, NoPlan> {
        // A cancelled invocation is in an incident if its compensation has failed. That needs a person.
        let cancelled = if incident_of(failed).is_some() { Reason::PartCancelled } else { Reason::Cancelled };
        self.check_wanted(failed, [cancelled, Reason::Restarted])?;
        let (mut root, mut callee, mut is_awaited) = (failed.clone(), failed.clone(), true);
        for _ in 0..DEPTH_MAX {
            let Some(caller) = self.caller_of(&callee).await? else {
                if is_awaited && callee.info.invoked_by.is_some() && !callee.row.is_sent {
                    return Err(self.obstacle(Reason::Gone, &callee, "has a caller that is no longer stored"));
                }
                return Ok(root);
            };
            is_awaited &= caller.awaits(&callee);
            self.check_wanted(&caller.stored, [Reason::PartCancelled, Reason::PartRestarted])?;
            self.check_stopped(&caller)?;
            if is_awaited {
                root = caller.stored.clone();
            } else {
                self.check_sender(&caller, &callee)?;
            }
            callee = caller.stored.clone();
        }
        if is_awaited { Err(self.too_large(&root)) } else { Ok(root) }
    }

    /// Plans the restarts of `root` and of the failed invocations below it.
    pub async fn tree(&self, root: Stored) -> Result<Tree, NoPlan> {
        let mut tree = Tree::new();
        self.add(&mut tree, root, Bytes::new(), 0).await?;
        Ok(tree)
    }

    /// Adds the restart of a failed invocation after those of its callees. Returns its level.
    fn add<'a>(
        &'a self,
        tree: &'a mut Tree,
        failed: Stored,
        caller: Bytes,
        depth: usize,
    ) -> BoxFuture<'a, Result<usize, NoPlan>> {
        async move {
            if let Some(known) = tree.get(&failed.info.id) {
                return Ok(known.level);
            }
            if DEPTH_MAX < depth || TREE_MAX <= tree.len() {
                return Err(self.too_large(&failed));
            }
            let member = self.member(failed).await?;
            self.check_member(&member)?;
            let (stored, from) = (&member.stored, member.steps.last_copied());
            let (new_id, mut level, mut reopened) = (successor(stored), 0, Vec::new());
            for (completion, step) in &member.steps.unfinished {
                let callee = match self.callee(&member, step).await? {
                    Some(callee) if failure(&callee).is_some() => {
                        let id = successor(&callee);
                        level = level.max(1 + self.add(tree, callee, new_id.into(), depth + 1).await?);
                        id.into()
                    }
                    callee => callee.map(|it| Bytes::from(it.info.id)).unwrap_or_default(),
                };
                reopened.extend((step.index <= from).then_some(ReopenedStep { completion: *completion, callee }));
            }
            let is_plain = reopened.is_empty() && stored.info.target.service_kind != ServiceKind::Workflow;
            // An earlier version gives a restart without kept steps other random values, and so another payment key.
            if !(self.can_continue || is_plain && (0 < from || member.steps.unfinished.is_empty())) {
                return Err(self.not_finalized(stored));
            }
            let continuation = Continuation { incarnation: stored.row.incarnation, reopened, is_repair: true, caller };
            let options = RestartOptions {
                from,
                new_id: Some(repair_id(stored)),
                continuation: self.can_continue.then(|| Box::new(continuation)),
                ..RestartOptions::on(DeploymentChoice::Latest)
            };
            tree.insert(stored.info.id, Restart { level, new_id, options, member });
            Ok(level)
        }
        .boxed()
    }

    /// Checks that an unfinished step can get a new result. Returns the invocation that provides it, if any.
    async fn callee(&self, member: &Member, step: &Step) -> Result<Option<Stored>, NoPlan> {
        let (stored, name) = (&member.stored, &step.name);
        let retained =
            || self.obstacle(Reason::RetainedFailure, stored, &format!("would get the failure of '{name}' again"));
        let callee = match step.kind {
            Kind::Other if step.failure.is_some() => return Err(retained()),
            Kind::Other | Kind::Sleep => return Ok(None),
            // Without an output, it is the step whose attempts were used up.
            Kind::Run if step.failure.is_none() && (member.steps.output.is_some() || 1 < member.open_runs()) => {
                let text = format!("has ended while '{name}' was running, which may have had its effect");
                return Err(self.obstacle(Reason::WentOn, stored, &text));
            }
            Kind::Run => None,
            Kind::Call(id) => Some(self.latest(id).await?.ok_or_else(|| self.callee_gone(stored, step))?),
        };
        let message = |stored: &Stored| failure(stored).map(|it| beginning(&it.message));
        // The failure is not that of the callee if, for example, the key of a workflow was already in use.
        let is_other = |it: &Stored| it.row.restarted_from.is_empty() && message(it) != step.failure;
        if step.failure.is_some() && callee.as_ref().is_some_and(is_other) {
            return Err(retained());
        }
        let runs_again = callee.as_ref().is_none_or(|it| failure(it).is_some());
        if runs_again && member.steps.may_have_given_up(step, failure(stored).map_or("", |it| &it.message)) {
            return Err(self.obstacle(
                Reason::WentOn,
                stored,
                &format!("may have gone on without the result of '{name}'"),
            ));
        }
        Ok(callee)
    }

    fn check_member(&self, member: &Member) -> Result<(), NoPlan> {
        let (stored, steps) = (&member.stored, &member.steps);
        self.check_wanted(stored, [Reason::PartCancelled, Reason::PartRestarted])?;
        self.check_stopped(member)?;
        let (reason, text) = if !(self.may_read)(&stored.info) {
            (Reason::NotPermitted, "")
        } else if failure(stored).is_none() {
            (Reason::NotFailed, "has succeeded or still runs")
        } else if !member.has_journal {
            (Reason::Gone, "no longer has its journal")
        } else if steps.has_late_timer {
            (Reason::WentOn, "has a sleep that ended after the failure, and could time out during the repair")
        } else if steps.ends_unnamed && member.has_failed_itself() {
            (Reason::WentOn, "has failed in its own code after a step without a name, which may have compensated")
        } else if steps.has_rejected_signal {
            (Reason::RetainedFailure, "would get the rejection of an awakeable or a signal again")
        } else if steps.reads_state && stored.info.target.service_kind == ServiceKind::VirtualObject {
            (Reason::ReadState, "has read the state of its object, and could overwrite later changes")
        } else {
            return self.check_replay(stored);
        };
        Err(self.obstacle(reason, stored, text))
    }

    /// Fails with one of the two reasons if a person has already ended or restarted the invocation.
    pub(super) fn check_wanted(&self, stored: &Stored, [cancelled, restarted]: [Reason; 2]) -> Result<(), NoPlan> {
        if is_cancelled(stored) {
            Err(self.obstacle(cancelled, stored, "was cancelled or killed"))
        } else if stored.row.is_restarted {
            Err(self.obstacle(restarted, stored, "was restarted before"))
        } else {
            Ok(())
        }
    }

    /// Checks that a caller outside of the tree still wants the call of `callee`.
    fn check_sender(&self, sender: &Member, callee: &Stored) -> Result<(), NoPlan> {
        let called_at = sender.steps.callees.get(&callee.info.id);
        if sender.has_journal && called_at.is_none() && callee.row.restarted_from.is_empty() {
            Err(self.obstacle(Reason::PartRestarted, &sender.stored, "has started again without this call"))
        } else if sender.has_failed_itself() && called_at != Some(&sender.steps.last_command) {
            let text = "has failed in its own code after this call, and may have compensated; repair it first";
            Err(self.obstacle(Reason::WentOn, &sender.stored, text))
        } else {
            Ok(())
        }
    }

    fn check_stopped(&self, member: &Member) -> Result<(), NoPlan> {
        member.steps.first_failure.as_ref().filter(|_| member.steps.went_on).map_or(Ok(()), |name| {
            let text = format!("did more work after the failure of '{name}', and may have compensated");
            Err(self.obstacle(Reason::WentOn, &member.stored, &text))
        })
    }

    pub(super) fn callee_gone(&self, caller: &Stored, step: &Step) -> NoPlan {
        let text = format!("needs the result of '{}' in step {}, which is no longer stored", step.name, step.index);
        self.obstacle(Reason::Gone, caller, &text)
    }

    pub(super) fn too_large(&self, stored: &Stored) -> NoPlan {
        let text = format!("is in a tree with more than {TREE_MAX} failed calls or {DEPTH_MAX} levels");
        self.obstacle(Reason::TooLarge, stored, &text)
    }
}

fn count(page: &mut Page, Member { stored, steps, .. }: &Member) {
    page.restarts += 1;
    page.keeps_state |= stored.info.target.service_kind != ServiceKind::Service;
    for step in steps.unfinished.values().filter(|step| step.kind == Kind::Run) {
        page.add_step(stored, &step.name, false, 1);
    }
    if let Some(incident) = incident_of(stored) {
        *page.incidents.entry(incident.to_string()).or_default() += 1;
    }
}
