//! Carries out repairs. Start at [`Planner::repair`].
//!
//! A restart comes after those of its callees, to which it attaches, and after those of the calls that have failed
//! earlier at the same key, in whichever tree they are. All other restarts are concurrent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use abide_partition_client::api::{RestartOutcome, ResumeError};
use abide_partition_client::scan::ScanError;
use abide_types::{HandlerKind, InvocationId};
use futures::lock::Mutex;
use futures::{StreamExt as _, stream};

use super::member::{TreeMember, successor};
use super::obstacle::{Obstacle, Reason};
use super::planner::{CONCURRENCY, Planner};
use super::replay::Replayer;
use super::rules::{Facts, Restart, plan};
use super::turns::object_of;

/// The most restarts at a time.
const RESTARTS_MAX: usize = 32;

/// What has become of the tree of one invocation.
#[derive(Debug)]
pub enum Repaired {
    /// The tree continues.
    Done {
        /// Its outermost invocation.
        root: InvocationId,
        /// The id under which that continues.
        successor: InvocationId,
        /// The doubts in spite of which it was repaired.
        accepted: Vec<Reason>,
    },
    /// An earlier request has restarted it, or another id of this request stands for the same tree.
    Before,
    /// The invocation does not exist.
    NotFound,
    /// The tree is left to a person.
    LeftOut(Vec<Obstacle>),
    /// The tree no longer has the shape for which a person has answered.
    Changed,
    /// The tree cannot be read now.
    Unreadable(ScanError),
    /// The restart of this invocation has not succeeded, and the tree depends on it. Another repair continues from there.
    Interrupted(InvocationId, Result<RestartOutcome, ResumeError>),
}

pub(super) type Refusal = (InvocationId, Result<RestartOutcome, ResumeError>);

/// A tree as it is now.
pub(super) struct Tree {
    pub(super) facts: Facts,
    /// Its failed invocations, without those that it shares with another tree.
    pub(super) own: Vec<Arc<TreeMember>>,
}

/// A restart, with the originals of those that come before it.
type Scheduled = (Restart, Vec<InvocationId>);

impl Planner<'_> {
    /// Repairs the trees to which the invocations belong, each once, and returns one result for each id. They are
    /// planned again, because they may have changed since the client has read its plan.
    pub async fn repair(&self, ids: Vec<InvocationId>, replayer: &dyn Replayer) -> Vec<Repaired> {
        let roots = Mutex::default();
        let restarts = Mutex::default();
        let planned = stream::iter(ids).map(|id| self.prepare(id, replayer, &roots, &restarts));
        let planned: Vec<_> = planned.buffered(CONCURRENCY).collect().await;
        let refused = self.restart_all(restarts.into_inner()).await;
        let results = planned.into_iter().map(|planned| match planned {
            Ok(Repaired::Done { root, .. }) if refused.contains_key(&root) => {
                let (id, outcome) = refused[&root].clone();
                Repaired::Interrupted(id, outcome)
            }
            Ok(result) => result,
            Err(error) => Repaired::Unreadable(error),
        });
        results.collect()
    }

    /// Adds the restarts of a tree, unless it is among the `roots`. Returns its result for the case that they succeed.
    async fn prepare(
        &self,
        id: InvocationId,
        replayer: &dyn Replayer,
        roots: &Mutex<BTreeSet<InvocationId>>,
        restarts: &Mutex<BTreeMap<InvocationId, Restart>>,
    ) -> Result<Repaired, ScanError> {
        let facts = match self.read_tree(id, replayer, roots).await? {
            Ok(tree) => tree.facts,
            Err(result) => return Ok(result),
        };
        let root = facts.root.stored.info.id;
        let plan = plan(&facts, &self.terms);
        if !plan.obstacles.is_empty() {
            return Ok(Repaired::LeftOut(plan.obstacles));
        }
        restarts.lock().await.extend(plan.restarts);
        Ok(Repaired::Done { root, successor: successor(&facts.root.stored), accepted: plan.accepted })
    }

    /// Reads and checks the tree of an invocation, and adds it to the `roots`. The error says why there is nothing to do.
    pub(super) async fn read_tree(
        &self,
        id: InvocationId,
        replayer: &dyn Replayer,
        roots: &Mutex<BTreeSet<InvocationId>>,
    ) -> Result<Result<Tree, Repaired>, ScanError> {
        let Some(stored) = self.read(id).await? else {
            return Ok(Err(Repaired::NotFound));
        };
        let top = self.top(&stored).await?;
        if stored.row.is_restarted || !roots.lock().await.insert(top.root.info.id) {
            return Ok(Err(Repaired::Before));
        }
        let (mut facts, own) = self.gather(top, &|_| false).await?.expect("no part of the tree counts as planned");
        self.check(&mut facts, Some(replayer)).await?;
        Ok(Ok(Tree { facts, own }))
    }

    /// Returns the invocations that were not restarted, each with the refusal that is the cause.
    pub(super) async fn restart_all(
        &self,
        restarts: BTreeMap<InvocationId, Restart>,
    ) -> BTreeMap<InvocationId, Refusal> {
        let mut refused = BTreeMap::new();
        for wave in waves(restarts.into_values().collect()) {
            let results = stream::iter(wave).map(|scheduled| self.restart_one(scheduled, &refused));
            let results: Vec<_> = results.buffered(RESTARTS_MAX).collect().await;
            refused.extend(results.into_iter().flatten());
        }
        refused
    }

    async fn restart_one(
        &self,
        (restart, earlier): Scheduled,
        refused: &BTreeMap<InvocationId, Refusal>,
    ) -> Option<(InvocationId, Refusal)> {
        let id = restart.member.stored.info.id;
        if let Some(cause) = earlier.iter().find_map(|id| refused.get(id)) {
            return Some((id, cause.clone()));
        }
        match self.client.restart_as_new(id, restart.options).await {
            Ok((_, RestartOutcome::Done)) => None,
            other => Some((id, (id, other.map(|(_, outcome)| outcome)))),
        }
    }
}

/// Groups restarts so that each depends only on those of earlier groups.
fn waves(mut restarts: Vec<Restart>) -> Vec<Vec<Scheduled>> {
    restarts.sort_by_key(|restart| (restart.rank, restart.member.stored.row.incarnation));
    let mut last_of_key = BTreeMap::new();
    let mut wave_of = BTreeMap::new();
    let mut waves = BTreeMap::<usize, Vec<_>>::new();
    for restart in restarts {
        let info = &restart.member.stored.info;
        let mut earlier = restart.callees.clone();
        if info.target.handler_kind == HandlerKind::Exclusive {
            earlier.extend(last_of_key.insert(object_of(&restart.member.stored), info.id));
        }
        let wave = earlier.iter().filter_map(|id| wave_of.get(id)).max().map_or(0, |wave| wave + 1);
        wave_of.insert(info.id, wave);
        waves.entry(wave).or_default().push((restart, earlier));
    }
    waves.into_values().collect()
}
