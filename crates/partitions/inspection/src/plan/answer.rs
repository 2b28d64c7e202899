//! Carries out a person's answer for the trees of one shape. Start at [`Planner::answer`].
//!
//! Each tree is planned again, and stays out if its shape has changed. A restart has the same id as a repair of its
//! invocation would have, so an answer that is sent twice, or by two people, restarts nothing twice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use abide_partition_client::api::RestartOptions;
use abide_partition_client::scan::ScanError;
use abide_types::{HandlerKind, InvocationId};
use futures::lock::Mutex;
use futures::{StreamExt as _, stream};

use super::choices::{Choice, beginnings, from_step, subtree};
use super::execute::{Repaired, Tree};
use super::member::{TreeMember, repair_id, successor};
use super::obstacle::NoPlan;
use super::planner::{CONCURRENCY, Planner};
use super::question::repeated_callees;
use super::replay::Replayer;
use super::rules::{Plan, Restart, plan};
use crate::incidents::incident_of;

/// What a person has decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// Repair the trees with the accepted doubts.
    Continue,
    /// Follow this one of the question's ways to start over, counted from 0.
    StartOver(usize),
    /// Restart from the step that the question names.
    FromStep,
    /// Take all failures of the trees out of their incidents.
    Dismiss,
}

/// What has become of one tree, and what the caller has left to do.
#[derive(Debug)]
pub struct Answered {
    /// For a dismissal, `Done` has the root as its own successor.
    pub result: Repaired,
    /// The failures to dismiss. After a restart, those are the callees that it calls again.
    pub obsolete: Vec<InvocationId>,
    /// The outermost caller, if only callees were restarted. Its repair waits for their new results.
    pub waiting_caller: Option<InvocationId>,
}

impl From<Repaired> for Answered {
    fn from(result: Repaired) -> Self {
        Self { result, obsolete: Vec::new(), waiting_caller: None }
    }
}

impl Planner<'_> {
    /// Applies a decision to the trees of these invocations that have this shape. Returns one result for each id.
    pub async fn answer(
        &self,
        ids: Vec<InvocationId>,
        shape: &str,
        decision: Decision,
        replayer: &dyn Replayer,
    ) -> Vec<Answered> {
        let roots = &Mutex::default();
        let decided = stream::iter(ids).map(|id| self.decide(id, shape, decision, replayer, roots));
        let decided: Vec<_> = decided.buffered(CONCURRENCY).collect().await;
        let unreadable = |error| (Repaired::Unreadable(error).into(), Vec::new());
        let decided: Vec<_> = decided.into_iter().map(|decided| decided.unwrap_or_else(unreadable)).collect();
        let restarts = decided.iter().flat_map(|(_, restarts)| restarts);
        let restarts: BTreeMap<_, _> = restarts.map(|restart| (id_of(restart), restart.clone())).collect();
        let refused = self.restart_all(restarts).await;
        let results = decided.into_iter().map(|(answered, restarts)| {
            match restarts.iter().find_map(|restart| refused.get(&id_of(restart)).cloned()) {
                Some((id, outcome)) => Repaired::Interrupted(id, outcome).into(),
                None => answered,
            }
        });
        results.collect()
    }

    /// Returns the restarts for one tree, and its result for the case that they succeed.
    async fn decide(
        &self,
        id: InvocationId,
        shape: &str,
        decision: Decision,
        replayer: &dyn Replayer,
        roots: &Mutex<BTreeSet<InvocationId>>,
    ) -> Result<(Answered, Vec<Restart>), ScanError> {
        let stays_out = |result: Repaired| Ok((result.into(), Vec::new()));
        let tree = match self.read_tree(id, replayer, roots).await? {
            Ok(tree) => tree,
            Err(result) => return stays_out(result),
        };
        let plan = plan(&tree.facts, &self.terms);
        if plan.shape.to_string() != shape {
            return stays_out(Repaired::Changed);
        }
        let root = &tree.facts.root.stored;
        let done = |successor, accepted| Repaired::Done { root: root.info.id, successor, accepted };
        let (members, step) = match (decision, from_step(&plan.obstacles)) {
            (Decision::Continue, _) if plan.obstacles.is_empty() => {
                return Ok((done(successor(root), plan.accepted).into(), plan.restarts.into_values().collect()));
            }
            (Decision::Dismiss, _) => {
                let obsolete = self.open_failures(tree.own.iter()).chain([id]).collect::<BTreeSet<_>>();
                let answered =
                    Answered { obsolete: obsolete.into_iter().collect(), ..done(root.info.id, Vec::new()).into() };
                return Ok((answered, Vec::new()));
            }
            (Decision::StartOver(way), _) if plan.obstacles.iter().all(|obstacle| obstacle.is_doubt) => {
                let alike = beginnings(root.info.id, &plan).into_iter().nth(way).unwrap_or_default();
                (alike.into_iter().map(|restart| &restart.member).collect(), 0)
            }
            (Decision::FromStep, Some(Choice::FromStep(id, step))) => {
                (Vec::from_iter(tree.facts.members().find(|member| member.stored.info.id == id)), step)
            }
            _ => (Vec::new(), 0),
        };
        if members.is_empty() {
            return stays_out(Repaired::LeftOut(plan.obstacles));
        }
        match self.restart_members(&tree, &plan, &members, step).await {
            Ok(decided) => Ok(decided),
            Err(NoPlan::Obstacle(obstacle)) => stays_out(Repaired::LeftOut(vec![obstacle])),
            Err(NoPlan::Scan(error)) => Err(error),
        }
    }

    /// Plans the restarts of `members` from a step, which is 0 to start over.
    async fn restart_members(
        &self,
        tree: &Tree,
        plan: &Plan,
        members: &[&Arc<TreeMember>],
        step: u32,
    ) -> Result<(Answered, Vec<Restart>), NoPlan> {
        let from = step.saturating_sub(1);
        let mut restarts = Vec::new();
        let mut obsolete = Vec::new();
        for member in members {
            let stored = &member.stored;
            let options = RestartOptions {
                from,
                new_id: Some(repair_id(stored)),
                continuation: self.continuation(stored.clone(), from).await?,
                ..RestartOptions::on(self.terms.deployment)
            };
            restarts.push(Restart::alone(member, options));
            obsolete.extend(self.open_failures(replaced_callees(member, step, plan).into_iter()));
        }
        let first = &members[0].stored;
        let root = tree.facts.root.stored.info.id;
        let result = Repaired::Done { root: first.info.id, successor: successor(first), accepted: Vec::new() };
        Ok((Answered { result, obsolete, waiting_caller: (first.info.id != root).then_some(root) }, restarts))
    }

    /// The members that are in an incident, and that the client may change.
    fn open_failures<'a>(
        &self,
        members: impl Iterator<Item = &'a Arc<TreeMember>>,
    ) -> impl Iterator<Item = InvocationId> {
        let open = members.map(|member| &member.stored).filter(|stored| incident_of(stored).is_some());
        open.filter(|stored| (self.terms.may_read)(&stored.info)).map(|stored| stored.info.id)
    }
}

fn id_of(restart: &Restart) -> InvocationId {
    restart.member.stored.info.id
}

/// The failed callees in whose place a restart from `step` makes new calls. A workflow, or a call with an idempotency
/// key, can be the same invocation again, so it stays an incident together with its own callees.
fn replaced_callees<'a>(member: &TreeMember, step: u32, plan: &'a Plan) -> Vec<&'a Arc<TreeMember>> {
    let callees = repeated_callees(member, step, plan);
    let with_own_key = callees.iter().filter(|restart| {
        let info = &restart.member.stored.info;
        info.idempotency_key.is_some() || info.target.handler_kind == HandlerKind::Workflow
    });
    let staying: BTreeSet<_> = with_own_key.flat_map(|restart| subtree(id_of(restart), plan)).map(id_of).collect();
    callees.iter().filter(|restart| !staying.contains(&id_of(restart))).map(|restart| &restart.member).collect()
}
